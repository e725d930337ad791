package palisade;

import java.io.PrintWriter;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.logging.Logger;
import javax.sql.DataSource;

/** The view of a pool that {@link Fence#wrap} returns. */
final class FencedDataSource implements DataSource {
    private final DataSource pool;
    private final Guard guard;

    FencedDataSource(DataSource pool, Guard guard) {
        this.pool = pool;
        this.guard = guard;
    }

    /** Also succeeds with a lost lock. Spring takes a connection to translate an error, and a failure would hide the rejection. */
    @Override
    public Connection getConnection() throws SQLException {
        return fence(pool.getConnection());
    }

    @Override
    public Connection getConnection(String user, String password) throws SQLException {
        return fence(pool.getConnection(user, password));
    }

    @Override
    public <T> T unwrap(Class<T> type) throws SQLException {
        return FencedObject.unwrap(this, type);
    }

    @Override
    public boolean isWrapperFor(Class<?> type) {
        return type.isInstance(this);
    }

    @Override
    public PrintWriter getLogWriter() throws SQLException {
        return pool.getLogWriter();
    }

    @Override
    public void setLogWriter(PrintWriter writer) throws SQLException {
        pool.setLogWriter(writer);
    }

    @Override
    public int getLoginTimeout() throws SQLException {
        return pool.getLoginTimeout();
    }

    @Override
    public void setLoginTimeout(int seconds) throws SQLException {
        pool.setLoginTimeout(seconds);
    }

    @Override
    public Logger getParentLogger() throws SQLFeatureNotSupportedException {
        return pool.getParentLogger();
    }

    private Connection fence(Connection db) throws SQLException {
        try {
            return FencedObject.wrap(db, new Transactions(db, pool, guard));
        } catch (SQLException | RuntimeException error) {
            db.close();
            throw error;
        }
    }
}
