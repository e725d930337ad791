package palisade;

/**
 * A request that takes effect only once, however often it is sent.
 *
 * @param operation the last part of the path, such as {@code batch} for {@code /v1/batch}
 * @param hedgeDelayMillis how long to wait for one node before asking the next one as well
 */
record Request(String operation, String body, long hedgeDelayMillis, Kind kind) {
    static final long HEDGE_DELAY_MILLIS_MAX = 2_000;

    enum Kind {
        IMMEDIATE,
        /** It is answered immediately, but can leave the client in the queue of a lock. */
        MAY_QUEUE,
        /** It waits at the node. */
        POLL
    }

    static Request of(String operation, String body, long ttlMillis, Kind kind) {
        long immediate = Math.min(HEDGE_DELAY_MILLIS_MAX, Math.max(250, ttlMillis / 10));
        return new Request(operation, body, kind == Kind.POLL ? pollWaitMillis(ttlMillis) + 1_000 : immediate, kind);
    }

    /** Returns how long a node may keep a poll open. A node that hangs delays a grant by this time. */
    static long pollWaitMillis(long ttlMillis) {
        return Math.min(ttlMillis / 3, 20_000);
    }

    boolean isPoll() {
        return kind == Kind.POLL;
    }

    boolean isRenewal() {
        return operation.equals("poll") && !isPoll();
    }

    boolean mayQueue() {
        return kind == Kind.MAY_QUEUE;
    }
}
