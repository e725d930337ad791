package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import javax.sql.DataSource;

/**
 * The holds that the current transaction of a connection carries, with their claims and checks.
 *
 * <p>A check locks the high-water mark until the transaction ends. So the transaction may go on after its lock was released.
 */
final class Checks {
    private static final class Entry {
        final Guard guard;
        /** The key that {@link Scope#holds} has given the hold. */
        final Object group;
        boolean mayHaveOlderSnapshot;
        boolean claimsInside;
        boolean isChecked;
        /** The database has skipped a check. */
        boolean wasReadOnly;
        /** The transaction only reads on a replica, so it needs neither claim nor check. */
        boolean isPostponed;

        Entry(Guard guard, Object group, boolean mayHaveOlderSnapshot) {
            this.guard = guard;
            this.group = group;
            this.mayHaveOlderSnapshot = mayHaveOlderSnapshot;
        }

        /** Returns whether the caller has left this hold's scope, and {@code other}, one of its holds, takes that place. */
        boolean givesWayTo(Guard other, Map<Guard, Object> holds) {
            return (group.equals(holds.get(other)) || guard.markName.equals(other.markName))
                    && holds.keySet().stream().noneMatch(guard::isSameHold);
        }
    }

    private final Connection db;
    private final DataSource pool;
    private final Commit commit;
    /** Invariant: it is sorted by mark, so that all transactions lock their marks in the same order. */
    private final List<Entry> current = new ArrayList<>();
    /** Also has the holds from which a later one has taken over. */
    private final List<Entry> all = new ArrayList<>();
    private final Map<String, Guard> lockedMarks = new ConcurrentHashMap<>();
    private volatile boolean isEmpty = true;

    Checks(Connection db, DataSource pool, Commit commit) {
        this.db = db;
        this.pool = pool;
        this.commit = commit;
    }

    boolean isEmpty() {
        return isEmpty;
    }

    /** Takes a caller's {@link Scope#holds}. {@code isUsed} says whether the transaction has had a statement. */
    void take(Map<Guard, Object> holds, boolean isUsed) throws SQLException {
        if (!isUsed && !holds.isEmpty()) {
            clear();
        }
        FenceException conflict = findConflict(holds);
        if (conflict != null) {
            throw conflict;
        }
        add(holds, isUsed);
    }

    /** Takes the holds of a caller that commits. A sibling scope may commit the transaction without becoming a part of it. */
    void takeUnlessSibling(Map<Guard, Object> holds) {
        if (findConflict(holds) == null) {
            add(holds, true);
        }
    }

    /** Returns the hold whose check has locked the same mark as this one's would, or null. Any thread may call this. */
    Guard findLocking(Guard guard) {
        return lockedMarks.get(guard.markName);
    }

    boolean hasSkipped() {
        return current.stream().anyMatch(entry -> !entry.isChecked);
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
        for (Entry entry : current) {
            entry.isChecked = false;
            entry.isPostponed = false;
        }
    }

    void requireNotLost() throws SQLException {
        for (Entry entry : current) {
            entry.guard.requireNotLost();
        }
    }

    /** Claims on this connection, whose transaction must not have had a statement. */
    void claimFirst() throws SQLException {
        for (Entry entry : current) {
            entry.guard.claimOnce(db);
        }
    }

    void check() throws SQLException {
        // All claims come before the first check, which takes the snapshot.
        for (Entry entry : current) {
            if (!entry.isChecked && !entry.isPostponed) {
                claimBeside(entry);
            }
        }
        for (Entry entry : current) {
            if (!entry.isChecked && !entry.isPostponed) {
                entry.isPostponed = !finishClaim(entry);
                entry.isChecked = !entry.isPostponed && entry.guard.call(db, Store.Check.SHARE_UNLESS_READ_ONLY);
                entry.wasReadOnly |= !entry.isChecked;
                if (entry.isChecked) {
                    lockedMarks.put(entry.guard.markName, entry.guard);
                }
            }
        }
        noteReleaseInTests();
    }

    /** A test often runs in one transaction. That keeps the token of a job, and so would hide later writes without one. */
    private void noteReleaseInTests() throws SQLException {
        Store store = null;
        for (Entry entry : current) {
            Guard guard = entry.guard;
            if (!guard.isPrivate() || !hasEnded(entry)) {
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
        for (Entry entry : current) {
            SQLException recognized =
                    Store.isDisconnection(error) ? entry.guard.recognizeTakeover(pool, error) : entry.guard.recognize(db, error);
            if (recognized != error) {
                return recognized;
            }
        }
        return error;
    }

    /** Returns the error for a hold that would replace an unreleased one of a sibling scope, or null. */
    private FenceException findConflict(Map<Guard, Object> holds) {
        for (Guard guard : holds.keySet()) {
            for (Entry earlier : current) {
                if (!carries(guard) && earlier.givesWayTo(guard, holds) && !hasEnded(earlier)) {
                    return FenceException.refused("a statement of " + guard.held + " in a transaction of " + earlier.guard.held
                            + "; end that transaction first");
                }
            }
        }
        return null;
    }

    private void add(Map<Guard, Object> holds, boolean isUsed) {
        for (Guard guard : holds.keySet()) {
            current.removeIf(earlier -> earlier.givesWayTo(guard, holds) && hasEnded(earlier));
            if (carries(guard)) {
                continue;
            }
            if (guard.enclosing.get() != null && guard.enclosing.get() != db) {
                SpareConnection.noteNeed(pool);
            }
            var entry = new Entry(guard, holds.get(guard), isUsed);
            current.add(entry);
            current.sort(Comparator.comparing(each -> each.guard.markName));
            all.add(entry);
            guard.held.commits.add(commit);
            isEmpty = false;
        }
    }

    private boolean carries(Guard guard) {
        return current.stream().anyMatch(entry -> entry.guard.isSameHold(guard));
    }

    /** Returns whether the hold is released, or stays held only until {@link Once} has seen this transaction commit. */
    private boolean hasEnded(Entry entry) {
        return entry.guard.held.isReleased() || commit.isAwaitedBy(entry.guard.held);
    }

    /** Claims on another connection if the transaction began before its hold had claimed, unless a replica postpones the claim. */
    private void claimBeside(Entry entry) throws SQLException {
        Guard guard = entry.guard;
        entry.isPostponed = guard.canPostpone(db);
        entry.wasReadOnly |= entry.isPostponed;
        if (!entry.isPostponed && !entry.claimsInside && !guard.hasClaimed(db)) {
            entry.mayHaveOlderSnapshot = true;
            guard.enclosing.set(db);
            // A claim on another connection would wait for this transaction, or end its session.
            boolean blocksOthers = guard.store.dialect == Dialect.SQLITE || lockedMarks.containsKey(guard.markName);
            entry.claimsInside = blocksOthers || !guard.claimBeside(db, pool);
        }
    }

    /** Checks the snapshot, and claims in this transaction if {@link #claimBeside} couldn't. Returns false on a replica. */
    private boolean finishClaim(Entry entry) throws SQLException {
        Guard guard = entry.guard;
        if (entry.mayHaveOlderSnapshot && guard.hasOlderSnapshot(db)) {
            throw FenceException.refused("a transaction whose snapshot is older than the claim of " + guard.held.name()
                    + ", because it could miss the last holder's writes; begin it inside the fenced scope, or use READ COMMITTED");
        }
        entry.mayHaveOlderSnapshot = false;
        // SQLite has no replicas, and skips only what its check skips too.
        if (!entry.claimsInside || guard.claimInside(db) || guard.store.dialect == Dialect.SQLITE) {
            return true;
        }
        if (!guard.canPostpone(db)) {
            throw FenceException.onReplica("claim " + guard.held.name(), "use the primary, or read in a READ ONLY transaction");
        }
        return false;
    }
}
