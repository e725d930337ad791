package palisade;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/** Sends the acquire and release requests of a session. One batch is under way at a time, and the next one collects meanwhile. */
final class Outbox {
    /** These keep a batch within the limits of a node. A character has up to three bytes. */
    private static final int REQUESTS_MAX = 1_024;
    private static final int ACQUIRES_MAX = 256;
    private static final int RELEASES_MAX = 512;
    private static final int BATCH_CHARACTERS_MAX = 48 << 10;
    /** The time between a failure and the next batch. */
    private static final long RETRY_MILLIS = 50;

    private final Session session;
    private final Deque<Acquisition> acquires = new ArrayDeque<>();
    private final Deque<Acquisition> starts = new ArrayDeque<>();
    private final Deque<Acquisition> releases = new ArrayDeque<>();
    /** Is done unless a thread sends. */
    private CompletableFuture<Void> sending = CompletableFuture.completedFuture(null);
    /** The size of the next batch. It shrinks while batches are too large or invalid. */
    private int limit = REQUESTS_MAX;

    Outbox(Session session) {
        this.session = session;
    }

    void acquire(Acquisition acquisition) {
        acquires.add(acquisition);
        flush();
    }

    /** Asks the cluster to start the timer of a limited hold. */
    void start(Acquisition acquisition) {
        starts.add(acquisition);
        flush();
    }

    void release(Acquisition acquisition) {
        if (acquisition.wasSent) {
            releases.add(acquisition);
        } else {
            acquisition.released.complete(null);
        }
        flush();
    }

    /** Starts to send if there is something to do. */
    void flush() {
        if (!sending.isDone()) {
            return;
        }
        if (!acquires.isEmpty() || !starts.isEmpty() || !releases.isEmpty() || session.shouldClose()) {
            session.nodes.threads.execute(this::sendAll);
            sending = new CompletableFuture<>();
        } else if (session.isOver) {
            session.finished.complete(null);
        }
    }

    CompletableFuture<Void> whenIdle() {
        synchronized (session) {
            return sending;
        }
    }

    private void sendAll() {
        try {
            while (sendNext()) {
                // The callers that the response has woken may have their next requests ready.
                Thread.yield();
            }
        } catch (InterruptedException | RuntimeException | Error error) {
            // Nobody knows what has become of the batch, so its locks must expire.
            synchronized (session) {
                sending.complete(null);
                var failure = new PalisadeException(PalisadeException.UNAVAILABLE, "could not send a request: " + error, "");
                List.copyOf(session.acquisitions.values()).forEach(acquisition -> session.fail(acquisition, failure));
                session.abandon(failure.detail());
            }
        }
    }

    /** Returns false if there was nothing to send. */
    private boolean sendNext() throws InterruptedException {
        Batch batch;
        Request request;
        synchronized (session) {
            batch = take();
            boolean closes = releases.isEmpty() && session.shouldClose();
            if (closes) {
                session.stop();
                closes = !session.mustExpire;
            }
            if (batch.size() == 0 && !closes) {
                sending.complete(null);
                flush();
                return false;
            }
            request = batch.write(session, closes);
        }
        Consumer<Settlement> result = exchange(request);
        var settlement = new Settlement(session, batch);
        synchronized (session) {
            result.accept(settlement);
            requeue(settlement);
        }
        // Callers that woke up while this thread had the monitor would block again with their next request.
        settlement.released.forEach(acquisition -> acquisition.released.complete(null));
        limit = settlement.isSplit ? (batch.size() + 1) / 2 : Math.min(2 * limit, REQUESTS_MAX);
        if (settlement.retry.size() > 0 && !settlement.isSplit) {
            Thread.sleep(RETRY_MILLIS);
        }
        return true;
    }

    private Batch take() {
        Batch batch = Batch.empty();
        while (!releases.isEmpty() && batch.size() < Math.min(limit, RELEASES_MAX)) {
            batch.releases().add(releases.remove());
        }
        while (!starts.isEmpty() && batch.size() < limit) {
            Acquisition acquisition = starts.remove();
            if (session.isActive(acquisition)) {
                acquisition.startSent = acquisition.startSent == null ? Moment.now() : acquisition.startSent;
                batch.starts().add(acquisition);
            }
        }
        int characters = 0;
        while (!acquires.isEmpty() && batch.size() < limit && batch.acquires().size() < ACQUIRES_MAX && characters < BATCH_CHARACTERS_MAX) {
            Acquisition acquisition = acquires.remove();
            // The request of a set is also repeated after its grant, and several polls may have asked for that.
            boolean isDue = acquisition.isSet() ? !batch.acquires().contains(acquisition) : acquisition.grant == null;
            if (isDue && session.isActive(acquisition)) {
                acquisition.wasSent = true;
                characters += acquisition.json.length();
                batch.acquires().add(acquisition);
            }
        }
        return batch;
    }

    /** Sends a batch, and returns the step that applies its result. */
    private Consumer<Settlement> exchange(Request request) throws InterruptedException {
        Moment started = Moment.now();
        var call = new Call(session.nodes, request, Call.Persistence.WHILE_REACHABLE, failure -> session.failure = failure)
                .warningFor(session::findWaiter);
        try {
            Response response = call.sendUntil(() -> started.ageMillis() >= Palisade.CALL_MILLIS_MAX).orElse(null);
            return response == null ? settlement -> settlement.timeOut(call.failure()) : settlement -> settlement.apply(response);
        } catch (PalisadeException error) {
            return settlement -> settlement.fail(error);
        }
    }

    private void requeue(Settlement settlement) {
        prepend(settlement.retry.acquires(), acquires);
        prepend(settlement.retry.starts(), starts);
        if (settlement.isSplit) {
            prepend(settlement.retry.releases(), releases);
        } else {
            // Releases that keep failing must not block the others.
            releases.addAll(settlement.retry.releases());
        }
    }

    private static void prepend(List<Acquisition> items, Deque<Acquisition> queue) {
        for (int index = items.size() - 1; index >= 0; index--) {
            queue.addFirst(items.get(index));
        }
    }
}
