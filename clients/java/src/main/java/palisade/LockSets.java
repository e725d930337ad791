package palisade;

import java.util.HashSet;
import java.util.List;
import java.util.Set;

/**
 * Keeps the granted lock sets of a session up to date. The caller holds the monitor of the session.
 *
 * <p>A poll says nothing about the individual locks of a set. So the client repeats the set's request, which either returns all
 * locks with their current sequencers, or fails because an admin has broken one.
 */
final class LockSets {
    private final Session session;
    private final Set<Acquisition> granted = new HashSet<>();

    LockSets(Session session) {
        this.session = session;
    }

    /** Applies the grants of a batch, which lists the locks of a set in a row. {@code activeAt} is the index of the last known end. */
    void applyBatch(List<Json> grants, long activeAt) {
        int next = 0;
        while (next < grants.size()) {
            Acquisition acquisition = session.acquisitions.get(grants.get(next).number("number"));
            if (acquisition == null || !acquisition.isSet()) {
                session.update(grants.get(next++));
                continue;
            }
            acquisition.parts = List.copyOf(grants.subList(next, next + acquisition.names.size()));
            next += acquisition.names.size();
            // A poll that has overtaken this response may have announced a break.
            if (granted.add(acquisition) && acquisition.parts.get(0).number("index") < activeAt) {
                session.outbox.acquire(acquisition);
            }
            session.update(acquisition.parts.get(0));
        }
    }

    /** Repeats the requests whose last repeat has failed, or all of them if the poll says that a hold may have ended. */
    void repeatAfterPoll(boolean mayHaveEnded) {
        for (Acquisition acquisition : granted) {
            boolean isLost = acquisition.hold != null && !acquisition.hold.isLive();
            if (!isLost && (mayHaveEnded || acquisition.needsRepeat)) {
                acquisition.needsRepeat = false;
                session.outbox.acquire(acquisition);
            }
        }
    }

    /** Reports a set as lost. Its other locks stay held, because the application may still be working under them. */
    void losePartly(Acquisition acquisition, String reason) {
        if (acquisition.hold.isLive()) {
            acquisition.hold.isPartlyBroken = true;
            acquisition.hold.lose(reason);
        }
    }

    void remove(Acquisition acquisition) {
        granted.remove(acquisition);
    }
}
