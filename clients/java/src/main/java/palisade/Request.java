package palisade;

import java.util.HashMap;
import java.util.Map;

/**
 * A request that takes effect only once, however often it is sent.
 *
 * @param operation the last part of the path, such as {@code renew} for {@code /v1/renew} (docs/use/http.md)
 * @param hedgeDelayMillis how long to wait for one node before asking the next one as well
 */
record Request(String operation, Map<String, Object> fields, long hedgeDelayMillis) {
    /** The cluster accepts a {@code wait_ms} of at most a day. */
    private static final long WAIT_MILLIS_MAX = 86_400_000;

    /** Returns a request that a healthy node answers immediately. */
    static Request immediate(String operation, Map<String, Object> fields, long ttlMillis) {
        return new Request(operation, fields, Math.min(2_000, Math.max(250, ttlMillis / 10)));
    }

    /**
     * Returns a request for a lock. If it waits, it sets {@code poll}: a node then keeps the request open for a third of the
     * TTL before it responds "still queued". The hedge delay is 1 s longer than that, except for short waits.
     */
    static Request lock(Map<String, Object> fields, long ttlMillis, long waitMillis) {
        if (waitMillis <= 0) {
            return immediate("lock", fields, ttlMillis);
        }
        var waiting = new HashMap<>(fields);
        waiting.put("poll", true);
        waiting.putAll(waitMillis > WAIT_MILLIS_MAX ? Map.of("wait", true) : Map.of("wait_ms", waitMillis));
        // For a short wait, ask the next node after half of the wait plus 1 s. If the first node is frozen and the wait is
        // longer than 2 s, the next node then gets the request before the wait ends.
        return new Request("lock", waiting, Math.min(ttlMillis / 3, waitMillis / 2) + 1_000);
    }

    boolean isRenewal() {
        return operation.equals("renew");
    }

    /** Returns whether this is a lock request that waits in the queue if the lock is busy. */
    boolean mayQueue() {
        return fields.containsKey("poll");
    }
}
