package palisade;

import java.io.Closeable;
import java.io.IOException;
import java.io.PrintWriter;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.SQLFeatureNotSupportedException;
import java.util.Arrays;
import java.util.logging.Logger;
import javax.sql.DataSource;

/** The view of a pool that {@link Fence#wrap} returns. */
final class FencedDataSource implements DataSource, Closeable {
    private final DataSource pool;
    private final Scope scope;

    private FencedDataSource(DataSource pool, Scope scope) {
        this.pool = pool;
        this.scope = scope;
    }

    /** Two fences share one wrapper. Otherwise the inner one would take the claims of the outer one for work. */
    static DataSource of(DataSource pool, Fence fence, Guard constant) {
        if (pool instanceof FencedDataSource wrapped) {
            return new FencedDataSource(wrapped.pool, new Scope(fence, constant, wrapped.scope));
        }
        return new FencedDataSource(pool, new Scope(fence, constant, null));
    }

    /** Spring closes its bean through this method. The view for one hold doesn't own the pool. */
    @Override
    public void close() throws IOException {
        if (scope.constant != null) {
            return;
        }
        try {
            if (pool instanceof AutoCloseable closeable) {
                closeable.close();
            } else if (Arrays.stream(pool.getClass().getMethods()).anyMatch(method -> method.getName().equals("close"))) {
                // Tomcat's pool has the method without the interface.
                Proxies.call(pool, "close");
            }
        } catch (IOException | RuntimeException error) {
            throw error;
        } catch (Exception error) {
            throw new IOException(error);
        }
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
        if (type.isInstance(this) || scope.hasHolds()) {
            return FencedObject.cast(this, type);
        }
        return type.isInstance(pool) ? type.cast(pool) : pool.unwrap(type);
    }

    @Override
    public boolean isWrapperFor(Class<?> type) throws SQLException {
        return type.isInstance(this) || !scope.hasHolds() && (type.isInstance(pool) || pool.isWrapperFor(type));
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

    private Connection fence(Connection db) {
        var gate = new Gate(db, pool, scope);
        Borrowed.add(gate);
        return FencedObject.wrap(db, gate);
    }
}
