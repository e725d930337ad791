package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

/** Inspects the cluster that clients/java/check starts for the integration tests, whose names end in IT. */
final class TestCluster {
    private static final long WAIT_MILLIS_MAX = 60_000;
    private static final Context CONTEXT = Context.find(System.getenv("PALISADE_CONTEXT"), List.of(), Map.of());
    private static final Nodes NODES = new Nodes(CONTEXT, CONTEXT.endpoints());

    private TestCluster() {}

    static Json readLock(String name) throws InterruptedException {
        Response response = call("get_lock", Map.of("lock", name));
        assertEquals(response.toString(), 200, response.status());
        return response.body().object("lock");
    }

    /** Breaks the lock and ignores the response. If the request is sent twice, the second copy finds no holder and fails. */
    static void breakLock(String name) throws InterruptedException {
        call("break_lock", Map.of("lock", name, "token", readLock(name).number("token"), "lock_delay_ms", 0));
    }

    static void awaitQueue(String name, int length) throws Exception {
        await("the queue has " + length + " waiters", () -> readLock(name).list("queue", Json.class).size() == length);
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        Moment started = Moment.now();
        while (!condition.call()) {
            assertTrue("timed out waiting until " + what, started.ageMillis() < WAIT_MILLIS_MAX);
            Thread.sleep(50);
        }
    }

    /** Makes a call in another thread. Canceling the result interrupts that thread. */
    static <T> Future<T> start(Callable<T> call) {
        var task = new FutureTask<>(call);
        Background.daemon(task).start();
        return task;
    }

    private static Response call(String operation, Map<String, Object> fields) throws InterruptedException {
        Moment started = Moment.now();
        var call = new Call(NODES, new Request(operation, Json.write(fields), 5_000, Request.Kind.IMMEDIATE),
                Call.Persistence.WHILE_ACCEPTED, failure -> {});
        return call.sendUntil(() -> started.ageMillis() > WAIT_MILLIS_MAX).orElseThrow(call::failure);
    }
}
