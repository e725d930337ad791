package palisade;

import java.sql.Connection;
import java.sql.SQLException;

/** Calls the functions of postgres.sql. */
final class PostgresStore extends Store {
    private static final String NO_TRANSACTION = "25P01";
    private static final String NO_FUNCTION = "42883";
    private static final String NO_TABLE = "42P01";

    PostgresStore() {
        super(Dialect.POSTGRES);
    }

    @Override
    boolean check(Connection db, Check check, Grant grant) throws SQLException {
        String call = check.routine + grant.arguments("convert_from(decode('" + grant.lockInHex() + "', 'hex'), 'UTF8')");
        String condition = switch (check) {
            case SHARE_UNLESS_READ_ONLY -> " WHERE current_setting('transaction_read_only') = 'off'";
            case SHARE_IF_WRITTEN -> " WHERE pg_current_xact_id_if_assigned() IS NOT NULL";
            case CLAIM, SHARE, ADMIT -> "";
        };
        return queryText(db, "SELECT " + call + condition) != null;
    }

    @Override
    void requireTransaction(Connection db) throws SQLException {
        if (!db.getAutoCommit()) {
            return;
        }
        // JDBC doesn't know of a transaction that began with SQL. A savepoint is possible only inside one.
        try {
            execute(db, "SAVEPOINT palisade");
        } catch (SQLException error) {
            throw NO_TRANSACTION.equals(error.getSQLState()) ? FenceException.noTransaction() : error;
        }
        execute(db, "RELEASE SAVEPOINT palisade");
    }

    @Override
    boolean isMissingSql(SQLException error) {
        return NO_FUNCTION.equals(error.getSQLState()) || NO_TABLE.equals(error.getSQLState());
    }
}
