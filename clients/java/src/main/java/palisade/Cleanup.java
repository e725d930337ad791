package palisade;

import java.sql.SQLException;

/** In a try-with-resources statement, its failure doesn't hide an earlier one. */
interface Cleanup extends AutoCloseable {
    @Override
    void close() throws SQLException;
}
