package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;
import javax.sql.DataSource;

/** Checks the token of one hold in one database, and handles its rejection. Threads can share it. */
final class Guard {
    /** A drill tests the store, so the late write must reach it. */
    private static final boolean IS_DRILL = "first".equals(System.getenv("PALISADE_DRILL"));
    /** If the database is down, a pool would make the caller wait much longer for the error. */
    private static final long PROBE_MILLIS_MAX = 5_000;

    final Store store;
    private final Store.Grant grant;
    private final String resource;
    private final Held held;
    private final ReentrantLock claiming = new ReentrantLock();
    private volatile boolean hasClaimed;

    Guard(Store store, String cluster, String resource, Held held) {
        this.store = store;
        this.resource = resource;
        this.held = held;
        grant = new Store.Grant(cluster, held.name(), held.slot(), held.token());
    }

    void requireHeld() {
        if (!IS_DRILL) {
            held.check();
        }
    }

    /** Returns false if the check was skipped, because the transaction is read-only. */
    boolean call(Connection db, Store.Check check) throws SQLException {
        requireHeld();
        try {
            return store.check(db, check, grant);
        } catch (SQLException error) {
            SQLException translated = recognize(db, error);
            throw translated == error ? store.explain(error) : translated;
        }
    }

    /** Returns a {@link StaleTokenException} if the error rejects this token, and otherwise the error itself. */
    SQLException recognize(Connection db, SQLException error) {
        long mark = store.findHigherMark(db, error, grant);
        return mark == 0 ? error : reject(mark, error);
    }

    /**
     * Works like {@link #recognize}, for a connection that broke before its commit. A new holder ends the sessions of earlier ones, so
     * this asks through another connection whether there is one.
     */
    SQLException recognizeTakeover(DataSource pool, SQLException error) {
        var mark = new CompletableFuture<Long>();
        Background.daemon(() -> mark.complete(probe(pool))).start();
        Long found = Background.await(mark, PROBE_MILLIS_MAX);
        return found == null || found == 0 ? error : reject(found, error);
    }

    /** Returns the high-water mark if it is above the token, and otherwise 0. */
    private long probe(DataSource pool) {
        try (Connection db = pool.getConnection()) {
            db.setAutoCommit(false);
            try {
                store.check(db, Store.Check.SHARE, grant);
                return 0;
            } catch (SQLException error) {
                return store.findHigherMark(db, error, grant);
            } finally {
                db.rollback();
            }
        } catch (SQLException | RuntimeException unavailable) {
            return 0;
        }
    }

    private StaleTokenException reject(long mark, SQLException error) {
        held.lose(StaleTokenException.reason(held));
        Report.send(resource, held, mark);
        var stale = new StaleTokenException(held, mark);
        stale.setNextException(error);
        return stale;
    }

    /** Claims unless that has succeeded before. The application must not have sent a statement on this connection. */
    void claimOnce(Connection db) throws SQLException {
        if (hasClaimed) {
            return;
        }
        claiming.lock();
        try {
            if (!hasClaimed) {
                claimAlone(db);
                hasClaimed = true;
            }
        } finally {
            claiming.unlock();
        }
    }

    @SuppressWarnings("try")
    private void claimAlone(Connection db) throws SQLException {
        boolean wasAutoCommit = db.getAutoCommit();
        boolean wasReadOnly = db.isReadOnly();
        try (Cleanup restore = () -> setModes(db, wasAutoCommit, wasReadOnly)) {
            db.setAutoCommit(true);
            setModes(db, true, false);
            call(db, Store.Check.CLAIM);
        }
    }

    /** Drivers change the read-only flag only before the first statement of a transaction. */
    private static void setModes(Connection db, boolean isAutoCommit, boolean isReadOnly) throws SQLException {
        if (db.isReadOnly() != isReadOnly) {
            db.setAutoCommit(false);
            db.rollback();
            db.setReadOnly(isReadOnly);
        }
        db.setAutoCommit(isAutoCommit);
    }

    /** In a try-with-resources statement, its failure doesn't hide an earlier one. */
    private interface Cleanup extends AutoCloseable {
        @Override
        void close() throws SQLException;
    }
}
