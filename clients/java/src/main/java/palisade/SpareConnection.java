package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.Collections;
import java.util.Map;
import java.util.WeakHashMap;
import java.util.concurrent.CompletableFuture;
import javax.sql.DataSource;

/** A second connection, on which a claim has begun. JDBC has no timeout for borrowing, so another thread waits for the pool. */
final class SpareConnection implements AutoCloseable {
    /** Tells whether the caller can do without a second connection. */
    interface Alternative {
        boolean exists() throws SQLException;
    }

    /** The other connections may all be waiting for the caller's lock, so a pool might never have another one. */
    private static final Duration WAIT = Duration.ofSeconds(1);
    /** After a wait in vain, a pooler or an unknown pool probably stays full for a while. Otherwise each holder would wait again. */
    private static final Duration SHORT_WAIT = Duration.ofMillis(20);
    private static final Duration FULL_PERIOD = Duration.ofSeconds(10);
    /** Has the {@link System#nanoTime} of the last wait in vain. */
    private static final Map<DataSource, Long> WAITED_IN_VAIN = Collections.synchronizedMap(new WeakHashMap<>());

    final Connection db;
    private final Store store;
    private final boolean wasAutoCommit;

    private SpareConnection(Connection db, Store store) throws SQLException {
        this.db = db;
        this.store = store;
        wasAutoCommit = db.getAutoCommit();
    }

    /** Makes the next claim wait in full again, because a claim in a transaction blocks the other connections of its hold. */
    static void noteNeed(DataSource pool) {
        WAITED_IN_VAIN.remove(pool);
    }

    /** Returns null if the pool has no connection to the database of {@code own} in time. */
    static SpareConnection borrow(DataSource pool, Connection own, Store store, Alternative alternative) throws SQLException {
        var request = new Request(pool, own, own.unwrap(Connection.class), store, store.addressOf(own), new CompletableFuture<>());
        Thread borrower = Background.daemon(request::offer);
        borrower.start();
        try {
            await(request, borrower, alternative);
        } catch (SQLException | RuntimeException error) {
            if (!request.result.complete(null) && request.result.join() != null) {
                request.result.join().close();
            }
            throw error;
        }
        request.result.complete(null);
        return request.result.join();
    }

    private static void await(Request request, Thread borrower, Alternative alternative) throws SQLException {
        long began = System.nanoTime();
        Long inVain = WAITED_IN_VAIN.get(request.pool);
        boolean seemsFull = inVain != null && began - inVain < FULL_PERIOD.toNanos();
        // A pool may be full only for a moment, so a claim skips the wait only after one has been in vain.
        boolean mustWait = !seemsFull;
        while (System.nanoTime() - began < (seemsFull ? SHORT_WAIT : WAIT).toNanos()) {
            Background.await(request.result, 1);
            if (request.result.isDone()) {
                return;
            }
            // If the borrower runs, it may have got the pool's last connection itself.
            if (!mustWait && borrower.getState() != Thread.State.RUNNABLE && PoolSize.isReached(request.pool)) {
                if (alternative.exists()) {
                    return;
                }
                mustWait = true;
            }
        }
        if (!seemsFull) {
            WAITED_IN_VAIN.put(request.pool, System.nanoTime());
        }
    }

    @Override
    public void close() throws SQLException {
        try (db) {
            if (!db.getAutoCommit()) {
                Store.rollBack(db);
            }
            if (store.restoreSession(db)) {
                db.setAutoCommit(wasAutoCommit);
            }
        }
    }

    private record Request(
            DataSource pool, Connection own, Connection physical, Store store, String address, CompletableFuture<SpareConnection> result) {
        void offer() {
            try {
                Connection db = pool.getConnection();
                // A data source for tests may have only one connection, which must stay open.
                if (db != own || result.isDone()) {
                    offer(db);
                }
            } catch (SQLException | RuntimeException unavailable) {
                // The caller uses its own connection.
            } finally {
                result.complete(null);
            }
        }

        private void offer(Connection db) throws SQLException {
            SpareConnection spare = null;
            boolean isTaken = false;
            try {
                if (!result.isDone() && db.unwrap(Connection.class) != physical && store.addressOf(db).equals(address)) {
                    spare = new SpareConnection(db, store);
                    store.beginClaim(db);
                    isTaken = result.complete(spare);
                }
            } finally {
                if (spare == null) {
                    db.close();
                } else if (!isTaken) {
                    spare.close();
                }
            }
        }
    }
}
