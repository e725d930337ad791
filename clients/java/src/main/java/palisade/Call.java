package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Sends a request to one node after another, until one gives a final response.
 *
 * <p>A response is final unless a retry could help, as it can after status 401, 429 or 5xx. If a node fails, or is silent for
 * {@link Request#hedgeDelayMillis}, the next node gets a copy of the request. Each copy is an {@link Attempt}.
 *
 * <p>Earlier copies stay open, and the first final response wins. If the call waited for only one node, a frozen node would block
 * a renewal until the lock is lost. If it canceled slow copies, no renewal would finish on a slow machine.
 *
 * <p>Each node has at most one open copy, or two if the first seems stuck. A load balancer can have more.
 */
final class Call {
    static final String ADVICE = "Check the endpoints, and whether most nodes are running. `palisade dev` starts a test cluster.";
    /**
     * The minimum time from the first failure until a call gives up early. It doesn't give up immediately, because a follower
     * may not know a new access token yet.
     */
    private static final long GIVE_UP_MILLIS_MIN = 3_000;
    /** A node refuses a client immediately. So it has accepted a poll that was open for this long. */
    private static final long ACCEPTED_MILLIS = 2_000;
    /** How often a call checks whether it should stop. */
    private static final long TICK_MILLIS = 50;
    /** The longest pause between a failure and the next attempt. The pause grows by {@code TICK_MILLIS} with each failure. */
    private static final long PAUSE_MILLIS_MAX = 250;
    /** How long a call keeps its connection to a node without a leader. */
    private static final long ELECTION_MILLIS = 10_000;
    /** Replaces that time if a new connection to the same endpoint may reach another node. */
    private static final long BALANCER_MILLIS = 1_000;
    private static final int COPIES_MAX = 2;
    /** A load balancer may pass several copies in a row to a node that hangs. */
    private static final int BALANCER_COPIES_MAX = 5;

    /** Says whether a call gives up before its caller stops it, once every node has failed. */
    enum Persistence {
        /** The call ends if no node can be reached, or if TLS or the authentication fails. */
        WHILE_REACHABLE,
        /** The call ends if TLS or the authentication fails, but continues while the nodes are only unreachable. */
        WHILE_ACCEPTED
    }

    /** The result of one attempt. Either the response or the error is null. */
    private record Result(Attempt attempt, Response response, RuntimeException error) {}

    private final Nodes nodes;
    private final Request request;
    private final Moment started = Moment.now();
    /** The node that is asked next comes first. */
    private final Deque<Endpoint> endpoints;
    private final Endpoint first;
    private final Consumer<PalisadeException> onFailure;
    private final List<Attempt> open = new ArrayList<>();
    /** Has at most one entry for each open attempt. */
    private final BlockingQueue<Result> outcomes = new LinkedBlockingQueue<>();
    /** The latest failure of each node. */
    private final Map<Endpoint, PalisadeException> failures = new LinkedHashMap<>();
    private Persistence persistence;
    private Moment firstFailure;
    /** When the next attempt is due, counted from {@code started}. */
    private long nextAttemptMillis;
    private long pauseMillis;
    /** Names a caller that an outage would keep waiting, if there is one. */
    private Supplier<Optional<String>> waiter = Optional::empty;
    private boolean hasWarned;

    Call(Nodes nodes, Request request, Persistence persistence, Consumer<PalisadeException> onFailure) {
        this.nodes = nodes;
        this.onFailure = onFailure;
        this.request = request;
        this.persistence = persistence;
        endpoints = new ArrayDeque<>(nodes.members.inOrder());
        first = endpoints.getFirst();
    }

    /** Makes this call log the warning of {@link Outage} while {@code findWaiter} names a caller. */
    Call warningFor(Supplier<Optional<String>> findWaiter) {
        waiter = findWaiter;
        return this;
    }

    /** Returns the first final response. Returns an empty result if {@code shouldStop} becomes true or the client closes. */
    Optional<Response> sendUntil(BooleanSupplier shouldStop) throws InterruptedException {
        try {
            while (!nodes.isClosed && !shouldStop.getAsBoolean()) {
                if (started.ageMillis() >= nextAttemptMillis) {
                    noteLateDns();
                    askNextNode();
                }
                Result outcome = outcomes.poll(Math.min(TICK_MILLIS, nextAttemptMillis - started.ageMillis()), MILLISECONDS);
                if (outcome == null) {
                    warnIfSilent();
                    continue;
                }
                open.remove(outcome.attempt());
                if (outcome.error() == null) {
                    learnFrom(outcome);
                    if (request.isRenewal() && !open.isEmpty()) {
                        finishInBackground(shouldStop);
                    }
                    return Optional.of(outcome.response());
                }
                if (!(outcome.error() instanceof PalisadeException failure)) {
                    throw outcome.error();
                }
                handleFailure(outcome.attempt(), failure);
            }
            return Optional.empty();
        } finally {
            open.forEach(Attempt::cancel);
        }
    }

    /** Gives the other attempts a moment to end, because canceling them closes their connections. */
    private void finishInBackground(BooleanSupplier shouldStop) {
        List<Attempt> others = List.copyOf(open);
        long untilMillis = started.ageMillis() + 2 * request.hedgeDelayMillis();
        nodes.threads.execute(() -> {
            while (outcomes.size() < others.size() && started.ageMillis() < untilMillis && !nodes.isClosed && !shouldStop.getAsBoolean()) {
                LockSupport.parkNanos(MILLISECONDS.toNanos(TICK_MILLIS));
            }
            others.forEach(Attempt::cancel);
        });
        open.clear();
    }

    /** Explains a call that has no failed attempt yet, because its DNS lookups are still running. */
    private void noteLateDns() {
        if (!open.isEmpty() && failures.isEmpty() && !nodes.addressesOf(first).trouble().isEmpty()) {
            onFailure.accept(failure());
        }
    }

    /** Covers an outage in which attempts hang instead of failing. Once all have failed, the call may give up instead of waiting. */
    private void warnIfSilent() {
        // If only the first node hangs, a poll takes until the second one has waited too.
        long expectedMillis = request.isPoll() ? 2 * request.hedgeDelayMillis() : 0;
        long silenceMillis = Math.min(started.ageMillis(), nodes.outage.silenceMillis());
        if (silenceMillis >= expectedMillis + Outage.WARNING_MILLIS && !haveAllFailed()) {
            warn();
        }
    }

    private void warn() {
        if (!hasWarned) {
            Optional<String> found = waiter.get();
            hasWarned = found.isPresent();
            found.ifPresent(name -> nodes.outage.report(name, failure()));
        }
    }

    private void learnFrom(Result outcome) {
        nodes.outage.end();
        if (!outcome.attempt().endpoint.equals(first)) {
            nodes.members.prefer(outcome.attempt().endpoint);
        }
        if (outcome.response().body().has("addresses")) {
            nodes.members.learn(outcome.response().body().object("addresses"));
        }
        nodes.members.reachable().forEach(endpoint -> nodes.addressesOf(endpoint).prefetch());
    }

    /** Returns the most helpful reason why there is no final response. */
    PalisadeException failure() {
        for (String name : List.of(PalisadeException.UNAUTHENTICATED, PalisadeException.TLS_FAILED)) {
            for (PalisadeException failure : failures.values()) {
                if (failure.name().equals(name)) {
                    // A new exception has the stack trace of the caller.
                    return new PalisadeException(name, failure.detail(), failure.advice());
                }
            }
        }
        List<String> reasons = nodes.members.inOrder().stream()
                .map(node -> failures.containsKey(node) ? failures.get(node).detail() : nodes.describe(node, "no response"))
                .distinct()
                .toList();
        return new PalisadeException(PalisadeException.UNAVAILABLE,
                "could not reach the cluster (" + String.join("; ", reasons) + ")",
                ADVICE);
    }

    /** Starts an attempt at the next node that has no open one, or whose open ones all seem stuck. */
    private void askNextNode() {
        for (int skipped = 0; skipped < endpoints.size(); skipped++) {
            Endpoint endpoint = endpoints.removeFirst();
            endpoints.addLast(endpoint);
            List<Attempt> copies = open.stream().filter(attempt -> attempt.endpoint.equals(endpoint)).toList();
            if (!copies.isEmpty() && copies.size() < copiesMax(endpoint) && copies.stream().allMatch(this::needsNewConnection)) {
                if (!canOvertakeHandshake(endpoint, copies)) {
                    nodes.avoid(endpoint, request);
                }
            } else if (!copies.isEmpty()) {
                continue;
            }
            var attempt = new Attempt(nodes, endpoint, request);
            open.add(attempt);
            nodes.threads.execute(() -> outcomes.add(run(attempt)));
            // Behind a load balancer, all learned addresses may be silent. They must not use up the lease.
            boolean isDoubtful = nodes.members.isLearned(endpoint) && !endpoint.equals(first);
            long delay = request.hedgeDelayMillis();
            nextAttemptMillis = started.ageMillis() + (isDoubtful ? Math.min(delay, Request.HEDGE_DELAY_MILLIS_MAX) / 4 : delay);
            return;
        }
        nextAttemptMillis = started.ageMillis() + TICK_MILLIS;
    }

    /** Returns whether another call has freed a connection while this one is still connecting. That connection works. */
    private boolean canOvertakeHandshake(Endpoint endpoint, List<Attempt> copies) {
        return copies.stream().noneMatch(Attempt::mayHaveArrived) && nodes.hasIdle(endpoint, request);
    }

    private int copiesMax(Endpoint endpoint) {
        boolean isBalancer = nodes.members.configured.equals(List.of(endpoint)) && !nodes.members.isNode(endpoint);
        return isBalancer ? BALANCER_COPIES_MAX : COPIES_MAX;
    }

    /** Returns whether the attempt may be stuck, because the network has silently dropped its connection. */
    private boolean needsNewConnection(Attempt attempt) {
        return attempt.started.ageMillis() >= request.hedgeDelayMillis();
    }

    private static Result run(Attempt attempt) {
        try {
            Response response = attempt.send();
            return switch (response.kind()) {
                case TRANSIENT, UNAUTHENTICATED -> new Result(attempt, null, response.error());
                case DONE, BUSY, ENDED, FAILED -> new Result(attempt, response, null);
            };
        } catch (RuntimeException error) {
            return new Result(attempt, null, error);
        }
    }

    private void handleFailure(Attempt attempt, PalisadeException failure) {
        failures.put(attempt.endpoint, failure);
        onFailure.accept(failure());
        if (!keepsConnection(attempt, failure)) {
            nodes.avoid(attempt.endpoint, request);
        }
        nextAttemptMillis = Math.min(nextAttemptMillis, started.ageMillis() + pauseMillis);
        pauseMillis = Math.min(pauseMillis + TICK_MILLIS, PAUSE_MILLIS_MAX);
        if (request.mayQueue() && attempt.mayHaveArrived()) {
            // The request may be in the lock's queue, although no node has confirmed it. So wait through an outage, as a
            // confirmed waiter does.
            persistence = Persistence.WHILE_ACCEPTED;
        }
        boolean wasAccepted = request.isPoll() && attempt.mayHaveArrived() && attempt.started.ageMillis() >= ACCEPTED_MILLIS;
        if (firstFailure == null || wasAccepted) {
            firstFailure = Moment.now();
        }
        if (!haveAllFailed() || firstFailure.ageMillis() < GIVE_UP_MILLIS_MIN) {
            return;
        }
        if (shouldGiveUp(failure)) {
            throw failure();
        }
        warn();
    }

    private boolean haveAllFailed() {
        // A learned address that doesn't respond says nothing about the cluster.
        return failures.keySet().containsAll(nodes.members.configured) && open.stream().noneMatch(Attempt::mayHaveArrived);
    }

    /** Returns whether a failure came from a node that works, or only waits for an election. New handshakes would add to its load. */
    private boolean keepsConnection(Attempt attempt, PalisadeException failure) {
        long patience = nodes.members.isNode(attempt.endpoint) ? ELECTION_MILLIS : Math.min(BALANCER_MILLIS, request.hedgeDelayMillis());
        return List.of("OVERLOADED", "RATE_LIMITED").contains(failure.name()) || attempt.isClusterError() && started.ageMillis() < patience;
    }

    private boolean shouldGiveUp(PalisadeException latest) {
        // The denial of another node may be for an access token that has been replaced since.
        boolean isDenied = !latest.name().equals(PalisadeException.UNAVAILABLE);
        long unauthenticated = countFailures(PalisadeException.UNAUTHENTICATED);
        long untrusted = countFailures(PalisadeException.TLS_FAILED);
        boolean hasNoAccess = unauthenticated + untrusted + countFailures(PalisadeException.UNAVAILABLE) == failures.size();
        return switch (persistence) {
            case WHILE_REACHABLE -> hasNoAccess;
            case WHILE_ACCEPTED -> hasNoAccess && isDenied && (unauthenticated > 0 || untrusted == nodes.members.configured.size());
        };
    }

    private long countFailures(String name) {
        return failures.values().stream().filter(failure -> failure.name().equals(name)).count();
    }
}
