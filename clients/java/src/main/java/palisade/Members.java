package palisade;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

/** The nodes of a client: the endpoints of its context, and the addresses that the cluster has named. */
final class Members {
    /** Limits the addresses that the client takes from the cluster. */
    private static final int LEARNED_MAX = 16;
    /** How often the client tries to return to a leader that didn't respond. */
    private static final long FOLLOW_MILLIS = 60_000;
    /** Replaces that time after the client has left a slow node, which may have been the leader. */
    private static final long SETTLED_MILLIS = 600_000;
    /** After a failover, a client moves to the new leader at a random time between these two, which spreads the handshakes. */
    private static final long MOVE_MILLIS_MIN = 2_000;
    private static final long MOVE_MILLIS_MAX = 20_000;
    /** The shortest time between two uses of the standby connection. The longest is twice that. */
    private static final long STANDBY_MILLIS = 10_000;

    final List<Endpoint> configured;
    private List<Endpoint> learned = List.of();
    /** The last {@code addresses} of a response, or null. */
    private Json known;
    private Endpoint preferred;
    /** The endpoint that a call tries second, because a connection to it is open, or null. */
    private Endpoint standby;
    private List<Endpoint> advertised = List.of();
    /** The next two times count from this moment. */
    private final Moment created = Moment.now();
    private long followAtMillis;
    private long standbyAtMillis;
    /** Selects the next candidate for the standby. */
    private int turn = ThreadLocalRandom.current().nextInt();

    Members(List<Endpoint> configured) {
        this.configured = configured;
    }

    /** Returns all endpoints, starting with the one that a call tries first. */
    synchronized List<Endpoint> inOrder() {
        var ordered = new ArrayList<>(configured);
        ordered.addAll(learned);
        Collections.rotate(ordered, -Math.max(0, ordered.indexOf(preferred)));
        if (ordered.indexOf(standby) > 1) {
            Collections.swap(ordered, 1, ordered.indexOf(standby));
        }
        return ordered;
    }

    /** Leaves out the learned addresses, unless the context shows that the members' addresses work from here. */
    synchronized List<Endpoint> reachable() {
        return Collections.disjoint(configured, advertised) ? configured : inOrder();
    }

    /** Returns whether this is the address of one particular node, and so not that of a load balancer. */
    synchronized boolean isNode(Endpoint endpoint) {
        return advertised.size() > 1 && advertised.contains(endpoint);
    }

    /** Returns the endpoint that should get a standby request now, or null. */
    synchronized Endpoint dueStandby() {
        if (created.ageMillis() < standbyAtMillis) {
            return null;
        }
        standbyAtMillis = created.ageMillis() + ThreadLocalRandom.current().nextLong(STANDBY_MILLIS, 2 * STANDBY_MILLIS);
        var others = new ArrayList<>(reachable());
        others.remove(inOrder().get(0));
        if (others.contains(standby)) {
            return standby;
        }
        return others.isEmpty() ? null : others.get(Math.floorMod(turn++, others.size()));
    }

    synchronized void setStandby(Endpoint endpoint) {
        standby = endpoint;
    }

    synchronized void prefer(Endpoint endpoint) {
        preferred = endpoint;
    }

    /** Prefers a node that has proved faster than the current one. */
    synchronized void settleAt(Endpoint endpoint) {
        preferred = endpoint;
        followAtMillis = created.ageMillis() + SETTLED_MILLIS;
    }

    boolean isLearned(Endpoint endpoint) {
        return !configured.contains(endpoint);
    }

    /** Returns the token base with which another cluster refuses a request, or 0. From here, a learned address may lead to one. */
    synchronized long tokenBaseFor(Endpoint endpoint) {
        return isLearned(endpoint) ? known.number("token_base") : 0;
    }

    /** Prefers the leader only if that is a configured endpoint, because the other addresses may be unreachable from here. */
    synchronized void learn(Json named) {
        if (!named.equals(known)) {
            advertised = named.list("members", String.class).stream().flatMap(member -> Endpoint.tryParse(member).stream()).toList();
            learned = advertised.stream().filter(this::isLearned).limit(LEARNED_MAX).toList();
        }
        if (known != null && !named.text("leader").equals(known.text("leader"))) {
            followAtMillis = created.ageMillis() + ThreadLocalRandom.current().nextLong(MOVE_MILLIS_MIN, MOVE_MILLIS_MAX);
        }
        if (created.ageMillis() >= followAtMillis) {
            Endpoint.tryParse(named.text("leader")).filter(configured::contains).ifPresent(this::moveTo);
            followAtMillis = created.ageMillis() + FOLLOW_MILLIS;
        }
        known = named;
    }

    private void moveTo(Endpoint leader) {
        Endpoint current = inOrder().get(0);
        if (!current.equals(leader)) {
            standby = current;
        }
        preferred = leader;
    }
}
