package palisade;

import java.lang.System.Logger.Level;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.StringJoiner;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import palisade.Acquisition.Decision;

/** Sends the acquire and release requests of a session. One batch is under way at a time, and the next one collects meanwhile. */
final class Outbox {
    /** These keep a batch within the limits of a node. A character has up to three bytes. */
    private static final int ACQUIRES_MAX = 256;
    private static final int RELEASES_MAX = 512;
    private static final int BATCH_CHARACTERS_MAX = 48 << 10;
    /** The time between a failure and the next batch. */
    private static final long RETRY_MILLIS = 50;

    private record Batch(List<Acquisition> acquires, List<Acquisition> releases) {
        static Batch empty() {
            return new Batch(new ArrayList<>(), new ArrayList<>());
        }

        boolean isEmpty() {
            return acquires.isEmpty() && releases.isEmpty();
        }
    }

    private final Session session;
    private final Deque<Acquisition> acquires = new ArrayDeque<>();
    private final Deque<Acquisition> releases = new ArrayDeque<>();
    /** Is done unless a thread sends. */
    private CompletableFuture<Void> sending = CompletableFuture.completedFuture(null);
    /** The number of acquire requests that are sent one at a time, because one of them made a batch invalid. */
    private int suspects;

    Outbox(Session session) {
        this.session = session;
    }

    void acquire(Acquisition acquisition) {
        acquires.add(acquisition);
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
        if (!acquires.isEmpty() || !releases.isEmpty() || session.shouldClose()) {
            Background.THREADS.execute(this::sendAll);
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
            if (batch.isEmpty() && !closes) {
                sending.complete(null);
                flush();
                return false;
            }
            session.isOver |= closes;
            request = write(batch, closes);
        }
        Batch retry = exchange(batch, request);
        synchronized (session) {
            prepend(retry.acquires, acquires);
            prepend(retry.releases, releases);
        }
        if (!retry.isEmpty() && suspects == 0) {
            Thread.sleep(RETRY_MILLIS);
        }
        return true;
    }

    private Batch take() {
        Batch batch = Batch.empty();
        int count = suspects > 0 ? 1 : ACQUIRES_MAX;
        suspects = Math.max(0, suspects - 1);
        for (int size = 0; !acquires.isEmpty() && batch.acquires.size() < count && size < BATCH_CHARACTERS_MAX; ) {
            Acquisition acquisition = acquires.remove();
            if (session.isActive(acquisition)) {
                acquisition.wasSent = true;
                size += acquisition.json.length();
                batch.acquires.add(acquisition);
            }
        }
        while (!releases.isEmpty() && batch.releases.size() < RELEASES_MAX) {
            batch.releases.add(releases.remove());
        }
        return batch;
    }

    private Request write(Batch batch, boolean closes) {
        var acquire = new StringJoiner(",", "[", "]");
        var release = new StringJoiner(",", "[", "]");
        batch.acquires.forEach(each -> acquire.add("{\"number\":" + each.number + "," + each.json.substring(1)));
        batch.releases.forEach(each ->
                release.add("{\"number\":" + each.number + ",\"token\":" + (each.lock == null ? 0 : each.lock.token()) + "}"));
        long firstIncomplete = batch.acquires.stream().filter(each -> each.index == 0).findFirst().map(each -> each.number).orElse(0L);
        var fields = new HashMap<String, Object>(Map.of("key", session.key, "close", closes, "first_incomplete", firstIncomplete));
        if (!session.poller.isOpen() && !session.isOver) {
            fields.putAll(Map.of("ttl_ms", session.ttlMillis, "client", session.clientName));
        }
        String body = "{\"acquire\":" + acquire + ",\"release\":" + release + "," + Json.write(fields).substring(1);
        boolean mayQueue = batch.acquires.stream().anyMatch(each -> each.waits);
        return Request.of("batch", body, session.ttlMillis, mayQueue ? Request.Kind.MAY_QUEUE : Request.Kind.IMMEDIATE);
    }

    /** Sends a batch, and returns the requests that must be sent again. */
    private Batch exchange(Batch batch, Request request) throws InterruptedException {
        Moment started = Moment.now();
        var call = new Call(session.nodes, request, Call.Persistence.WHILE_REACHABLE, failure -> session.failure = failure);
        Optional<Response> result;
        try {
            result = call.sendUntil(() -> started.ageMillis() >= Palisade.CALL_MILLIS_MAX);
        } catch (PalisadeException error) {
            return fail(batch, error, false);
        }
        if (result.isEmpty()) {
            return fail(batch, call.failure(), true);
        }
        Response response = result.get();
        if (response.kind() == Response.Kind.DONE) {
            return apply(batch, response);
        }
        if (response.kind() == Response.Kind.ENDED) {
            session.abandon(response.describeError());
            // The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
            boolean isHarmless = Set.of("SESSION_CLOSED", "SESSION_EXPIRED").contains(response.body().text("title"));
            batch.releases.forEach(each -> each.released.complete(isHarmless ? null : response.describeError()));
            return Batch.empty();
        }
        if (batch.acquires.isEmpty() || response.status() != 400 && response.status() != 413) {
            return fail(batch, response.error(), false);
        }
        if (batch.acquires.size() > 1) {
            suspects = batch.acquires.size();
            return batch;
        }
        session.fail(batch.acquires.get(0), response.error());
        return new Batch(List.of(), batch.releases);
    }

    private Batch apply(Batch batch, Response response) {
        Batch retry = Batch.empty();
        var failures = new HashMap<Long, Response>();
        for (Json failed : response.body().list("failed", Json.class)) {
            failures.put(failed.number("number"), new Response(response.sent(), (int) failed.number("status"), failed));
        }
        synchronized (session) {
            session.poller.apply(response);
            for (Acquisition acquisition : batch.acquires) {
                Response failure = failures.get(acquisition.number);
                switch (failure == null ? Response.Kind.DONE : failure.kind()) {
                    case DONE -> { }
                    case BUSY -> session.end(acquisition, Decision.BUSY);
                    case ENDED -> session.end(acquisition, Decision.ENDED);
                    case FAILED, UNAUTHENTICATED -> session.fail(acquisition, failure.error());
                    case TRANSIENT -> {
                        session.failure = failure.error();
                        retry.acquires.add(acquisition);
                    }
                }
            }
        }
        for (Acquisition acquisition : batch.releases) {
            Response failure = failures.get(acquisition.number);
            if (failure != null && failure.kind() == Response.Kind.ENDED) {
                acquisition.released.complete(failure.describeError());
            } else if (failure == null || session.isOver) {
                acquisition.released.complete(null);
            } else {
                retry.releases.add(acquisition);
            }
        }
        return retry;
    }

    private Batch fail(Batch batch, PalisadeException error, boolean hasTimedOut) {
        // A session that is still renewed would keep its locks forever, so their releases are sent again.
        var retry = new Batch(new ArrayList<>(), session.isOver ? List.of() : batch.releases);
        synchronized (session) {
            for (Acquisition acquisition : batch.acquires) {
                if (acquisition.waits && (hasTimedOut || acquisition.isPatient && error.name().equals(PalisadeException.UNAVAILABLE))) {
                    acquisition.isPatient = true;
                    retry.acquires.add(acquisition);
                } else {
                    session.fail(acquisition, error);
                }
            }
        }
        for (Acquisition acquisition : batch.releases) {
            if (acquisition.lock == null || acquisition.released.isDone()) {
                acquisition.released.complete(null);
                continue;
            }
            // The program may exit right after `close`, so give the warning a moment to appear.
            Background.log(Level.WARNING, "could not release " + acquisition.name + ", so it may expire after its TTL: " + error.getMessage())
                    .completeOnTimeout(null, 200, TimeUnit.MILLISECONDS)
                    .whenComplete((logged, failure) -> acquisition.released.complete(null));
        }
        return retry;
    }

    private static void prepend(List<Acquisition> items, Deque<Acquisition> queue) {
        for (int index = items.size() - 1; index >= 0; index--) {
            queue.addFirst(items.get(index));
        }
    }
}
