package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collection;
import palisade.Gate.Action;

/**
 * Follows the current transaction of one borrowed connection, and keeps it from committing after a failed check.
 *
 * <p>Each event that may have ended the transaction, or undone its check, makes the next work check again. Statements without a
 * hold aren't followed, so that they cost nothing. After them, {@link #catchUp} asks for the state.
 */
final class Transaction {
    private static final String MYSQL_DEADLOCK = "40001";

    final OpenResult result = new OpenResult();
    private final Connection db;
    private final Store store;
    private final Checks checks;
    private final Commit commit;
    /** The mode that the application has chosen. */
    private boolean isAutoCommit;
    /** The statement BEGIN has opened a transaction in autocommit mode. */
    private boolean hasBegun;
    /** The application has tried a statement in this transaction. */
    private boolean isUsed;
    private boolean hasUnseenWork;
    /** The application has an object of the driver, so it can begin a transaction at any time. */
    private boolean isUnwrapped;
    /** A lone statement can't commit until the application has read its result. */
    private boolean isCommitDue;
    private boolean isBroken;
    /** Says why this transaction must not commit. Is null if it may. */
    private SQLException failure;

    Transaction(Connection db, Store store, Checks checks, Commit commit) {
        this.db = db;
        this.store = store;
        this.checks = checks;
        this.commit = commit;
    }

    boolean isAutoCommit() {
        return isAutoCommit;
    }

    boolean hasBegun() {
        return hasBegun;
    }

    boolean isOpen() {
        return hasBegun || !isAutoCommit;
    }

    boolean isUsed() {
        return isUsed;
    }

    void noteUse() {
        isUsed |= isOpen();
    }

    void noteBegin() {
        hasBegun = isAutoCommit;
        isUsed = true;
    }

    /** In SQLite, a savepoint from before the block may have begun the transaction. Its release then commits. */
    void noteSavepoint() throws SQLException {
        if (store.dialect == Dialect.SQLITE && hasBegun && store.stateOf(db) == Store.State.IDLE) {
            reset(true);
        }
    }

    void noteUnseenWork() {
        hasUnseenWork = true;
    }

    void noteUnseenEnd() throws SQLException {
        hasUnseenWork = db.getAutoCommit();
        hasBegun = false;
        isUsed = false;
    }

    void noteUnwrap() {
        isUnwrapped = true;
    }

    /** Brings the state up to date before a call that depends on it. */
    void catchUp() throws SQLException {
        if (isCommitDue) {
            commitLone(false);
        }
        if (!checks.isEmpty()) {
            return;
        }
        isAutoCommit = db.getAutoCommit();
        if (hasUnseenWork || isUnwrapped || isUsed) {
            isUsed = store.stateOf(db) != Store.State.IDLE;
            hasBegun = isUsed && isAutoCommit;
            hasUnseenWork = false;
        }
    }

    void setAutoCommit(boolean isOn) throws SQLException {
        if (hasBegun) {
            throw FenceException.refused("a change of autocommit after BEGIN; end that transaction first");
        }
        // Frameworks restore the mode before they give a connection back, which must also work after a loss.
        if (!isUsed) {
            checks.clear();
        }
        // JDBC commits when autocommit is turned on.
        finish(SqlKind.COMMIT, () -> {
            db.setAutoCommit(isOn);
            isAutoCommit = isOn;
            return null;
        });
    }

    Object pass(Action action) throws SQLException {
        try {
            return action.run();
        } catch (SQLException | RuntimeException error) {
            noteError(error);
            throw error;
        }
    }

    /** Fails if a hold has ended, and claims if the transaction is still empty. */
    void prepareWork(Collection<Guard> callersHolds) throws SQLException {
        boolean isFirst = !isUsed;
        noteUse();
        try {
            checks.requireNotLost();
            callersHolds.forEach(Guard::requireHeld);
            if (failure != null) {
                throw failure;
            }
            if (isFirst) {
                checks.claimFirst();
            }
        } catch (SQLException error) {
            throw doom(error);
        }
    }

    Object work(Action action) throws SQLException {
        check();
        return watch(action);
    }

    /** This leaves autocommit on. Otherwise PostgreSQL's driver would read the result through a cursor, which the commit closes. */
    Object workAlone(Action action) throws SQLException {
        Store.execute(db, "BEGIN");
        hasBegun = true;
        Object value;
        try {
            value = work(action);
        } catch (SQLException | RuntimeException | Error error) {
            rollBack();
            throw error;
        }
        commitLone(true);
        return value;
    }

    Object continueCopy(Action action) throws SQLException {
        Object value;
        try {
            value = watch(action);
        } catch (SQLException error) {
            if (isCommitDue) {
                rollBack();
            }
            throw error;
        }
        commitIfDue();
        return value;
    }

    void commitIfDue() throws SQLException {
        if (isCommitDue) {
            commitLone(true);
        }
    }

    void check() throws SQLException {
        try {
            checks.check();
        } catch (SQLException error) {
            // After an error of the application, a rollback to a savepoint can still save the transaction.
            if (!PostgresStore.FAILED_TRANSACTION.equals(error.getSQLState())) {
                doom(error);
            }
            noteError(error);
            throw error;
        } catch (LockLostException lost) {
            doom(FenceException.undecided("the lock was lost before this transaction was checked", lost));
            throw lost;
        }
    }

    Object finish(SqlKind kind, Action action) throws SQLException {
        boolean isCommit = kind == SqlKind.COMMIT || kind == SqlKind.COMMIT_AND_CHAIN;
        boolean commits;
        Object value;
        try {
            if (isCommit) {
                requireCommittable();
            }
            commits = isCommit && !commit.wouldFailSilently();
            value = action.run();
        } catch (SQLException | RuntimeException error) {
            isBroken |= error instanceof SQLException cause && Store.isDisconnection(cause);
            // The transaction may still be open, or not. After a rollback, its state is known again.
            if (isOpen()) {
                rollBack();
            }
            if (isCommit || !isBroken) {
                throw error;
            }
            // A newer holder may have ended the session. The server has rolled back, and an error here would hide the loss.
            return null;
        }
        if (kind == SqlKind.COMMIT_AND_CHAIN || kind == SqlKind.ROLLBACK_AND_CHAIN) {
            clear(commits);
            noteBegin();
        } else {
            reset(commits);
        }
        return value;
    }

    void close() throws SQLException {
        try {
            if (isCommitDue) {
                result.close();
                commitLone(false);
            }
        } finally {
            if (isOpen()) {
                rollBack();
            }
        }
    }

    /** Forgets the transaction of a connection that is gone. */
    Object abandon() {
        checks.clear();
        commit.end(false);
        return null;
    }

    /** Runs checked work. A trigger can reject the token too, and a newer holder can end the session. */
    private Object watch(Action action) throws SQLException {
        try {
            return pass(action);
        } catch (SQLException error) {
            SQLException recognized = isBroken || error instanceof FenceException ? error : checks.recognize(error);
            isBroken |= Store.isDisconnection(error);
            throw recognized == error ? error : doom(recognized);
        }
    }

    private void commitLone(boolean canWait) throws SQLException {
        isCommitDue = result.isCopying();
        if (isCommitDue && canWait) {
            return;
        }
        if (isCommitDue) {
            throw FenceException.refused("a statement during a COPY; end the COPY first");
        }
        try {
            if (failure != null) {
                throw failure;
            }
            checks.checkLateWrite();
            boolean commits = !commit.wouldFailSilently();
            Store.execute(db, "COMMIT");
            reset(commits);
        } catch (SQLException | LockLostException error) {
            isCommitDue = canWait && error instanceof SQLException cause && OpenResult.hasCaused(cause);
            if (!isCommitDue) {
                rollBack();
                throw error;
            }
        }
    }

    private SQLException doom(SQLException error) {
        if (isOpen() && !(failure instanceof StaleTokenException)) {
            failure = error;
        }
        return error;
    }

    private void requireCommittable() throws SQLException {
        if (failure != null) {
            throw failure;
        }
        checks.requireCommittable();
    }

    private void clear(boolean hasCommitted) {
        hasBegun = false;
        isUsed = false;
        isCommitDue = false;
        failure = null;
        checks.clear();
        commit.end(hasCommitted);
    }

    private void reset(boolean hasCommitted) throws SQLException {
        clear(hasCommitted);
        // A batch may have turned it off.
        if (isAutoCommit && !db.getAutoCommit()) {
            db.setAutoCommit(true);
        }
    }

    /** Doesn't throw, because the caller has a more important error. */
    private void rollBack() {
        try {
            result.cancelCopy();
            store.reopen(db);
            if (isAutoCommit) {
                Store.execute(db, "ROLLBACK");
            } else {
                db.rollback();
            }
            reset(false);
        } catch (SQLException broken) {
            checks.forget();
            isCommitDue = false;
            failure = failure == null ? broken : failure;
            Store.discard(db);
            commit.end(false);
        }
    }

    /** MySQL and SQLite roll the whole transaction back after some errors. */
    private void noteError(Exception error) {
        checks.forget();
        if (store.dialect == Dialect.MYSQL && error instanceof SQLException cause && MYSQL_DEADLOCK.equals(cause.getSQLState())) {
            commit.noteRollback();
        }
        try {
            if (isOpen() && store.reopen(db) && failure == null) {
                failure = FenceException.undecided("an error has rolled this transaction back; roll back and retry it", error);
            }
        } catch (SQLException unknown) {
            doom(unknown);
        }
    }
}
