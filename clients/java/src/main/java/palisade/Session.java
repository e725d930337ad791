package palisade;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import palisade.Acquisition.Decision;

/**
 * The session, in which a client holds and waits for all its locks. docs/internals/batches.md has its rules.
 *
 * <p>{@link Outbox} sends the session's requests, and {@link Poller} renews its lease and waits for later grants. The monitor of
 * the session guards all three. Applications can't reach it, so {@code synchronized (lock)} can't block renewals.
 */
final class Session {
    /** How long a busy client keeps an unused session. Other clients close it with their last release. */
    private static final long LINGER_MILLIS = 250;
    /** The longest TTL of a session that lingers. If the JVM is killed meanwhile, it stays for its TTL. */
    private static final long LINGER_TTL_MILLIS_MAX = 60_000;

    final String key = UUID.randomUUID().toString();
    final Nodes nodes;
    final long ttlMillis;
    final String clientName;
    /** Completes when the session is over and has nothing more to send. */
    final CompletableFuture<Void> finished = new CompletableFuture<>();
    final Outbox outbox = new Outbox(this);
    final Poller poller = new Poller(this);
    final ExitHook exitHook = new ExitHook(this);
    final LockSets sets = new LockSets(this);
    final Forgotten forgotten = new Forgotten();
    /** All that wait or hold, by number. */
    final Map<Long, Acquisition> acquisitions = new HashMap<>();
    /** The acquisitions that are in a queue. */
    final Set<Acquisition> waiters = new HashSet<>();
    /** The session takes no more acquisitions, and is no longer renewed. Releases may still be under way. */
    volatile boolean isOver;
    /** The last error of the nodes since the last renewal, or null. */
    volatile PalisadeException failure;
    int holds;
    /** The grants that wait for a renewal, because too little of the lease is left. */
    private final List<Acquisition> delayed = new ArrayList<>();
    /** The acquisitions without a response, the lowest number first. */
    private final Set<Acquisition> unanswered = new LinkedHashSet<>();
    /** The granted acquisitions that have a holdMax. */
    private final Set<Acquisition> limited = new HashSet<>();
    /** A lock has passed its holdMax. Closing the session could release it, and so skip its lock-delay. */
    boolean mustExpire;
    private boolean lingers;
    private long lastNumber;
    /** When the last acquisition ended. */
    private Moment used = Moment.now();

    /** {@code previous} can be null. */
    Session(Nodes nodes, long ttlMillis, String clientName, Session previous) {
        this.nodes = nodes;
        this.ttlMillis = ttlMillis;
        this.clientName = clientName;
        lingers = previous != null && previous.wasJustUsed() && ttlMillis <= LINGER_TTL_MILLIS_MAX;
    }

    static PalisadeException canceled() {
        return new PalisadeException("CANCELLED", "the client was closed", "");
    }

    /** Returns false if the session is over. */
    synchronized boolean add(Acquisition acquisition) {
        if (isOver) {
            return false;
        }
        if (++lastNumber == 1) {
            nodes.threads.execute(poller::watch);
            exitHook.register();
            finished.thenRun(exitHook::unregister);
        }
        acquisition.number = lastNumber;
        acquisitions.put(lastNumber, acquisition);
        unanswered.add(acquisition);
        outbox.acquire(acquisition);
        return true;
    }

    /** Ends a wait as soon as the cluster has said that the lock is busy. */
    synchronized void timeOut(Acquisition acquisition) {
        acquisition.hasTimedOut = true;
        if (waiters.contains(acquisition)) {
            end(acquisition, Decision.BUSY);
        }
    }

    /** Ends a wait to which no node has responded in time. */
    void giveUp(Acquisition acquisition) {
        PalisadeException last = failure;
        String detail = "no node answered the request for " + acquisition.name + " in time";
        fail(acquisition, last != null ? last : new PalisadeException(PalisadeException.UNAVAILABLE, detail, Call.ADVICE));
    }

    synchronized void fail(Acquisition acquisition, PalisadeException error) {
        if (!acquisition.decided.isDone()) {
            acquisition.error = error;
            end(acquisition, Decision.FAILED);
        }
    }

    /** Ends all waits, and closes the session if it has no locks. */
    synchronized void leaveQueues() {
        lingers = false;
        List.copyOf(acquisitions.values()).forEach(acquisition -> fail(acquisition, canceled()));
        outbox.flush();
    }

    /** Takes the waiting calls out of their queues for a while, and closes the session if it has no locks. */
    synchronized void postponeWaits() {
        lingers = false;
        acquisitions.values().stream().filter(each -> each.waits).toList().forEach(each -> end(each, Decision.POSTPONED));
        outbox.flush();
    }

    /** Ends an acquisition whose caller has left. The caller never gets a lock that was granted at this moment. */
    synchronized void withdraw(Acquisition acquisition) {
        if (acquisition.hold != null && isActive(acquisition)) {
            acquisition.hold.isClosed = true;
            release(acquisition);
        }
        fail(acquisition, canceled());
    }

    /** Returns the granted lock. From now on, only the application refers to it. No other thread uses the field after the grant. */
    Lock handOver(Acquisition acquisition) {
        Lock lock = acquisition.lock;
        acquisition.lock = null;
        return lock;
    }

    synchronized boolean hasWaiters() {
        return !waiters.isEmpty();
    }

    /** Describes a request whose caller is still waiting, if there is one. */
    synchronized Optional<String> findWaiter() {
        return acquisitions.values().stream().filter(each -> !each.decided.isDone()).findFirst().map(Acquisition::describe);
    }

    /** Ends the session in this client. Its lost locks aren't released, so that they expire with their lock-delay. */
    synchronized void abandon(String reason) {
        stop();
        List.copyOf(acquisitions.values()).forEach(acquisition -> lose(acquisition, reason));
        outbox.flush();
    }

    // The callers of the other methods hold the monitor.

    boolean isActive(Acquisition acquisition) {
        return acquisitions.containsKey(acquisition.number);
    }

    /** Stops the renewals, and wakes the thread of the poller so that it ends. */
    void stop() {
        isOver = true;
        notifyAll();
    }

    /** Returns the lowest number whose response the client still needs. */
    long firstIncomplete() {
        return unanswered.isEmpty() ? lastNumber + 1 : unanswered.iterator().next().number;
    }

    /** Returns a requested lock that this thread holds itself, but only once for each hold, so that a loop can't fill the log. */
    synchronized Optional<String> findOwnHoldFirst(Acquisition request) {
        if (holds == 0) {
            return Optional.empty();
        }
        for (Acquisition own : acquisitions.values()) {
            // The request itself may have been granted since its caller last looked.
            boolean isEarlierRequest = own != request && own.caller == request.caller;
            if (isEarlierRequest && !own.wasRequestedAgain && own.hold != null && own.hold.awaitsClose(this)) {
                for (String name : own.locks()) {
                    if (request.locks().contains(name)) {
                        own.wasRequestedAgain = true;
                        return Optional.of(name);
                    }
                }
            }
        }
        return Optional.empty();
    }

    /** Ends the holds that have passed their holdMax, and those that the application has forgotten. */
    void checkHolds() {
        List.copyOf(limited).forEach(this::checkHoldMax);
        forgotten.check(this);
    }

    /** Returns the time until the holdMax of an acquisition. If that has passed, the acquisition ends. */
    long checkHoldMax(Acquisition acquisition) {
        long millis = acquisition.holdLeftMillis();
        if (millis <= 0 && isActive(acquisition)) {
            mustExpire |= acquisition.hold != null;
            lose(acquisition, "it has reached its holdMax of " + acquisition.holdMaxMillis + " ms");
        }
        return millis;
    }

    /** Lets the caller have a limited hold, now that the cluster counts its time. */
    void confirmStart(Acquisition acquisition) {
        delayed.add(acquisition);
        deliver();
    }

    boolean shouldClose() {
        return acquisitions.isEmpty() && !isOver && !(lingers && wasJustUsed());
    }

    /** Ends an acquisition that has no lock yet, and tells its caller why. */
    void end(Acquisition acquisition, Decision decision) {
        if (!acquisition.decided.isDone()) {
            release(acquisition);
            acquisition.decided.complete(decision);
        }
    }

    /** Releases the lock of an acquisition, or cancels its request. */
    void release(Acquisition acquisition) {
        remove(acquisition);
        outbox.release(acquisition);
    }

    /** Ends an acquisition that the cluster no longer has, or won't keep. */
    void lose(Acquisition acquisition, String reason) {
        if (acquisition.hold == null) {
            end(acquisition, Decision.ENDED);
        } else {
            remove(acquisition);
            acquisition.hold.lose(reason);
        }
    }

    /** Applies what a response says about one acquisition. Responses can overtake each other. */
    void update(Json state) {
        Acquisition acquisition = acquisitions.get(state.number("number"));
        if (acquisition != null && acquisition.grant != null && state.has("token")) {
            // During a rotation of the cluster key, the nodes repeat each grant with a new sequencer.
            acquisition.grant = state;
        }
        if (acquisition == null || acquisition.grant != null) {
            return;
        }
        acquisition.index = state.number("index");
        acquisition.isPatient = true;
        unanswered.remove(acquisition);
        if (poller.loseIfGone(acquisition)) {
            return;
        }
        if (state.has("token")) {
            acquisition.grant = state;
            waiters.remove(acquisition);
            if (acquisition.holdMaxMillis == 0) {
                delayed.add(acquisition);
            } else {
                limited.add(acquisition);
                outbox.start(acquisition);
            }
        } else if (acquisition.hasTimedOut) {
            end(acquisition, Decision.BUSY);
        } else {
            waiters.add(acquisition);
            poller.awaitGrants();
        }
    }

    /**
     * Gives the granted locks to their callers. A grant can arrive late, for example after a pause of the JVM. If at most a
     * quarter of the lease is left, the next renewal might not finish in time, so the grant waits for it.
     */
    void deliver() {
        if (delayed.isEmpty() || !poller.hasTimeForNewLocks()) {
            return;
        }
        for (Acquisition acquisition : delayed) {
            if (isActive(acquisition) && checkHoldMax(acquisition) > 0) {
                acquisition.lock = new Lock(this, acquisition);
                acquisition.hold = acquisition.lock.hold;
                holds++;
                acquisition.decided.complete(Decision.GRANTED);
            }
        }
        delayed.clear();
    }

    private synchronized boolean wasJustUsed() {
        return used.ageMillis() < LINGER_MILLIS;
    }

    private void remove(Acquisition acquisition) {
        acquisitions.remove(acquisition.number);
        waiters.remove(acquisition);
        unanswered.remove(acquisition);
        limited.remove(acquisition);
        sets.remove(acquisition);
        holds -= acquisition.hold == null ? 0 : 1;
        used = Moment.now();
    }
}
