package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.stream.Collectors.joining;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.function.BooleanSupplier;

/** Sends concurrent checks in batches. docs/internals/checks.md explains the rules, which all HTTP clients share. */
final class CheckQueue {
    /** Limits the requests in flight, and with them the connections. */
    private static final int REQUESTS_MAX = 2;
    /** A batch stays within a node's default limits. */
    private static final int ITEMS_MAX = 256;
    private static final int BYTES_MAX = 128 << 10;

    private static final class Check {
        final String request;
        /** Opens once {@code result} or {@code error} is set. */
        final CountDownLatch done = new CountDownLatch(1);
        Json result;
        RuntimeException error;
        volatile boolean isAbandoned;

        Check(String request) {
            this.request = request;
        }
    }

    private final Nodes nodes;
    private final long ttlMillis;
    private final BooleanSupplier isClosed;
    private final SlowNodeDetector slowNode;
    /** The unsent checks, oldest first. Each belongs to a caller that is still waiting. */
    private final Deque<Check> waiting = new ArrayDeque<>();
    private int senders;
    /** Shrinks when a node or a proxy refuses a batch. */
    private int itemsMax = ITEMS_MAX;
    /** Explains a timeout. It is null if nothing has failed since the last response. */
    private volatile PalisadeException failure;

    CheckQueue(Nodes nodes, long ttlMillis, BooleanSupplier isClosed) {
        this.nodes = nodes;
        this.ttlMillis = ttlMillis;
        this.isClosed = isClosed;
        slowNode = new SlowNodeDetector(nodes);
    }

    Json check(String request, long timeoutMillis) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        var check = new Check(request);
        if (!becomeSenderOrQueue(check)) {
            await(check, timeoutMillis);
        } else if (timeoutMillis < Palisade.CALL_MILLIS_MAX) {
            sendInBackground(List.of(check));
            await(check, timeoutMillis);
        } else {
            sendOwn(check);
        }
        if (check.error instanceof PalisadeException error) {
            throw copyOf(error);
        }
        if (check.error != null) {
            throw check.error;
        }
        return check.result;
    }

    private synchronized boolean becomeSenderOrQueue(Check check) {
        if (senders == REQUESTS_MAX) {
            waiting.addLast(check);
            return false;
        }
        senders++;
        return true;
    }

    /** Sends a lone check in the caller's thread, which saves two thread switches. An interrupt then affects no other caller. */
    private void sendOwn(Check check) throws InterruptedException {
        try {
            send(List.of(check));
        } catch (InterruptedException interrupted) {
            // Finish the check anyway. Otherwise, with timeouts below the hedge delay, the client would never leave a frozen node.
            synchronized (this) {
                check.isAbandoned = true;
                waiting.addFirst(check);
            }
            throw interrupted;
        } finally {
            List<Check> next = take(List.of());
            if (!next.isEmpty()) {
                sendInBackground(next);
            }
        }
    }

    private void await(Check check, long timeoutMillis) throws InterruptedException {
        try {
            if (!check.done.await(timeoutMillis, MILLISECONDS)) {
                PalisadeException known = failure;
                throw known == null ? unavailable("no node answered the check in time") : copyOf(known);
            }
        } finally {
            if (check.done.getCount() > 0) {
                withdraw(check);
            }
        }
    }

    private synchronized void withdraw(Check check) {
        check.isAbandoned = true;
        waiting.remove(check);
    }

    private void sendInBackground(List<Check> batch) {
        try {
            nodes.threads.execute(() -> sendAll(batch));
        } catch (RuntimeException | Error noThread) {
            abort(batch, noThread);
        }
    }

    private void sendAll(List<Check> first) {
        List<Check> batch = first;
        try {
            while (!batch.isEmpty()) {
                batch = take(send(batch));
            }
        } catch (InterruptedException | Error cause) {
            abort(batch, cause);
        }
    }

    /** Ends a sender that can't continue, for example because the JVM is out of threads. The next caller takes its place. */
    private synchronized void abort(List<Check> batch, Throwable cause) {
        senders--;
        fail(batch, new PalisadeException(PalisadeException.UNAVAILABLE, "could not send the check: " + cause, ""));
    }

    /** Puts a refused batch back, and returns the next one. If that is empty, the sender must end. */
    private synchronized List<Check> take(List<Check> refused) {
        itemsMax = refused.isEmpty() ? Math.min(itemsMax + 1, ITEMS_MAX) : refused.size() / 2;
        for (int index = refused.size() - 1; index >= 0; index--) {
            if (!refused.get(index).isAbandoned) {
                waiting.addFirst(refused.get(index));
            }
        }
        var batch = new ArrayList<Check>();
        int bytes = 0;
        while (!waiting.isEmpty() && batch.size() < itemsMax && bytes < BYTES_MAX) {
            bytes += waiting.getFirst().request.length();
            batch.add(waiting.removeFirst());
        }
        if (batch.isEmpty()) {
            senders--;
        }
        return batch;
    }

    /** Answers the callers in a batch, or returns the batch if it must be split. */
    private List<Check> send(List<Check> batch) throws InterruptedException {
        try {
            Moment began = Moment.now();
            Response response = call(batch);
            failure = null;
            if (response.kind() == Response.Kind.DONE) {
                boolean isAbandoned = batch.get(0).isAbandoned;
                deliver(batch, response.body());
                slowNode.record(began.ageMillis(), isAbandoned);
            } else if (batch.size() > 1) {
                return batch;
            } else {
                fail(batch, response.error());
            }
        } catch (RuntimeException error) {
            fail(batch, error);
        }
        return List.of();
    }

    private Response call(List<Check> batch) throws InterruptedException {
        Moment started = Moment.now();
        boolean isSingle = batch.size() == 1;
        String body = isSingle ? batch.get(0).request : batch.stream().map(check -> check.request).collect(joining(",", "{\"items\":[", "]}"));
        var request = Request.of(isSingle ? "check_sequencer" : "check", body, ttlMillis, Request.Kind.IMMEDIATE);
        var call = new Call(nodes, request, Call.Persistence.WHILE_REACHABLE, latest -> failure = latest);
        return call.sendUntil(() -> isClosed.getAsBoolean() || started.ageMillis() >= Palisade.CALL_MILLIS_MAX)
                .orElseThrow(() -> isClosed.getAsBoolean() ? Session.canceled() : call.failure());
    }

    private static void deliver(List<Check> batch, Json body) {
        List<Json> results = batch.size() == 1 ? List.of(body.object("result")) : body.list("results", Json.class);
        if (results.size() != batch.size()) {
            throw unavailable("the response has " + results.size() + " results for " + batch.size() + " checks");
        }
        for (int index = 0; index < batch.size(); index++) {
            batch.get(index).result = results.get(index);
            batch.get(index).done.countDown();
        }
    }

    private static void fail(List<Check> batch, RuntimeException error) {
        for (Check check : batch) {
            check.error = error;
            check.done.countDown();
        }
    }

    /** Returns an exception with the caller's stack trace. */
    private static PalisadeException copyOf(PalisadeException error) {
        return new PalisadeException(error.name(), error.detail(), error.advice());
    }

    private static PalisadeException unavailable(String detail) {
        return new PalisadeException(PalisadeException.UNAVAILABLE, detail, Call.ADVICE);
    }
}
