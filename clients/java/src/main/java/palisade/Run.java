package palisade;

/** One attempt of a {@link Job}. */
public final class Run {
    private final Lock lock;
    private final String key;

    Run(Lock lock, String key) {
        this.lock = lock;
        this.key = key;
    }

    /** Returns the lock of the job. Don't close it, because the client needs it to record the run. */
    public Lock lock() {
        return lock;
    }

    /** Returns the fencing token, as {@link Lock#token} does. */
    public long token() {
        return lock.token();
    }

    /** Throws if the lock is lost, as {@link Lock#check} does. */
    public void check() {
        lock.check();
    }

    /** Returns {@code NAME:KEY}, which is the same in each attempt. Send it to services that can't check a token. */
    public String idempotencyKey() {
        return lock.name() + ":" + key;
    }
}
