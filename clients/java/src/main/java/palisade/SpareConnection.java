package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;

/** Borrows a second connection. JDBC has no timeout for that, so another thread waits for the pool. */
final class SpareConnection {
    /** The caller has a connection already, so an exhausted pool might never have another one. */
    private static final long WAIT_MILLIS_MAX = 1_000;

    private SpareConnection() {}

    /** Returns null if the pool has no connection besides {@code own} in time. */
    static Connection borrow(DataSource pool, Connection own) throws SQLException {
        Connection physical = own.unwrap(Connection.class);
        var result = new CompletableFuture<Connection>();
        Background.daemon(() -> offer(pool, own, physical, result)).start();
        Background.await(result, WAIT_MILLIS_MAX);
        result.complete(null);
        return result.join();
    }

    private static void offer(DataSource pool, Connection own, Connection physical, CompletableFuture<Connection> result) {
        try {
            Connection db = pool.getConnection();
            // A data source for tests may have only one connection, which must stay open.
            if (db == own && !result.isDone()) {
                return;
            }
            if (!isUsable(db, physical) || !result.complete(db)) {
                db.close();
            }
        } catch (SQLException | RuntimeException unavailable) {
            // The caller uses its own connection.
        } finally {
            result.complete(null);
        }
    }

    /** PgBouncer accepts a connection although its own pool is exhausted. Only a round trip shows that. */
    private static boolean isUsable(Connection db, Connection physical) {
        try {
            return db.unwrap(Connection.class) != physical && db.isValid(0);
        } catch (SQLException broken) {
            return false;
        }
    }
}
