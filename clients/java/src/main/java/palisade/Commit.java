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
import java.util.regex.Pattern;

/** Tells the runs of {@link Once} whether the open transaction of a connection has committed their work. */
final class Commit {
    private static final Set<String> READS = Set.of("SELECT", "WITH", "VALUES", "TABLE", "SHOW", "EXPLAIN", "DESCRIBE", "DESC", "(");
    private static final Set<String> WRITES = Set.of("INSERT", "DELETE", "INTO", "SET");
    /** Spares most writes the lexer. */
    private static final Pattern PLAIN_WRITE = Pattern.compile("(?i)\\s*(INSERT|UPDATE|DELETE)");

    private record Waiter(Held held, CompletableFuture<Boolean> hasCommitted, Set<Object> laterSavepoints) {}

    private final Connection db;
    private final Store store;
    /** The mutex of the connection. The callers of all methods except {@link #await} hold it. */
    private final ReentrantLock mutex;
    private final List<Waiter> waiters = new ArrayList<>();
    private boolean hasWorked;
    private boolean hasWritten;

    Commit(Connection db, Store store, ReentrantLock mutex) {
        this.db = db;
        this.store = store;
        this.mutex = mutex;
    }

    /** Returns whether the work of the hold commits. The result is true at once if the transaction has only read. */
    CompletableFuture<Boolean> await(Held held) {
        mutex.lock();
        try {
            if (!held.commits.contains(this) || !mayHaveWritten()) {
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

    /** An empty text stands for a write through a method of the driver. */
    void noteWork(String text) {
        hasWorked = true;
        hasWritten = hasWritten || text.isEmpty() || PLAIN_WRITE.matcher(text).lookingAt()
                || !SqlLexer.outlines(text, store.dialect, "").stream().allMatch(Commit::isRead);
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
        hasWritten = false;
        tell(hasCommitted, waiter -> true);
    }

    private void tell(boolean hasCommitted, Predicate<Waiter> isAffected) {
        if (!waiters.isEmpty()) {
            List<Waiter> affected = waiters.stream().filter(isAffected).toList();
            waiters.removeIf(isAffected);
            affected.forEach(waiter -> waiter.hasCommitted().complete(hasCommitted));
        }
    }

    private boolean mayHaveWritten() {
        try {
            return hasWritten || hasWorked && store.hasQueryWritten(db);
        } catch (SQLException unknown) {
            return true;
        }
    }

    private static boolean isRead(String outline) {
        List<String> tokens = List.of(outline.split(" "));
        return READS.contains(tokens.get(0)) && tokens.stream().noneMatch(WRITES::contains);
    }
}
