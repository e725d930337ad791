package palisade;

import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/** Serves all observers of a client with one long poll, which runs only while there are any. docs/internals/batches.md has the rules. */
final class Observers {
    static final String OPERATION = "observe_holders";
    /** The cluster's limit for one call. */
    private static final int LOCKS_MAX = 1_000;

    /**
     * One call. Its result applies only to its own observers, because a later one needs a state that is as recent as its start.
     *
     * @param unanswered the observers that have no result yet
     */
    private record Round(List<HolderObserver> observers, List<HolderObserver> unanswered, Request request) {}

    private final Nodes nodes;
    private final long ttlMillis;
    private final Set<HolderObserver> active = new LinkedHashSet<>();
    /** An observer has been added since the current round began. */
    private boolean hasNewcomer;
    private boolean isPolling;
    private boolean isClosed;
    /** The highest index of the responses since the poll started. */
    private long after;

    Observers(Nodes nodes, long ttlMillis) {
        this.nodes = nodes;
        this.ttlMillis = ttlMillis;
    }

    synchronized HolderObserver add(String name) {
        if (isClosed) {
            throw Session.canceled();
        }
        if (!hasRoomFor(name)) {
            String detail = "cannot observe " + name + ", because this client already observes " + LOCKS_MAX + " locks";
            throw new PalisadeException("LIMIT_REACHED", detail, "Close other observers, or use a second client.");
        }
        if (!isPolling) {
            nodes.threads.execute(this::pollWhileNeeded);
            isPolling = true;
        }
        var observer = new HolderObserver(this, name);
        active.add(observer);
        hasNewcomer = true;
        return observer;
    }

    private boolean hasRoomFor(String name) {
        return active.size() < LOCKS_MAX || active.stream().map(each -> each.name).filter(each -> !each.equals(name)).distinct().count() < LOCKS_MAX;
    }

    /** Does nothing if the observer has already ended. */
    synchronized void end(HolderObserver observer, PalisadeException reason) {
        if (active.remove(observer)) {
            observer.fail(reason);
        }
    }

    synchronized void close() {
        isClosed = true;
        endAll(List.copyOf(active), Session.canceled());
    }

    private void pollWhileNeeded() {
        try {
            for (Round round = beginRound(); round != null; round = beginRound()) {
                poll(round);
            }
        } catch (InterruptedException | RuntimeException | Error error) {
            // Even after an OutOfMemoryError, no observer may wait for a poll that has stopped.
            synchronized (this) {
                isPolling = false;
                endAll(List.copyOf(active), new PalisadeException(PalisadeException.UNAVAILABLE, "could not observe: " + error, ""));
            }
        }
    }

    /** Returns null if there is no observer, which ends the poll. */
    private synchronized Round beginRound() {
        if (active.isEmpty()) {
            isPolling = false;
            after = 0;
            return null;
        }
        hasNewcomer = false;
        List<HolderObserver> unanswered = active.stream().filter(observer -> observer.version == null).toList();
        var locks = new LinkedHashMap<String, Map<String, String>>();
        for (HolderObserver observer : active) {
            if (observer.version == null) {
                locks.put(observer.name, Map.of("lock", observer.name));
            } else {
                locks.putIfAbsent(observer.name, Map.of("lock", observer.name, "version", observer.version));
            }
        }
        String body = Json.write(Map.of("locks", List.copyOf(locks.values()), "after", after, "wait_ms", Request.pollWaitMillis(ttlMillis)));
        // A node answers at once if a lock has no version.
        var request = Request.of(OPERATION, body, ttlMillis, unanswered.isEmpty() ? Request.Kind.POLL : Request.Kind.IMMEDIATE);
        return new Round(List.copyOf(active), unanswered, request);
    }

    private void poll(Round round) throws InterruptedException {
        var call = new Call(nodes, round.request(), Call.Persistence.WHILE_ACCEPTED, failure -> {}).warningFor(this::findWaiter);
        try {
            call.sendUntil(() -> isOutdated(round)).ifPresent(response -> apply(round, response));
        } catch (PalisadeException error) {
            // A new observer is the likeliest cause, for example if it has made the request too large.
            endAll(round.unanswered().isEmpty() ? round.observers() : round.unanswered(), error);
        }
    }

    /** Only a call that waits at the node gives way to a newcomer. Otherwise a steady stream of them could starve all observers. */
    private synchronized boolean isOutdated(Round round) {
        return hasNewcomer && round.request().isPoll() || round.observers().stream().noneMatch(active::contains);
    }

    private synchronized Optional<String> findWaiter() {
        return active.stream().findFirst().map(observer -> "the observer of " + observer.name);
    }

    private synchronized void apply(Round round, Response response) {
        if (response.kind() != Response.Kind.DONE) {
            throw response.error();
        }
        Json body = response.body();
        if (body.number("index") < after) {
            return;
        }
        after = body.number("index");
        for (Json change : body.list("changed", Json.class)) {
            Optional<Holder> holder = change.has("holder") ? Optional.of(Holder.of(change.object("holder"))) : Optional.empty();
            observersOf(round, change).forEach(observer -> observer.update(change.text("version"), holder));
        }
        for (Json failed : body.list("failed", Json.class)) {
            endAll(observersOf(round, failed), new Response(response.sent(), (int) failed.number("status"), failed).error());
        }
    }

    private static List<HolderObserver> observersOf(Round round, Json entry) {
        String name = entry.text("lock");
        return round.observers().stream().filter(observer -> observer.name.equals(name)).toList();
    }

    private void endAll(List<HolderObserver> observers, PalisadeException reason) {
        observers.forEach(observer -> end(observer, reason));
    }
}
