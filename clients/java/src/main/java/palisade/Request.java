package palisade;

import java.util.HashMap;
import java.util.Map;

/**
 * A request that takes effect only once, however often it is sent.
 *
 * @param patienceMillis how long to wait for one node before asking the next one as well
 */
record Request(String operation, Map<String, Object> fields, long patienceMillis) {
    /** The cluster accepts a {@code wait_ms} of at most a day. */
    private static final long WAIT_MILLIS_MAX = 86_400_000;

    /** Returns a request that a healthy node answers immediately. */
    static Request immediate(String operation, Map<String, Object> fields, long ttlMillis) {
        return new Request(operation, fields, Math.min(2_000, Math.max(250, ttlMillis / 10)));
    }

    /** Returns a request for a lock. While the lock is busy, a node responds after a third of the TTL. */
    static Request lock(Map<String, Object> fields, long ttlMillis, long waitMillis) {
        if (waitMillis <= 0) {
            return immediate("lock", fields, ttlMillis);
        }
        var waiting = new HashMap<>(fields);
        waiting.put("poll", true);
        waiting.putAll(waitMillis > WAIT_MILLIS_MAX ? Map.of("wait", true) : Map.of("wait_ms", waitMillis));
        // A short wait must leave time for another node if the first one is frozen.
        return new Request("lock", waiting, Math.min(ttlMillis / 3, waitMillis / 2) + 1_000);
    }

    boolean isRenewal() {
        return operation.equals("renew");
    }

    boolean mayQueue() {
        return fields.containsKey("poll");
    }
}
