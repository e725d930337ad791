package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.CompletableFuture;

/**
 * Keeps a claim from waiting for its own thread. After a release, a claim gives the previous holder's open transactions a grace period
 * to commit, but a transaction of the claiming thread can't commit until the claim returns.
 */
final class Grace {
    /** This is the grace period of the SQL. */
    private static final long MILLIS_MAX = 30_000;
    private static final long POLL_MILLIS = 20;
    /** The borrowed connections that have had a hold. The references are weak, because an application may never close one. */
    private static final Set<Gate> GATES = Collections.synchronizedSet(Collections.newSetFromMap(new WeakHashMap<>()));

    private Grace() {}

    static void watch(Gate gate) {
        GATES.add(gate);
    }

    static void forget(Gate gate) {
        GATES.remove(gate);
    }

    /**
     * Returns whether a claim must ask for no grace period. The SQL can't exempt a single transaction, so in that case this first gives
     * the transactions of other threads their time.
     */
    static boolean waive(Guard claimer, Connection db) throws SQLException {
        List<Gate> gates = List.of(GATES.toArray(new Gate[0]));
        for (Gate gate : gates) {
            Guard earlier = gate.findEarlierHold(claimer);
            if (earlier != null && earlier.held.isReleased() && gate.isCallersOwn() && gate.canBlock(earlier, db)) {
                awaitOthers(earlier, claimer, gates);
                return true;
            }
        }
        return false;
    }

    /** Transactions of still older holds don't count, because the claim of {@code earlier} has ended them. */
    private static void awaitOthers(Guard earlier, Guard claimer, List<Gate> gates) {
        Moment started = Moment.now();
        for (Gate gate : gates) {
            while (!gate.isCallersOwn() && isAsNew(gate.findEarlierHold(claimer), earlier) && started.ageMillis() < MILLIS_MAX) {
                Background.await(new CompletableFuture<>(), POLL_MILLIS);
            }
        }
    }

    private static boolean isAsNew(Guard found, Guard earlier) {
        return found != null && found.replaces(earlier);
    }
}
