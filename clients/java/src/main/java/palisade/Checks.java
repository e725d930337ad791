package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import javax.sql.DataSource;

/**
 * The holds that the current transaction of a connection carries, with their claims and checks.
 *
 * <p>A check locks the high-water mark until the transaction ends. So the transaction may go on after its lock was released.
 */
final class Checks {
    private static final class Entry {
        final Guard guard;
        boolean mayHaveOlderSnapshot;
        boolean claimsInside;
        boolean isChecked;
        /** The database has skipped a check. */
        boolean wasReadOnly;

        Entry(Guard guard, boolean mayHaveOlderSnapshot) {
            this.guard = guard;
            this.mayHaveOlderSnapshot = mayHaveOlderSnapshot;
        }
    }

    private final Connection db;
    private final DataSource pool;
    private final Commit commit;
    /** Has the keys of {@link Scope#holds}. */
    private final Map<Object, Entry> current = new LinkedHashMap<>();
    /** Also has the holds from which a later one has taken over. */
    private final List<Entry> all = new ArrayList<>();
    private final Set<String> lockedMarks = new HashSet<>();
    private volatile boolean isEmpty = true;

    Checks(Connection db, DataSource pool, Commit commit) {
        this.db = db;
        this.pool = pool;
        this.commit = commit;
    }

    boolean isEmpty() {
        return isEmpty;
    }

    /** Takes the holds of a caller. {@code isUsed} says whether the transaction has had a statement. */
    void take(Map<Object, Guard> holds, boolean isUsed) throws SQLException {
        if (!isUsed && !holds.isEmpty()) {
            clear();
        }
        for (var hold : holds.entrySet()) {
            Guard guard = hold.getValue();
            Entry earlier = current.get(hold.getKey());
            if (earlier != null && earlier.guard.isSameHold(guard)) {
                continue;
            }
            if (earlier != null && !earlier.guard.held.isReleased() && !commit.isAwaitedBy(earlier.guard.held)) {
                throw FenceException.refused("a statement of " + guard.held + " in a transaction of " + earlier.guard.held
                        + "; end that transaction first");
            }
            if (guard.enclosing.get() != null && guard.enclosing.get() != db) {
                SpareConnection.noteNeed(pool);
            }
            var entry = new Entry(guard, isUsed);
            current.put(hold.getKey(), entry);
            all.add(entry);
            guard.held.commits.add(commit);
            isEmpty = false;
        }
    }

    void clear() {
        for (Entry entry : all) {
            entry.guard.held.commits.remove(commit);
            entry.guard.enclosing.compareAndSet(db, null);
            if (entry.claimsInside) {
                entry.guard.endClaimInside(db);
            }
        }
        current.clear();
        all.clear();
        lockedMarks.clear();
        isEmpty = true;
    }

    /** Makes the next work check again. */
    void forget() {
        current.values().forEach(entry -> entry.isChecked = false);
    }

    void requireNotLost() throws SQLException {
        for (Entry entry : current.values()) {
            entry.guard.requireNotLost();
        }
    }

    /** Claims on this connection, whose transaction must not have had a statement. */
    void claimFirst() throws SQLException {
        for (Entry entry : current.values()) {
            entry.guard.claimOnce(db);
        }
    }

    void check() throws SQLException {
        for (Entry entry : current.values()) {
            if (!entry.isChecked) {
                claimLate(entry);
                entry.isChecked = entry.guard.call(db, Store.Check.SHARE_UNLESS_READ_ONLY);
                entry.wasReadOnly |= !entry.isChecked;
            }
            if (entry.isChecked) {
                lockedMarks.add(entry.guard.markName);
            }
        }
        noteReleaseInTests();
    }

    /** A test often runs in one transaction. That keeps the token of a job, and so would hide later writes without one. */
    private void noteReleaseInTests() throws SQLException {
        Store store = null;
        for (Entry entry : current.values()) {
            Guard guard = entry.guard;
            if (!guard.isPrivate() || !guard.held.isReleased() && !commit.isAwaitedBy(guard.held)) {
                return;
            }
            store = guard.store;
        }
        if (store != null) {
            store.noteRelease(db);
        }
    }

    void requireCommittable() throws SQLException {
        for (Entry entry : all) {
            entry.guard.requireNotLost();
        }
        checkLateWrite();
    }

    /** Before PostgreSQL 16, a function can write in a read-only transaction, or make it writable. */
    void checkLateWrite() throws SQLException {
        for (Entry entry : all) {
            if (entry.guard.store.dialect == Dialect.POSTGRES && entry.wasReadOnly && !entry.isChecked) {
                entry.guard.call(db, Store.Check.SHARE_IF_WRITTEN);
            }
        }
    }

    /** Returns a {@link StaleTokenException} if a newer holder has caused the error, and otherwise the error itself. */
    SQLException recognize(SQLException error) {
        for (Entry entry : current.values()) {
            SQLException recognized =
                    Store.isDisconnection(error) ? entry.guard.recognizeTakeover(pool, error) : entry.guard.recognize(db, error);
            if (recognized != error) {
                return recognized;
            }
        }
        return error;
    }

    /** Claims for a transaction that began before its hold had claimed. */
    private void claimLate(Entry entry) throws SQLException {
        Guard guard = entry.guard;
        if (!entry.claimsInside && !guard.hasClaimed(db)) {
            entry.mayHaveOlderSnapshot = true;
            guard.enclosing.set(db);
            // A claim on another connection would wait for this transaction, or end its session.
            boolean blocksOthers = guard.store.dialect == Dialect.SQLITE || lockedMarks.contains(guard.markName);
            entry.claimsInside = blocksOthers || !guard.claimBeside(db, pool);
        }
        if (entry.mayHaveOlderSnapshot && guard.hasOlderSnapshot(db)) {
            throw FenceException.refused("a transaction whose snapshot is older than the claim of " + guard.held.name()
                    + ", because it could miss the last holder's writes; begin it inside the fenced scope, or use READ COMMITTED");
        }
        entry.mayHaveOlderSnapshot = false;
        if (entry.claimsInside) {
            guard.claimInside(db);
        }
    }
}
