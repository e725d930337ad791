package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.ReentrantLock;
import javax.sql.DataSource;

/** Checks the token of one hold in the databases of one pool, and handles its rejection. Threads can share it. */
final class Guard {
    private interface Claim {
        /** Returns false if the server is a replica. */
        boolean run() throws SQLException;
    }

    /** A drill tests the store, so the late write must reach it. */
    private static final boolean IS_DRILL = "first".equals(System.getenv("PALISADE_DRILL"));
    /** If the database is down, a pool would make the caller wait much longer for the error. */
    private static final long PROBE_MILLIS_MAX = 5_000;

    final Store store;
    final Held held;
    final boolean isShared;
    /** Names the high-water mark, which all holds of a lock and slot share. */
    final String markName;
    /** The connection whose transaction was open before the claim, until that ends. */
    final AtomicReference<Connection> enclosing = new AtomicReference<>();
    private final Store.Grant grant;
    private final String resource;
    private final ReentrantLock claiming = new ReentrantLock();
    /** The addresses of the databases that have committed the claim. */
    private final Set<String> claimed = ConcurrentHashMap.newKeySet();
    private final Map<String, Store.Home> homes = new ConcurrentHashMap<>();
    /** The open transactions that contain a claim. Each other claim waits for them. */
    private final Map<Connection, Thread> claimsInside = Collections.synchronizedMap(new IdentityHashMap<>());
    /** A rejection that the application hasn't got yet. */
    private final AtomicReference<StaleTokenException> unthrown = new AtomicReference<>();
    private volatile boolean hasMetReplica;

    Guard(Store store, String cluster, String resource, Held held) {
        this.store = store;
        this.resource = resource;
        this.held = held;
        isShared = held.isShared();
        grant = new Store.Grant(cluster, held.name(), held.slot(), held.token(), held.isAfterRelease());
        markName = cluster + "/" + held.slot() + "/" + held.name();
    }

    /** A hold from the environment can have several objects. */
    boolean isSameHold(Guard other) {
        return grant.token() == other.grant.token() && markName.equals(other.markName);
    }

    /** Returns whether this is the same hold, or a newer one of the same lock and slot. */
    boolean replaces(Guard other) {
        return grant.token() >= other.grant.token() && markName.equals(other.markName);
    }

    boolean isPrivate() {
        return grant.cluster().startsWith(TestRun.PRIVATE_CLUSTER);
    }

    void requireHeld() {
        if (!IS_DRILL) {
            held.check();
        }
    }

    /** Works like {@link #requireHeld}, but accepts a lock that was released in good order. */
    void requireNotLost() throws StaleTokenException {
        StaleTokenException rejection = unthrown.getAndSet(null);
        if (rejection != null) {
            throw rejection;
        }
        if (!held.isReleased()) {
            requireHeld();
        }
    }

    boolean locksMark(Connection db) throws SQLException {
        return store.locksMark(db, grant);
    }

    boolean hasOlderSnapshot(Connection db) throws SQLException {
        try {
            return store.hasOlderSnapshot(db, homeOf(db), grant);
        } catch (SQLException error) {
            throw store.explain(error);
        }
    }

    /** Returns false if the check or the claim was skipped, as {@link Store#check} does. */
    boolean call(Connection db, Store.Check check) throws SQLException {
        requireNotLost();
        try {
            boolean hasGrace = check.raisesMark() && grant.isAfterRelease() && store.dialect != Dialect.SQLITE;
            boolean hasRun = store.check(db, homeOf(db), check, hasGrace && Grace.waive(this, db) ? grant.withoutGrace() : grant);
            if (!hasRun && check.raisesMark()) {
                hasMetReplica = true;
            }
            return hasRun;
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
                store.check(db, homeOf(db), Store.Check.SHARE, grant);
                return 0;
            } catch (SQLException error) {
                return store.findHigherMark(db, error, grant);
            } finally {
                Store.rollBack(db);
                store.restoreSession(db);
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

    private Store.Home homeOf(Connection db) throws SQLException {
        String address = store.addressOf(db);
        Store.Home home = homes.get(address);
        // The program may install the SQL later.
        if (home == null || home == Store.Home.UNKNOWN) {
            home = store.findHome(db);
            homes.put(address, home);
        }
        return home;
    }

    /** A routing data source may send read-only transactions to a standby, which can't claim. */
    boolean hasClaimed(Connection db) throws SQLException {
        return claimed.contains(store.addressOf(db)) || !claimed.isEmpty() && db.isReadOnly();
    }

    /** Returns whether the open transaction needs neither claim nor check. The claim stays due for the first statement on a primary. */
    boolean canPostpone(Connection db) throws SQLException {
        // MySQL's check fails on a replica, so it has to be skipped even after a claim elsewhere.
        boolean mayBeReplica = hasMetReplica || store.dialect == Dialect.MYSQL;
        try {
            return mayBeReplica && !claimed.contains(store.addressOf(db)) && store.readsOnReplica(db);
        } catch (SQLException error) {
            throw store.explain(error);
        }
    }

    /** Claims unless that has succeeded before, or the server is a replica. The connection's transaction must not have had a statement. */
    void claimOnce(Connection db) throws SQLException {
        claimOnce(db, () -> claimAlone(db));
    }

    private void claimOnce(Connection db, Claim claim) throws SQLException {
        if (hasClaimed(db)) {
            return;
        }
        refuseDeadlock();
        claiming.lock();
        try {
            if (!hasClaimed(db) && claim.run()) {
                claimed.add(store.addressOf(db));
            }
        } finally {
            claiming.unlock();
        }
    }

    /** Works like {@link #claimOnce}, but leaves a failure to the next work. */
    void claimQuietly(Connection db) {
        try {
            requireHeld();
            claimOnce(db);
        } catch (StaleTokenException rejection) {
            unthrown.set(rejection);
        } catch (SQLException | LockLostException error) {
            // The next work tries again.
        }
    }

    /** Claims on another connection to the same database, and returns false if there is none. */
    boolean claimBeside(Connection db, DataSource pool) throws SQLException {
        refuseDeadlock();
        try (SpareConnection spare = SpareConnection.borrow(pool, db, store, () -> store.claimsWellInside(db, grant))) {
            if (spare != null) {
                claimOnce(spare.db, () -> finishClaim(spare.db));
            }
        }
        return hasClaimed(db);
    }

    /** Returns false if the claim was skipped. */
    boolean claimInside(Connection db) throws SQLException {
        boolean hasRun = call(db, Store.Check.CLAIM_INSIDE);
        if (hasRun) {
            claimsInside.put(db, Thread.currentThread());
        }
        return hasRun;
    }

    void endClaimInside(Connection db) {
        claimsInside.remove(db);
    }

    private void refuseDeadlock() throws FenceException {
        if (claimsInside.containsValue(Thread.currentThread())) {
            throw FenceException.refused("a second connection while this thread has claimed " + held.name()
                    + " in an open transaction; end that transaction first, or begin it inside the fenced scope");
        }
    }

    /** Follows {@link Store#beginClaim}. */
    private boolean finishClaim(Connection db) throws SQLException {
        if (db.getAutoCommit()) {
            return claimAlone(db);
        }
        boolean hasRun = call(db, Store.Check.CLAIM);
        db.commit();
        return hasRun;
    }

    @SuppressWarnings("try")
    private boolean claimAlone(Connection db) throws SQLException {
        boolean wasAutoCommit = db.getAutoCommit();
        boolean wasReadOnly = db.isReadOnly();
        try (Cleanup restore = () -> setModes(db, wasAutoCommit, wasReadOnly)) {
            db.setAutoCommit(true);
            setModes(db, true, false);
            try {
                return call(db, Store.Check.CLAIM);
            } catch (SQLException error) {
                if (store.dialect != Dialect.POSTGRES || !PostgresStore.READ_ONLY_TRANSACTION.equals(error.getSQLState())) {
                    throw error;
                }
                return claimReadWrite(db);
            }
        }
    }

    /** Claims on a primary with {@code default_transaction_read_only}. */
    @SuppressWarnings("try")
    private boolean claimReadWrite(Connection db) throws SQLException {
        try (Cleanup end = () -> Store.rollBack(db)) {
            store.beginClaim(db);
            return finishClaim(db);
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
}
