package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.Optional;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeoutException;
import java.util.function.Function;
import palisade.Acquisition.Decision;

/** Waits for a lock in the thread of its caller. With a timeout of 0, it doesn't join the queue. */
record Wait(String name, String json, long timeoutMillis, Moment started) {
    /**
     * How long after the caller's timeout the client still waits for the first response. A new JVM can need seconds for its
     * first TLS handshake, and a short timeout would otherwise fail even for a free lock.
     */
    private static final long GRACE_MILLIS = 5_000;
    /** How long a failed wait waits for the request that takes it out of the queue. That then continues in the background. */
    private static final long CLEANUP_MILLIS_MAX = 500;

    /** Returns nothing if the lock wasn't free in time. {@code send} adds an acquisition to a session, and returns that. */
    Optional<Lock> run(Function<Acquisition, Session> send) throws InterruptedException {
        for (boolean isRepeated = false; ; isRepeated = true) {
            var acquisition = new Acquisition(name, json, timeoutMillis > 0);
            acquisition.isPatient = isRepeated;
            Decision decision = decide(send.apply(acquisition), acquisition);
            if (decision == Decision.GRANTED) {
                return Optional.of(acquisition.lock);
            }
            if (decision == Decision.ENDED) {
                continue;
            }
            Background.await(acquisition.released, CLEANUP_MILLIS_MAX);
            if (decision == Decision.BUSY) {
                return Optional.empty();
            }
            // A new exception has the stack trace of the caller.
            throw new PalisadeException(acquisition.error.name(), acquisition.error.detail(), acquisition.error.advice());
        }
    }

    private Decision decide(Session session, Acquisition acquisition) throws InterruptedException {
        try {
            if (acquisition.waits && !isDecidedBy(acquisition, timeoutMillis)) {
                // Callers take an empty result to mean that another client does the work, so the cluster must have said that.
                session.timeOut(acquisition);
            }
            if (!isDecidedBy(acquisition, acquisition.waits ? timeoutMillis + GRACE_MILLIS : Palisade.CALL_MILLIS_MAX)) {
                session.giveUp(acquisition);
            }
            return acquisition.decided.join();
        } catch (InterruptedException interrupted) {
            synchronized (session) {
                // The caller never gets a lock that was granted at this moment.
                if (acquisition.lock != null && session.isActive(acquisition)) {
                    session.release(acquisition);
                }
                session.fail(acquisition, Session.canceled());
            }
            Background.await(acquisition.released, CLEANUP_MILLIS_MAX);
            throw interrupted;
        }
    }

    /** {@code millis} counts from the start of the wait. */
    private boolean isDecidedBy(Acquisition acquisition, long millis) throws InterruptedException {
        try {
            acquisition.decided.get(millis - started.ageMillis(), MILLISECONDS);
            return true;
        } catch (ExecutionException | TimeoutException undecided) {
            return false;
        }
    }
}
