package palisade;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import palisade.Acquisition.Decision;

/**
 * Waits for a lock in the thread of its caller. With a timeout of 0, it doesn't join the queue.
 *
 * @param names the locks of a set, or an empty list for a single lock
 * @param holdMaxMillis 0 if the hold has no limit
 */
record Wait(String name, List<String> names, String json, long timeoutMillis, long holdMaxMillis, Moment started) {
    /**
     * How long after the caller's timeout the client still waits for the first response. A new JVM is slow in its first TLS
     * handshake, and a short timeout would otherwise fail even for a free lock.
     */
    private static final long GRACE_MILLIS = 1_800;
    /** How long a failed wait waits for the request that takes it out of the queue. That then continues in the background. */
    private static final long CLEANUP_MILLIS_MAX = 500;
    /** The cleanup gets only this time after the grace period, so that no call outlasts its timeout by 2 s. */
    private static final long LATE_CLEANUP_MILLIS = 50;
    /** If the JVM still runs this long after {@link ExitHook}, another hook is probably waiting for this thread. */
    private static final long POSTPONE_MILLIS = 1_000;
    /** A thread may have passed its lock to another one, which closes it soon. So only a longer wait for it gets a warning. */
    private static final long OWN_LOCK_MILLIS = 1_000;

    Wait(String name, String json, long timeoutMillis, long holdMaxMillis, Moment started) {
        this(name, List.of(), json, timeoutMillis, holdMaxMillis, started);
    }

    static Wait forLock(String name, long timeoutMillis, LockOptions options) throws InterruptedException {
        throwIfInterrupted();
        if (!options.sharedLocks.isEmpty()) {
            throw PalisadeException.badArgument("`sharedLocks` applies only to `lockAll`; use `shared` for " + name);
        }
        var fields = new HashMap<>(options.fields);
        fields.putAll(Map.of("lock", Objects.requireNonNull(name, "name"), "wait", timeoutMillis > 0));
        return new Wait(name, Json.write(fields), timeoutMillis, options.holdMaxMillis(), Moment.now());
    }

    static Wait forSet(List<String> names, long timeoutMillis, LockOptions options) throws InterruptedException {
        throwIfInterrupted();
        Map<String, Object> fields = LockSetRequest.write(names, options);
        fields.put("wait", timeoutMillis > 0);
        return new Wait(names.toString(), names, Json.write(fields), timeoutMillis, options.holdMaxMillis(), Moment.now());
    }

    /** Returns the first lock, or nothing if it wasn't free in time. {@code send} adds an acquisition to a session, and returns that. */
    Optional<Lock> run(Function<Acquisition, Session> send) throws InterruptedException {
        for (boolean isRepeated = false; ; isRepeated = true) {
            var acquisition = new Acquisition(name, names, json, timeoutMillis > 0, holdMaxMillis);
            acquisition.isPatient = isRepeated;
            Session session = send.apply(acquisition);
            switch (decide(session, acquisition)) {
                case GRANTED -> {
                    return Optional.of(session.handOver(acquisition));
                }
                case BUSY -> {
                    if (timeoutMillis <= OWN_LOCK_MILLIS) {
                        warnOfOwnLock(session, acquisition);
                    }
                    awaitCleanup(acquisition);
                    return Optional.empty();
                }
                case FAILED -> {
                    awaitCleanup(acquisition);
                    // A new exception has the stack trace of the caller.
                    throw new PalisadeException(acquisition.error.name(), acquisition.error.detail(), acquisition.error.advice());
                }
                case POSTPONED -> {
                    awaitCleanup(acquisition);
                    Thread.sleep(Math.max(0, Math.min(POSTPONE_MILLIS, timeoutMillis - started.ageMillis())));
                }
                case ENDED -> { }
            }
        }
    }

    /** Returns the time until the call fails, unless the cluster responds. */
    long millisToDecide() {
        return (timeoutMillis > 0 ? timeoutMillis + GRACE_MILLIS : Palisade.CALL_MILLIS_MAX) - started.ageMillis();
    }

    /** Returns how long the call may still wait for a release or a cancel. */
    long millisToCleanUp() {
        return millisToDecide() + LATE_CLEANUP_MILLIS;
    }

    private static void throwIfInterrupted() throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
    }

    private Decision decide(Session session, Acquisition acquisition) throws InterruptedException {
        try {
            if (timeoutMillis > OWN_LOCK_MILLIS && !Background.isDoneWithin(acquisition.decided, OWN_LOCK_MILLIS - started.ageMillis())) {
                warnOfOwnLock(session, acquisition);
            }
            if (acquisition.waits && !Background.isDoneWithin(acquisition.decided, timeoutMillis - started.ageMillis())) {
                // Callers take an empty result to mean that another client does the work, so the cluster must have said that.
                session.timeOut(acquisition);
            }
            if (!Background.isDoneWithin(acquisition.decided, millisToDecide())) {
                session.giveUp(acquisition);
            }
            return acquisition.decided.join();
        } catch (InterruptedException | RuntimeException | Error thrown) {
            session.withdraw(acquisition);
            awaitCleanup(acquisition);
            throw thrown;
        }
    }

    /** Code that was written for a reentrant lock would otherwise hang, or skip its work, in silence. */
    private void warnOfOwnLock(Session session, Acquisition acquisition) {
        session.findOwnHoldFirst(acquisition).ifPresent(own -> Background.log(Level.WARNING,
                "the thread " + Thread.currentThread().getName() + " requests " + own
                + ", which it has acquired itself and not closed; locks aren't reentrant, so pass the Lock to the code that needs it"));
    }

    private void awaitCleanup(Acquisition acquisition) {
        Background.await(acquisition.released, Math.min(CLEANUP_MILLIS_MAX, millisToCleanUp()));
    }
}
