package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Predicate;

/** Tells the runs of {@link Once} whether the open transaction of a connection has committed their work. */
final class Commit {
    private record Waiter(Held held, CompletableFuture<Boolean> hasCommitted, Set<Object> laterSavepoints) {}

    private final Connection db;
    private final Store store;
    /** The mutex of the connection. The callers of all methods except {@link #await} hold it. */
    private final ReentrantLock mutex;
    private final List<Waiter> waiters = new ArrayList<>();
    private boolean hasWorked;

    Commit(Connection db, Store store, ReentrantLock mutex) {
        this.db = db;
        this.store = store;
        this.mutex = mutex;
    }

    /** Returns whether the work of the hold commits. Reads count too, because an ORM sends its writes just before the commit. */
    CompletableFuture<Boolean> await(Held held) {
        mutex.lock();
        try {
            if (!held.commits.contains(this) || !hasWorked) {
                return CompletableFuture.completedFuture(true);
            }
            var waiter = new Waiter(held, new CompletableFuture<>(), new HashSet<>());
            waiters.add(waiter);
            return waiter.hasCommitted();
        } finally {
            mutex.unlock();
        }
    }

    boolean isAwaitedBy(Held held) {
        return waiters.stream().anyMatch(waiter -> waiter.held() == held);
    }

    void noteWork() {
        hasWorked = true;
    }

    void noteSavepoint(Object savepoint) {
        waiters.forEach(waiter -> waiter.laterSavepoints().add(savepoint));
    }

    /** A rollback to a savepoint undoes the runs that have ended since. */
    void noteUndo(Object savepoint) {
        tell(false, waiter -> !waiter.laterSavepoints().contains(savepoint));
    }

    void noteRollback() {
        tell(false, waiter -> true);
    }

    /** Returns whether a run waits, and COMMIT would roll back without an error. */
    boolean wouldFailSilently() throws SQLException {
        return !waiters.isEmpty() && store.stateOf(db) == Store.State.FAILED;
    }

    void end(boolean hasCommitted) {
        hasWorked = false;
        tell(hasCommitted, waiter -> true);
    }

    private void tell(boolean hasCommitted, Predicate<Waiter> isAffected) {
        if (!waiters.isEmpty()) {
            List<Waiter> affected = waiters.stream().filter(isAffected).toList();
            waiters.removeIf(isAffected);
            affected.forEach(waiter -> waiter.hasCommitted().complete(hasCommitted));
        }
    }
}
