package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.locks.ReentrantLock;
import javax.sql.DataSource;

/**
 * Decides what each call of one borrowed connection needs: a hold, a claim, a check, or a transaction of its own.
 *
 * <p>{@link Transaction} has the state. Callers go through {@link #exclusively}. Methods without a result return null.
 */
final class Gate {
    /** A call of the driver. */
    interface Action {
        Object run() throws SQLException;
    }

    private static final String INVALID_TERMINATION = "2D000";
    private static final int PING_SECONDS_MAX = 5;

    final Dialect dialect;
    final Commit commit;
    final Transaction current;
    private final Connection db;
    private final Store store;
    private final Scope scope;
    private final Checks checks;
    private final ReentrantLock mutex = new ReentrantLock();
    private volatile boolean isClosed;
    /** The thread that has made the last fenced call. Is null before the first. */
    private volatile Thread user;
    /** A check may have changed the settings of the session. */
    private volatile boolean isSessionChanged;

    Gate(Connection db, DataSource pool, Scope scope) {
        this.db = db;
        this.scope = scope;
        store = scope.fence.store;
        dialect = store.dialect;
        commit = new Commit(db, store, mutex);
        checks = new Checks(db, pool, commit);
        current = new Transaction(db, store, checks, commit);
    }

    /** Keeps another thread from committing between a check and its statement. */
    Object exclusively(Action action) throws SQLException {
        mutex.lock();
        try {
            return action.run();
        } finally {
            mutex.unlock();
        }
    }

    boolean isClosed() {
        return isClosed;
    }

    /** Gives the caller's holds to the transaction, if one is open. */
    Object join() throws SQLException {
        return scope.hasHolds() && !isAutoCommit() ? write(() -> null) : null;
    }

    boolean carriesHold() {
        return !checks.isEmpty();
    }

    /** Returns whether a call may go straight to the driver. After the close, the driver's connection may serve someone else. */
    boolean isPlain() {
        return checks.isEmpty() && !isClosed && !scope.hasHolds();
    }

    /** Returns the earlier hold of the claimer's lock and slot that the open transaction has checked, or null. */
    Guard findEarlierHold(Guard claimer) {
        Guard found = checks.findLocking(claimer);
        return found == null || found.replaces(claimer) ? null : found;
    }

    boolean isCallersOwn() {
        return user == Thread.currentThread();
    }

    /** Returns whether this transaction's check blocks a claim on {@code other}. A claim may have ended its session long ago. */
    boolean canBlock(Guard checked, Connection other) throws SQLException {
        String catalog = other.getCatalog();
        return other != db && (Boolean) exclusively(() -> {
            try {
                return (current.result.isCopying() || db.isValid(PING_SECONDS_MAX) && checked.locksMark(db))
                        && Objects.equals(db.getCatalog(), catalog);
            } catch (SQLException broken) {
                return false;
            }
        });
    }

    /** Gives code without a lock the session as it was, or else discards the connection. No fenced transaction may be open. */
    void restoreSession() {
        if (isSessionChanged) {
            isSessionChanged = !store.restoreSession(db);
        }
    }

    boolean isAutoCommit() throws SQLException {
        return carriesHold() ? current.isAutoCommit() : db.getAutoCommit();
    }

    Object setAutoCommit(boolean isOn) throws SQLException {
        prepare();
        if (isOn != current.isAutoCommit()) {
            current.setAutoCommit(isOn);
            takeHoldsIfOpen();
        }
        return null;
    }

    /** Runs a call that can't write. */
    Object pass(Action action) throws SQLException {
        return carriesHold() ? current.pass(action) : action.run();
    }

    /** Runs {@code commit} or {@code rollback} of the connection. Drivers disagree on whether these end a BEGIN. */
    Object end(SqlKind kind, Action action) throws SQLException {
        prepare();
        return finish(kind, current.hasBegun() ? () -> sql(kind.name()) : action);
    }

    Object undo(Object savepoint, Action action) throws SQLException {
        prepare();
        checks.forget();
        Object result = pass(action);
        commit.noteUndo(savepoint);
        return result;
    }

    /** Each database of MySQL has its own high-water marks. */
    Object changeDatabase(Action action) throws SQLException {
        prepare();
        if (current.isUsed()) {
            throw FenceException.refused("another database in this transaction; end it first");
        }
        return pass(action);
    }

    Object write(Action action) throws SQLException {
        return run(SqlKind.WORK, action);
    }

    Object run(SqlKind kind, Action action) throws SQLException {
        prepare();
        try {
            return switch (kind) {
                case COMMIT, COMMIT_AND_CHAIN, ROLLBACK, ROLLBACK_AND_CHAIN -> endBySql(kind, action);
                case BEGIN -> begin(action);
                case SETTING -> control(action);
                case SAVEPOINT -> savepoint(action);
                case MAINTENANCE -> maintain(action);
                case WORK -> work(action);
                case UNDO, REFUSED -> throw new IllegalArgumentException(kind.name());
            };
        } finally {
            if (!current.isOpen()) {
                checks.clear();
            }
        }
    }

    /** The drivers of MySQL continue a batch after a deadlock, which has rolled back the transaction and its check. */
    Object runBatch(Action action) throws SQLException {
        if (dialect != Dialect.MYSQL) {
            return write(action);
        }
        return write(() -> {
            db.setAutoCommit(false);
            try {
                return action.run();
            } catch (SQLException error) {
                if (!Store.isDisconnection(error)) {
                    checks.forget();
                    current.check();
                }
                throw error;
            }
        });
    }

    /** Runs a call that may end a result, and then commits the lone statement that has produced it. */
    Object finishResult(Action action) throws SQLException {
        Object result = pass(action);
        current.commitIfDue();
        return result;
    }

    Object abort(Action action) throws SQLException {
        action.run();
        return carriesHold() ? exclusively(current::abandon) : null;
    }

    Object close() throws SQLException {
        if (user != null) {
            Grace.forget(this);
        }
        if (carriesHold()) {
            return exclusively(this::closeWithHold);
        }
        if (!isClosed) {
            restoreSession();
        }
        isClosed = true;
        db.close();
        return null;
    }

    @SuppressWarnings("try")
    private Object closeWithHold() throws SQLException {
        try (db; Cleanup restore = this::restoreSession) {
            current.close();
        } finally {
            isClosed = true;
            current.abandon();
        }
        return null;
    }

    private void prepare() throws SQLException {
        if (isClosed) {
            throw new SQLException("the connection is closed", "08003");
        }
        if (user == null) {
            Grace.watch(this);
        }
        user = Thread.currentThread();
        isSessionChanged = true;
        Block.noteUse();
        current.catchUp();
    }

    private void takeHoldsIfOpen() throws SQLException {
        if (current.isOpen() && !carriesHold()) {
            checks.take(scope.holds(), current.isUsed());
        }
    }

    private Object finish(SqlKind kind, Action action) throws SQLException {
        if (current.isUsed() && (kind == SqlKind.COMMIT || kind == SqlKind.COMMIT_AND_CHAIN)) {
            checks.takeUnlessSibling(scope.holds());
        }
        return current.finish(kind, action);
    }

    private Object endBySql(SqlKind kind, Action action) throws SQLException {
        Object result = finish(kind, action);
        if (!current.isAutoCommit()) {
            store.reopen(db);
        }
        if (current.isUsed()) {
            takeHoldsIfOpen();
        }
        return result;
    }

    private Object begin(Action action) throws SQLException {
        // In MySQL, BEGIN commits the open transaction.
        Action begin = dialect == Dialect.MYSQL && current.isUsed() ? () -> finish(SqlKind.COMMIT_AND_CHAIN, action) : action;
        Object result = control(begin);
        current.noteBegin();
        takeHoldsIfOpen();
        return result;
    }

    private Object savepoint(Action action) throws SQLException {
        if (!current.isOpen()) {
            throw FenceException.refused("a savepoint outside a transaction; begin one first");
        }
        Object result = control(action);
        current.noteSavepoint();
        return result;
    }

    /** Runs a statement that can't write. It also works after a loss, because frameworks don't expect a failure before the work. */
    private Object control(Action action) throws SQLException {
        Map<Guard, Object> holds = scope.holds();
        checks.take(holds, current.isUsed());
        if (!current.isUsed()) {
            holds.keySet().forEach(guard -> guard.claimQuietly(db));
        }
        current.noteUse();
        return current.pass(action);
    }

    private Object maintain(Action action) throws SQLException {
        if (!current.isOpen()) {
            work(this::refuseReplica);
            current.catchUp();
            return action.run();
        }
        if (dialect == Dialect.MYSQL) {
            throw FenceException.refused("this SQL in a transaction, because it would commit; turn autocommit on first");
        }
        return work(action);
    }

    /** A statement outside the transaction would run unchecked if the replica were promoted just before it. */
    private Object refuseReplica() throws SQLException {
        if (checks.hasSkipped() && store.readsOnReplica(db)) {
            throw FenceException.onReplica("check a maintenance statement", "use the primary");
        }
        return null;
    }

    private Object work(Action action) throws SQLException {
        Map<Guard, Object> holds = scope.holds();
        checks.take(holds, current.isUsed());
        current.prepareWork(holds.keySet());
        if (current.isOpen()) {
            commit.noteWork();
            return current.work(action);
        }
        try {
            Object result = current.workAlone(action);
            if (current.isOpen()) {
                commit.noteWork();
            }
            return result;
        } catch (SQLException error) {
            if (!INVALID_TERMINATION.equals(error.getSQLState())) {
                throw error;
            }
            throw FenceException.refused("a procedure that commits; "
                    + "commit each batch from your application, or call it outside the fenced scope");
        }
    }

    private Object sql(String text) throws SQLException {
        Store.execute(db, text);
        return null;
    }
}
