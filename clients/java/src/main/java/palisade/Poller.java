package palisade;

import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/** Renews the lease of a session, notices its end, and waits for later grants. Both use the call {@code poll}. */
final class Poller {
    /** The time between two checks of the lease. A later check shows that the JVM was paused. */
    private static final long TICK_MILLIS = 100;

    private final Session session;
    /** Is null until the session is open. */
    private Lease lease;
    private boolean isPolling;
    private boolean isRenewing;
    /** The log entry up to which the session has all news. */
    private long after;
    /** The numbers that waited or held at the entry {@code activeAt}. */
    private Set<Long> active = Set.of();
    private long activeAt;
    /** When the lease was last checked. */
    private Moment checked = Moment.now();
    /** The longest pause of the JVM that no renewal has reported. Only a long one has a text. */
    private long pauseMillis;
    private String pauseText;
    /** Is null unless a pause has cost the session its locks. */
    volatile PauseReport pauseReport;

    Poller(Session session) {
        this.session = session;
    }

    /** Checks the lease until the session is over. That runs the listeners of lost locks, even if a renewal is stuck. */
    void watch() {
        runOrAbandon(() -> {
            while (awaitTick()) {
                session.exitHook.update();
            }
        });
    }

    /** Returns false if the session is over. */
    private boolean awaitTick() throws InterruptedException {
        synchronized (session) {
            if (!session.isOver) {
                session.wait(TICK_MILLIS);
            }
            check();
            session.checkHolds();
            if (isOpen() && !isRenewing && !session.isOver && lease.millisUntilRenewal(checked) <= 0) {
                isRenewing = true;
                session.nodes.threads.execute(() -> runOrAbandon(this::renew));
            }
            session.outbox.flush();
            return !session.isOver;
        }
    }

    // The callers of the following methods hold the monitor of the session.

    boolean isOpen() {
        return lease != null;
    }

    /** Returns whether the renewals show that a release, which has failed since this moment, won't succeed. */
    boolean showsStuck(Moment firstFailure) {
        return isOpen() && Outcome.isStuck(firstFailure, lease.sent(), session.ttlMillis);
    }

    boolean hasTimeForNewLocks() {
        return isOpen() && check() > lease.safeMillis() / 4;
    }

    /**
     * Returns the rest of the local lease. If that has run out, all locks are lost. A session that only waits continues, because
     * the cluster keeps it through an outage.
     */
    long check() {
        Moment now = Moment.now();
        if (checked.millisUntil(now) - TICK_MILLIS > pauseMillis) {
            pauseMillis = checked.millisUntil(now) - TICK_MILLIS;
            pauseText = checked.describePause(now, session.ttlMillis);
        }
        checked = now;
        long remaining = isOpen() ? lease.remainingMillis(now) : 0;
        if (remaining == 0 && session.holds > 0) {
            PalisadeException failure = session.failure;
            String why = "no node accepted the renewal" + (failure == null ? "" : ": " + failure.detail());
            if (pauseText != null && pauseReport == null) {
                pauseReport = new PauseReport(session, pauseMillis);
            }
            session.abandon("its lease was not renewed in time, because " + (pauseText == null ? why : pauseText));
        }
        return remaining;
    }

    /** Returns whether the acquisition has ended without a request of this client. Before its holdMax, only a break does that. */
    boolean loseIfGone(Acquisition acquisition) {
        boolean isGone = acquisition.index != 0 && acquisition.index <= activeAt && !active.contains(acquisition.number);
        if (isGone && session.checkHoldMax(acquisition) > 0) {
            session.lose(acquisition, "an admin has broken the lock (LOCK_BROKEN)");
        }
        return isGone;
    }

    /** Keeps one poll open while the session has waiters. */
    void awaitGrants() {
        if (!isPolling) {
            isPolling = true;
            session.nodes.threads.execute(() -> runOrAbandon(this::pollForWaiters));
        }
    }

    /** Applies what a response to {@code batch} or {@code poll} says about the session. */
    void apply(Response response) {
        // A response that arrives after the end of the local lease must not bring the locks back.
        check();
        Json body = response.body();
        boolean hasNewActive = body.has("active") && body.number("index") > activeAt;
        if (hasNewActive) {
            active = new HashSet<>(body.object("active").list("numbers", Long.class));
            activeAt = body.number("index");
            List.copyOf(session.acquisitions.values()).forEach(this::loseIfGone);
        }
        for (long number : body.list("after_release", Long.class)) {
            Acquisition acquisition = session.acquisitions.get(number);
            if (acquisition != null) {
                acquisition.isAfterRelease = true;
            }
        }
        // Only a poll has an index of its own.
        if (body.has("index")) {
            session.sets.repeatAfterPoll(hasNewActive);
            body.list("granted", Json.class).forEach(this::applyPolledGrant);
        } else {
            session.sets.applyBatch(body.list("granted", Json.class), activeAt);
        }
        body.list("queued", Json.class).forEach(session::update);
        for (long number : body.list("also_granted", Long.class)) {
            Acquisition acquisition = session.acquisitions.get(number);
            if (acquisition != null && (acquisition.grant == null || acquisition.isSet())) {
                session.outbox.acquire(acquisition);
            }
        }
        after = body.has("index") ? Math.max(after, body.number("index")) : after;
        if (body.number("safe_ms") > 0) {
            lease = isOpen() ? lease.extend(response.lease(), Moment.now()) : response.lease();
            session.failure = null;
        }
        session.deliver();
    }

    /** A poll reports only one lock of a set, so repeating the request fetches them all. */
    private void applyPolledGrant(Json grant) {
        Acquisition acquisition = session.acquisitions.get(grant.number("number"));
        if (acquisition != null && acquisition.isSet()) {
            session.outbox.acquire(acquisition);
        } else {
            session.update(grant);
        }
    }

    private void renew() throws InterruptedException {
        Map<String, Long> report;
        synchronized (session) {
            report = Map.of("remaining_ms", check(), "pause_ms", pauseMillis);
        }
        boolean isRenewed = poll(report, Request.Kind.IMMEDIATE);
        synchronized (session) {
            if (isRenewed && pauseMillis == report.get("pause_ms")) {
                pauseMillis = 0;
                pauseText = null;
            }
            isRenewing = false;
        }
        if (isRenewed) {
            session.nodes.standby.keep(session.ttlMillis);
        }
    }

    private void pollForWaiters() throws InterruptedException {
        while (true) {
            synchronized (session) {
                if (session.waiters.isEmpty()) {
                    isPolling = false;
                    return;
                }
            }
            poll(Map.of("wait_ms", Request.pollWaitMillis(session.ttlMillis)), Request.Kind.POLL);
        }
    }

    /** Makes one call, applies its result, and returns whether it has succeeded. */
    private boolean poll(Map<String, Long> more, Request.Kind kind) throws InterruptedException {
        var fields = new HashMap<String, Object>(more);
        synchronized (session) {
            fields.putAll(Map.of("key", session.key, "after", after));
        }
        var request = Request.of("poll", Json.write(fields), session.ttlMillis, kind);
        try {
            Optional<Response> result = new Call(session.nodes, request, Call.Persistence.WHILE_ACCEPTED, error -> session.failure = error)
                    .warningFor(session::findWaiter)
                    .sendUntil(() -> session.isOver);
            return result.isPresent() && handle(result.get());
        } catch (PalisadeException error) {
            // The nodes refuse this client. Its holders keep their locks for the rest of the lease.
            synchronized (session) {
                session.acquisitions.values().stream().filter(each -> each.index != 0).toList().forEach(each -> session.fail(each, error));
            }
            return false;
        }
    }

    private boolean handle(Response response) {
        synchronized (session) {
            check();
            switch (response.kind()) {
                case DONE -> apply(response);
                case ENDED -> session.abandon(response.describeError());
                case BUSY, TRANSIENT, UNAUTHENTICATED, FAILED -> throw response.error();
            }
            return !session.isOver;
        }
    }

    private interface Work {
        void run() throws InterruptedException;
    }

    /** Even after an OutOfMemoryError, the listeners must learn that nobody renews the lease. */
    private void runOrAbandon(Work work) {
        try {
            work.run();
        } catch (InterruptedException | RuntimeException | Error error) {
            session.abandon("the renewals have stopped: " + error);
        }
    }
}
