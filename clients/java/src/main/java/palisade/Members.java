package palisade;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/** The nodes of a client: the endpoints of its context, and the addresses that the cluster has named. */
final class Members {
    /** Limits the addresses that the client takes from the cluster. */
    private static final int LEARNED_MAX = 16;
    /** How often the client tries to return to a leader that didn't respond. */
    private static final long FOLLOW_MILLIS = 60_000;

    final List<Endpoint> configured;
    private List<Endpoint> learned = List.of();
    /** The last {@code addresses} of a response, or null. */
    private Json known;
    private Endpoint preferred;
    private Moment followed = Moment.now();

    Members(List<Endpoint> configured) {
        this.configured = configured;
    }

    /** Returns all endpoints, starting with the one that a call tries first. */
    synchronized List<Endpoint> inOrder() {
        var ordered = new ArrayList<>(configured);
        ordered.addAll(learned);
        Collections.rotate(ordered, -Math.max(0, ordered.indexOf(preferred)));
        return ordered;
    }

    synchronized void prefer(Endpoint endpoint) {
        preferred = endpoint;
    }

    boolean isLearned(Endpoint endpoint) {
        return !configured.contains(endpoint);
    }

    /** Returns the header with which another cluster refuses a request. From here, a learned address may lead to one. */
    synchronized String headerFor(Endpoint endpoint) {
        return isLearned(endpoint) ? "Palisade-Token-Base: " + known.number("token_base") + "\r\n" : "";
    }

    /** Prefers the leader only if that is a configured endpoint, because the other addresses may be unreachable from here. */
    synchronized void learn(Json named) {
        if (!named.equals(known)) {
            learned = named.list("members", String.class).stream()
                    .flatMap(member -> Endpoint.tryParse(member).stream())
                    .filter(this::isLearned)
                    .limit(LEARNED_MAX)
                    .toList();
        }
        if (known == null || !named.text("leader").equals(known.text("leader")) || followed.ageMillis() > FOLLOW_MILLIS) {
            Endpoint.tryParse(named.text("leader")).filter(configured::contains).ifPresent(this::prefer);
            followed = Moment.now();
        }
        known = named;
    }
}
