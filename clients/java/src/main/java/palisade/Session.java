package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import palisade.Call.Persistence;

/**
 * The session of one lock, from the first request until the release. It makes the calls lock, renew and unlock (docs/use/http.md),
 * which identify the session by a random key. After the grant, {@link Lock} decides when to renew and to release.
 */
final class Session {
    /** How long the client tries to release a lock. Afterwards the lock expires by itself. */
    static final long UNLOCK_MILLIS_MAX = 10_000;
    /**
     * How long a failed acquire waits for the release that takes it out of the queue. The release then continues in the
     * background.
     */
    private static final long CLEANUP_MILLIS_MAX = 500;
    /**
     * How long after the caller's timeout the client still waits for the first response. A new JVM can need seconds for its
     * first TLS handshake, and a short timeout would otherwise fail even for a free lock.
     */
    private static final long GRACE_MILLIS = 5_000;

    final String name;
    private final Nodes nodes;
    private final long ttlMillis;
    private final Consumer<Session> onEnded;
    private final CountDownLatch ended = new CountDownLatch(1);
    private volatile String key = UUID.randomUUID().toString();
    private volatile boolean isCanceled;
    /** Is null before the grant, and again from the start of the release. */
    private volatile Lock held;
    private volatile String lossAtRelease;

    Session(Nodes nodes, String name, long ttlMillis, Consumer<Session> onEnded) {
        this.nodes = nodes;
        this.name = name;
        this.ttlMillis = ttlMillis;
        this.onEnded = onEnded;
    }

    static PalisadeException canceled() {
        return new PalisadeException("CANCELLED", "the client was closed, or the JVM is shutting down", "");
    }

    /** Waits for the lock, and returns nothing if it wasn't free in time. With a timeout of 0, it doesn't join the queue. */
    Optional<Lock> acquire(Map<String, Object> options, long timeoutMillis) throws InterruptedException {
        try {
            return awaitGrant(options, timeoutMillis).map(this::hold);
        } finally {
            if (held == null) {
                // The lock request may still be in the queue, or on its way to a node. If it were granted later, nobody would
                // release the lock.
                release();
                awaitEnd(CLEANUP_MILLIS_MAX);
            }
        }
    }

    /** Cancels the wait for the lock. If the lock was already granted, it stays held and is returned. */
    synchronized Optional<Lock> cancel() {
        isCanceled = true;
        return Optional.ofNullable(held);
    }

    Call createRenewal() {
        return new Call(nodes, Request.immediate("renew", Map.of("key", key), ttlMillis), Persistence.ALWAYS);
    }

    /** Starts the release. The next holder gets the lock without a lock-delay, so the application's work must have ended. */
    void release() {
        // If the lock was never granted, the caller already knows that it failed. A failed release then needs no warning.
        Level level = held == null ? Level.DEBUG : Level.WARNING;
        held = null;
        Background.THREADS.execute(() -> {
            try {
                unlock();
            } catch (PalisadeException | InterruptedException error) {
                // The program may exit right after `close`, so give the warning a moment to appear.
                Background.log(level, "could not release " + name + ", so it expires after its TTL: " + error.getMessage())
                        .completeOnTimeout(null, 200, MILLISECONDS)
                        .exceptionally(failure -> null)
                        .join();
            } finally {
                forget();
            }
        });
    }

    /** Ends the session in this client, without telling the cluster. */
    void forget() {
        onEnded.accept(this);
        ended.countDown();
    }

    /** Waits for the release. An interrupt stays set, but doesn't end the wait: it often comes right before the JVM exits. */
    void awaitEnd(long millis) {
        Moment started = Moment.now();
        boolean wasInterrupted = false;
        while (ended.getCount() > 0 && started.ageMillis() < millis) {
            try {
                ended.await(millis - started.ageMillis(), MILLISECONDS);
            } catch (InterruptedException interrupted) {
                wasInterrupted = true;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns the reason if the release has shown that the lock was lost since the last renewal. */
    Optional<String> lossAtRelease() {
        return Optional.ofNullable(lossAtRelease);
    }

    private Optional<Response> awaitGrant(Map<String, Object> options, long timeoutMillis) throws InterruptedException {
        Moment started = Moment.now();
        Request request = createLockRequest(options, timeoutMillis);
        long firstResponseMillis = timeoutMillis == 0 ? Palisade.CALL_MILLIS_MAX : timeoutMillis + GRACE_MILLIS;
        boolean hasResponded = false;
        boolean isQueued = false;
        while (true) {
            // Once a node has confirmed that the request is queued, the caller's timeout applies without the grace time.
            long limitMillis = isQueued ? timeoutMillis : firstResponseMillis;
            var call = new Call(nodes, request, hasResponded ? Persistence.WHILE_ACCEPTED : Persistence.WHILE_REACHABLE);
            Optional<Response> result = call.sendUntil(() -> isCanceled || started.ageMillis() >= limitMillis);
            if (isCanceled) {
                throw canceled();
            }
            if (result.isEmpty() && hasResponded) {
                return Optional.empty();
            }
            Response response = result.orElseThrow(call::failure);
            hasResponded = true;
            switch (response.kind()) {
                case DONE -> {
                    if (!response.lease().hasEnded()) {
                        return result;
                    }
                    // The grant arrived too late to rely on it. Repeating the request renews it, or shows that it has expired.
                }
                case QUEUED -> isQueued = true;
                case BUSY -> {
                    return Optional.empty();
                }
                case ENDED -> {
                    // The session expired before the work began, so it is safe to queue again.
                    key = UUID.randomUUID().toString();
                    request = createLockRequest(options, timeoutMillis - started.ageMillis());
                }
                case TRANSIENT, UNAUTHENTICATED, FAILED -> throw response.error();
            }
        }
    }

    private Request createLockRequest(Map<String, Object> options, long waitMillis) {
        var fields = new HashMap<>(options);
        fields.putAll(Map.of("key", key, "lock", name, "ttl_ms", ttlMillis));
        return Request.lock(fields, ttlMillis, waitMillis);
    }

    private synchronized Lock hold(Response grant) {
        if (isCanceled) {
            throw canceled();
        }
        var lock = new Lock(this, grant);
        Background.THREADS.execute(lock::keepAlive);
        held = lock;
        return lock;
    }

    private void unlock() throws InterruptedException {
        Moment started = Moment.now();
        var call = new Call(nodes, Request.immediate("unlock", Map.of("key", key), ttlMillis), Persistence.WHILE_REACHABLE);
        Response response = call.sendUntil(() -> started.ageMillis() >= UNLOCK_MILLIS_MAX).orElseThrow(call::failure);
        if (response.kind() == Response.Kind.FAILED) {
            throw response.error();
        }
        // These two errors don't mean that the lock was lost during the work. SESSION_CLOSED can come from another copy of this
        // unlock request. SESSION_EXPIRED can only happen after the local lease, and Lock.close has checked that the work ended
        // within that lease.
        boolean isHarmless = Set.of("SESSION_CLOSED", "SESSION_EXPIRED").contains(response.body().text("title"));
        if (response.kind() == Response.Kind.ENDED && !isHarmless) {
            lossAtRelease = response.describeError();
        }
    }
}
