package palisade;

import java.lang.System.Logger.Level;
import java.util.concurrent.atomic.AtomicBoolean;

/** Logs one warning for each outage, however many callers wait. A client with wrong endpoints would otherwise wait in silence. */
final class Outage {
    /** How long a response must be overdue before the warning. */
    static final long WARNING_MILLIS = 3_000;

    private final AtomicBoolean isReported = new AtomicBoolean();
    private volatile Moment responded = Moment.now();

    /** Logs the warning unless this outage has one. {@code waiter} names what waits, such as "the job invoices". */
    void report(String waiter, PalisadeException failure) {
        if (isReported.compareAndSet(false, true)) {
            Background.log(Level.WARNING, waiter + " is waiting for the cluster: " + failure.detail());
        }
    }

    /** Records that the cluster has responded, so that the next outage gets its own warning. */
    void end() {
        responded = Moment.now();
        isReported.set(false);
    }

    /** Returns the time since the cluster last responded to any call. */
    long silenceMillis() {
        return responded.ageMillis();
    }
}
