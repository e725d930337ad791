package palisade;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;

/** The options of one request. Instances are immutable: each method returns a changed copy. */
public final class LockOptions {
    private static final LockOptions DEFAULTS = new LockOptions(Map.of(), List.of());

    /** The options as fields of the request. The cluster checks their ranges. */
    final Map<String, Object> fields;
    final List<String> sharedLocks;

    private LockOptions(Map<String, Object> fields, List<String> sharedLocks) {
        this.fields = Map.copyOf(fields);
        this.sharedLocks = sharedLocks;
    }

    /** Returns the options of an exclusive lock with the cluster's lock-delay and without metadata. */
    public static LockOptions defaults() {
        return DEFAULTS;
    }

    /** Makes the lock a semaphore with this number of slots. All its users must give the same number. */
    public LockOptions capacity(int capacity) {
        if (capacity < 1) {
            throw new IllegalArgumentException("the capacity must be at least 1, but is " + capacity);
        }
        return with("capacity", capacity);
    }

    /** Allows other shared holders at the same time. They all have the same token. */
    public LockOptions shared() {
        return with("mode", "shared");
    }

    /** Adds these locks in shared mode to a {@link Palisade#lockAll} call. They replace those of an earlier call of this method. */
    public LockOptions sharedLocks(String... names) {
        return new LockOptions(fields, List.of(names));
    }

    /** Publishes up to 4 KiB about the holder, such as its address. Others read it with {@link Palisade#holder}. */
    public LockOptions metadata(String metadata) {
        return with("metadata", metadata);
    }

    /** Sets how long nobody can acquire the lock after this holder disappeared. The cluster's default is 15 s. */
    public LockOptions lockDelay(Duration delay) {
        return with("lock_delay_ms", delay.toMillis());
    }

    /**
     * Limits the hold to this time, from 1 s to 30 days. The lock is then lost, even if your work hangs, and the next holder waits
     * for the lock-delay. By default, there is no limit.
     */
    public LockOptions holdMax(Duration limit) {
        long millis = TimeUnit.MILLISECONDS.convert(limit);
        // The cluster checks the range, but it would take 0 for no limit.
        if (millis <= 0) {
            throw PalisadeException.badArgument("holdMax must be between 1 s and 30 days, but is " + millis + " ms");
        }
        return with("hold_max_ms", millis);
    }

    long holdMaxMillis() {
        return (Long) fields.getOrDefault("hold_max_ms", 0L);
    }

    private LockOptions with(String field, Object value) {
        var changed = new HashMap<>(fields);
        changed.put(field, value);
        return new LockOptions(changed, sharedLocks);
    }
}
