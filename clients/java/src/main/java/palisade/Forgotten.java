package palisade;

import java.lang.System.Logger.Level;
import java.lang.ref.ReferenceQueue;
import java.util.ArrayList;
import java.util.List;

/**
 * Ends the holds of a session whose locks have become garbage. Work may still run under such a lock, so the next holder waits
 * for a lock-delay. The caller holds the monitor of the session.
 */
final class Forgotten {
    /** The cluster's default. */
    private static final long LOCK_DELAY_MILLIS = 15_000;

    private record Delay(Acquisition acquisition, Moment started, long millis) {}

    /** Gets the {@link Hold} of each lock that has become garbage. */
    final ReferenceQueue<Lock> queue = new ReferenceQueue<>();
    private final List<Delay> delays = new ArrayList<>();

    void check(Session session) {
        for (var garbage = queue.poll(); garbage != null; garbage = queue.poll()) {
            forget(session, (Hold) garbage);
        }
        for (Delay delay : delays) {
            if (session.isActive(delay.acquisition()) && delay.started().ageMillis() >= delay.millis()) {
                session.release(delay.acquisition());
            }
        }
        delays.removeIf(delay -> !session.isActive(delay.acquisition()));
    }

    private void forget(Session session, Hold hold) {
        if (!hold.awaitsClose(session)) {
            return;
        }
        String problem = "the lock " + hold.acquisition.name + " became garbage without `close`";
        if (hold.hasGivenToken || !hold.listeners.isEmpty()) {
            Background.log(Level.WARNING, problem + "; it stays held until the client closes, because its token or a listener may be in use");
            return;
        }
        Background.log(Level.WARNING, problem + ", so its hold ends; keep it in a try-with-resources block or a field");
        end(session, hold, problem);
    }

    /** Ends a hold that the cluster may still have, without skipping its lock-delay. */
    void end(Session session, Hold hold, String problem) {
        hold.lose(problem);
        if (session.acquisitions.size() == 1) {
            session.abandon(problem);
            return;
        }
        // The cluster would start the lock-delay only at the end of the whole session. So the client delays the release instead.
        Json request = Json.parse(hold.acquisition.json);
        long millis = request.has("lock_delay_ms") ? request.number("lock_delay_ms") : LOCK_DELAY_MILLIS;
        delays.add(new Delay(hold.acquisition, Moment.now(), millis));
    }
}
