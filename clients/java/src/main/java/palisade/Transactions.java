package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;
import java.util.concurrent.locks.ReentrantLock;
import javax.sql.DataSource;

/**
 * Follows the transactions of one borrowed connection, and checks the token before the first work in each.
 *
 * <p>The check locks the high-water mark until the transaction ends. So each event that may have ended the transaction, or undone
 * the check, makes the next work check again. Callers go through {@link #exclusively}. Methods without a result return null.
 */
final class Transactions {
    /** A call of the driver. */
    interface Action {
        Object run() throws SQLException;
    }

    final Dialect dialect;
    private final Connection db;
    private final DataSource pool;
    private final Guard guard;
    private final ReentrantLock mutex = new ReentrantLock();
    /** The mode that the application has chosen. */
    private boolean isAutoCommit;
    /** The statement BEGIN has opened a transaction in autocommit mode. */
    private boolean hasBegun;
    /** The application has tried a statement in this transaction. */
    private boolean isUsed;
    private boolean isChecked;
    /** The database has skipped a check of this transaction. */
    private boolean wasReadOnly;
    /** A lone statement can't commit until the application has read its result. */
    private boolean isCommitDue;
    /** The statement that ran last, or null. */
    private Statement latest;
    private boolean isBroken;
    private boolean isClosed;
    /** Says why this transaction must not commit. Is null if it may. */
    private SQLException failure;

    Transactions(Connection db, DataSource pool, Guard guard) throws SQLException {
        this.db = db;
        this.pool = pool;
        this.guard = guard;
        dialect = guard.store.dialect;
        isAutoCommit = db.getAutoCommit();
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

    boolean isAutoCommit() {
        return isAutoCommit;
    }

    Object setAutoCommit(boolean isOn) throws SQLException {
        prepare();
        if (isOn == isAutoCommit) {
            return null;
        }
        if (hasBegun) {
            throw FenceException.refused("a change of autocommit after BEGIN; end that transaction first");
        }
        // JDBC commits when autocommit is turned on.
        return finish(SqlKind.COMMIT, () -> {
            db.setAutoCommit(isOn);
            isAutoCommit = isOn;
            return null;
        });
    }

    /** Runs a call that can't write. */
    Object pass(Action action) throws SQLException {
        try {
            return action.run();
        } catch (SQLException | RuntimeException error) {
            noteError(error);
            throw error;
        }
    }

    /** Runs {@code commit} or {@code rollback} of the connection. Drivers disagree on whether these end a BEGIN. */
    Object end(SqlKind kind, Action action) throws SQLException {
        prepare();
        return finish(kind, hasBegun ? sql(kind.name()) : action);
    }

    Object run(SqlKind kind, Action action) throws SQLException {
        prepare();
        return switch (kind) {
            case COMMIT, COMMIT_AND_CHAIN, ROLLBACK, ROLLBACK_AND_CHAIN -> {
                Object result = finish(kind, action);
                if (!isAutoCommit) {
                    guard.store.reopen(db);
                }
                yield result;
            }
            case UNDO -> {
                isChecked = false;
                yield pass(action);
            }
            default -> start(kind, action);
        };
    }

    Object execute(Statement statement, SqlKind kind, Action action) throws SQLException {
        prepare();
        latest = statement;
        return run(kind, action);
    }

    /** The drivers of MySQL continue a batch after a deadlock, which has rolled back the transaction and its check. */
    Object runBatch(Action action) throws SQLException {
        if (dialect != Dialect.MYSQL) {
            return run(SqlKind.WORK, action);
        }
        return run(SqlKind.WORK, () -> {
            db.setAutoCommit(false);
            try {
                return action.run();
            } catch (SQLException error) {
                if (!Store.isDisconnection(error)) {
                    check();
                }
                throw error;
            }
        });
    }

    /** Runs a call that may end a result, and then commits the lone statement that has produced it. */
    Object finishResult(Action action) throws SQLException {
        Object result = pass(action);
        if (isCommitDue) {
            commitLone(true);
        }
        return result;
    }

    Object close() throws SQLException {
        if (isClosed) {
            return null;
        }
        try (db) {
            if (isCommitDue && latest != null) {
                latest.close();
            }
            prepare();
            if (isOpen()) {
                rollBack();
            }
        } finally {
            isClosed = true;
        }
        return null;
    }

    private void prepare() throws SQLException {
        if (isClosed) {
            throw new SQLException("the connection is closed", "08003");
        }
        if (isCommitDue) {
            commitLone(false);
        }
    }

    private boolean isOpen() {
        return hasBegun || !isAutoCommit;
    }

    private Object start(SqlKind kind, Action action) throws SQLException {
        if (kind == SqlKind.SAVEPOINT && !isOpen()) {
            throw FenceException.refused("a savepoint outside a transaction; begin one first");
        }
        isUsed |= isOpen();
        guard.requireHeld();
        if (failure != null) {
            throw failure;
        }
        try {
            guard.claimOnce(db);
        } catch (SQLException error) {
            throw doom(error);
        }
        if (kind == SqlKind.WORK) {
            return isOpen() ? work(action) : workAlone(action);
        }
        isChecked &= kind != SqlKind.BEGIN;
        Object result = pass(action);
        hasBegun |= kind == SqlKind.BEGIN && isAutoCommit;
        return result;
    }

    private Object work(Action action) throws SQLException {
        if (!isChecked) {
            check();
        }
        try {
            return pass(action);
        } catch (FenceException error) {
            throw error;
        } catch (SQLException error) {
            // A trigger can reject the token too.
            SQLException recognized = guard.recognize(db, error);
            if (!isBroken && Store.isDisconnection(error)) {
                isBroken = true;
                recognized = guard.recognizeTakeover(pool, error);
            }
            throw recognized == error ? error : doom(recognized);
        }
    }

    /** This leaves autocommit on. Otherwise PostgreSQL's driver would read the result through a cursor, which the commit closes. */
    private Object workAlone(Action action) throws SQLException {
        Store.execute(db, "BEGIN");
        hasBegun = true;
        Object result;
        try {
            result = work(action);
        } catch (SQLException | RuntimeException | Error error) {
            rollBack();
            throw error;
        }
        commitLone(true);
        return result;
    }

    private void commitLone(boolean canWait) throws SQLException {
        try {
            if (failure != null) {
                throw failure;
            }
            checkLateWrite();
            Store.execute(db, "COMMIT");
        } catch (LockLostException lost) {
            rollBack();
            throw lost;
        } catch (SQLException error) {
            // These are the messages of SQLite after RETURNING, and of MySQL's own driver.
            String message = Store.messageOf(error);
            isCommitDue = canWait && (message.contains("SQL statements in progress") || message.contains("Streaming result set"));
            if (isCommitDue) {
                return;
            }
            rollBack();
            throw error;
        }
        reset(false);
    }

    private void check() throws SQLException {
        try {
            isChecked = guard.call(db, Store.Check.SHARE_UNLESS_READ_ONLY);
            wasReadOnly |= !isChecked;
        } catch (SQLException error) {
            doom(error);
            noteError(error);
            throw error;
        } catch (LockLostException lost) {
            doom(FenceException.undecided("the lock was lost before this transaction was checked", lost));
            throw lost;
        }
    }

    /** Before PostgreSQL 16, a function can write in a read-only transaction, or make it writable. */
    private void checkLateWrite() throws SQLException {
        if (dialect == Dialect.POSTGRES && wasReadOnly && !isChecked) {
            guard.call(db, Store.Check.SHARE_IF_WRITTEN);
        }
    }

    private SQLException doom(SQLException error) {
        if (isOpen() && !(failure instanceof StaleTokenException)) {
            failure = error;
        }
        return error;
    }

    private void requireCommittable() throws SQLException {
        try {
            if (failure != null) {
                throw failure;
            }
            if (isUsed) {
                guard.requireHeld();
            }
            checkLateWrite();
        } catch (SQLException | LockLostException error) {
            rollBack();
            throw error;
        }
    }

    private Object finish(SqlKind kind, Action action) throws SQLException {
        if (kind == SqlKind.COMMIT || kind == SqlKind.COMMIT_AND_CHAIN) {
            requireCommittable();
        } else if (isBroken && failure instanceof StaleTokenException) {
            // The server has rolled back. An error here would hide the rejection.
            return null;
        }
        Object result;
        try {
            result = action.run();
        } catch (SQLException | RuntimeException error) {
            // The transaction may still be open, or not. After a rollback, its state is known again.
            if (isOpen()) {
                rollBack();
            }
            throw error;
        }
        reset(kind == SqlKind.COMMIT_AND_CHAIN || kind == SqlKind.ROLLBACK_AND_CHAIN);
        return result;
    }

    private void reset(boolean chains) throws SQLException {
        hasBegun = chains && isAutoCommit;
        isUsed = false;
        wasReadOnly = false;
        isChecked = false;
        isCommitDue = false;
        failure = null;
        // A batch may have turned it off.
        if (isAutoCommit && !chains && !db.getAutoCommit()) {
            db.setAutoCommit(true);
        }
    }

    /** Doesn't throw, because the caller has a more important error. */
    private void rollBack() {
        try {
            guard.store.reopen(db);
            if (isAutoCommit) {
                Store.execute(db, "ROLLBACK");
            } else {
                db.rollback();
            }
            reset(false);
        } catch (SQLException broken) {
            isChecked = false;
            isCommitDue = false;
            failure = failure == null ? broken : failure;
            discard();
        }
    }

    /** Keeps a pool from lending a connection whose transaction may still be open. */
    private void discard() {
        try {
            db.abort(Runnable::run);
        } catch (SQLException | RuntimeException alreadyBroken) {
            // The next use of the connection fails in the same way.
        }
    }

    /** MySQL and SQLite roll the whole transaction back after some errors. */
    private void noteError(Exception error) {
        isChecked = false;
        try {
            if (!isClosed && isOpen() && guard.store.reopen(db) && failure == null) {
                failure = FenceException.undecided("an error has rolled this transaction back; roll back, and repeat it", error);
            }
        } catch (SQLException unknown) {
            doom(unknown);
        }
    }

    private Action sql(String text) {
        return () -> {
            Store.execute(db, text);
            return null;
        };
    }
}
