package palisade;

/** Keeps a connection to a second node, so that a renewal needs no TLS handshake after a failover. */
final class Standby {
    /** Any principal may make this call, and a follower answers it without the leader. */
    static final String OPERATION = "me";
    /** The longest TTL that gets a standby. Longer leases leave enough time for a handshake. */
    private static final long TTL_MILLIS_MAX = 60_000;

    private final Nodes nodes;
    /** The latest request, or null. */
    private Attempt attempt;

    Standby(Nodes nodes) {
        this.nodes = nodes;
    }

    /** Opens or uses the connection if that is due. A session calls this after each renewal. */
    synchronized void keep(long ttlMillis) {
        Endpoint endpoint = ttlMillis > TTL_MILLIS_MAX || nodes.isClosed ? null : nodes.members.dueStandby();
        if (endpoint != null) {
            cancel();
            var next = new Attempt(nodes, endpoint, Request.of(OPERATION, "{}", ttlMillis, Request.Kind.IMMEDIATE));
            attempt = next;
            nodes.threads.execute(() -> nodes.members.setStandby(next.succeeds() ? endpoint : null));
        }
    }

    synchronized void cancel() {
        if (attempt != null) {
            attempt.cancel();
        }
    }
}
