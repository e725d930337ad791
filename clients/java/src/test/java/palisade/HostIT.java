package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.lang.ref.WeakReference;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.logging.Logger;
import org.junit.After;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;
import org.junit.rules.Timeout;

/** Checks the client in the life of an application: shutdown hooks, garbage, thread pools and the JVM's address cache. */
public class HostIT {
    private static final Duration TTL = Duration.ofMinutes(10);
    private static final LockOptions NO_DELAY = LockOptions.defaults().lockDelay(Duration.ZERO);

    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    private final Palisade client = Palisade.builder().ttl(TTL).connect();

    @After
    public void closeClient() {
        client.close();
    }

    @Test
    public void waiterLeavesOnlyAfterTheOtherShutdownHooks() throws Exception {
        Lock lock = client.lock("slow hook");
        try (var child = new Child(SlowHook.class)) {
            TestCluster.awaitQueue("slow hook", 1);
            child.expect("waiting");
            child.terminate();
            child.expect("draining");
            assertEquals(1, TestCluster.readLock("slow hook").list("queue", Json.class).size());
            child.process.getOutputStream().close();
            child.process.waitFor();
            TestCluster.awaitQueue("slow hook", 0);
        }
        lock.close();
    }

    /** The client doesn't wait for a daemon thread, so it takes the waiter out of the queue too early. */
    @Test
    public void waiterReturnsIfTheJvmKeepsRunning() throws Exception {
        Lock lock = client.lock("daemon hook");
        try (var child = new Child(DaemonHook.class)) {
            TestCluster.awaitQueue("daemon hook", 1);
            child.terminate();
            child.expect("draining");
            lock.close();
            child.expect("done");
        }
    }

    @Test
    public void forgottenLockEndsAndTheOthersStay() throws Exception {
        Lock kept = client.lock("kept");
        long token = client.lock("only a token").token();
        client.lock("forgotten", NO_DELAY);
        awaitGarbageIsFree("forgotten");
        assertEquals(token, TestCluster.readLock("only a token").number("token"));
        kept.close();
    }

    @Test
    public void forgottenClientLetsItsOnlyLockExpire() throws Exception {
        var lock = new WeakReference<>(Palisade.builder().ttl(Duration.ofSeconds(2)).connect().lock("forgotten client", NO_DELAY));
        awaitGarbageIsFree("forgotten client");
        assertTrue(lock.refersTo(null));
        assertTrue(TestCluster.readLock("forgotten client").object("previous").toString().contains("expired"));
    }

    @Test
    public void anotherThreadReleases() throws Exception {
        var acquired = new FutureTask<>(() -> client.lock("handed over"));
        new Thread(acquired).start();
        acquired.get().close();
        client.tryLock("handed over").orElseThrow().close();
    }

    @Test
    public void onlyAThreadThatRequestsItsOwnLockIsWarnedAndOnlyOnce() throws Exception {
        var messages = new LinkedBlockingQueue<String>();
        Logger logger = Logger.getLogger("palisade");
        logger.setFilter(record -> !record.getMessage().contains("nested") || messages.add(record.getMessage()));
        String expected = "the thread " + Thread.currentThread().getName() + " requests %s, which it has acquired itself";
        try (Lock polled = client.lock("nested/polled"); Lock awaited = client.lock("nested/awaited")) {
            var other = new FutureTask<>(() -> client.tryLock(polled.name(), Duration.ofSeconds(2)));
            new Thread(other, "other").start();
            assertTrue(other.get().isEmpty());
            assertTrue(client.tryLock(polled.name()).isEmpty());
            assertTrue(client.tryLock(polled.name()).isEmpty());
            assertTrue(client.tryLock(awaited.name(), Duration.ofSeconds(3)).isEmpty());
            assertEquals(expected.formatted(polled.name()), messages.take().split(" and not closed")[0]);
            assertEquals(expected.formatted(awaited.name()), messages.take().split(" and not closed")[0]);
        } finally {
            logger.setFilter(null);
        }
    }

    @Test
    public void waiterRunsNoOtherTaskOfItsPool() throws Exception {
        try (var child = new Child(CommonPool.class, "-Djava.util.concurrent.ForkJoinPool.common.parallelism=2",
                "-Djava.util.concurrent.ForkJoinPool.common.maximumSpares=0")) {
            child.expect("the task ran during the wait in its thread: false");
        }
    }

    @Test
    public void silentNodeEndsAWaitSoonAfterItsTimeout() throws Exception {
        try (var silent = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
             Palisade stuck = Palisade.builder().endpoints("127.0.0.1:" + silent.getLocalPort()).connect()) {
            Moment started = Moment.now();
            assertThrows(PalisadeException.class, () -> stuck.tryLock("silent", Duration.ofMillis(100)));
            // The limit is 2.1 s. The rest is for a busy machine.
            assertTrue(started.ageMillis() < 4_500);
        }
    }

    @Test
    public void newAddressIsFoundDespiteTheCache() throws Exception {
        try (var child = new Child(MovedNode.class, "-Djdk.net.hosts.file=" + folder.newFile(), "-Dsun.net.inetaddr.ttl=600")) {
            child.expect("found");
        }
    }

    @Test
    public void interruptedJobIsRepeated() throws Exception {
        assertThrows(InterruptedException.class, () -> client.once("interrupted job", "1", run -> Thread.currentThread().interrupt()));
        assertTrue(client.once("interrupted job", "1", run -> assertNotEquals(0, run.token())));
        assertFalse(client.once("interrupted job", "1", Run::check));
    }

    private static void awaitGarbageIsFree(String name) throws Exception {
        TestCluster.await(name + " is free", () -> {
            System.gc();
            return TestCluster.readLock(name).number("token") == 0;
        });
    }

    static final class SlowHook {
        public static void main(String[] arguments) throws Exception {
            Runtime.getRuntime().addShutdownHook(new Thread(new FutureTask<>(() -> {
                // A client that doesn't wait for this hook would have left the queue after this time.
                Thread.sleep(500);
                System.out.println("draining");
                return System.in.read();
            })));
            Palisade client = Palisade.builder().ttl(TTL).connect();
            new Thread(new FutureTask<>(() -> client.lock("slow hook"))).start();
            TestCluster.awaitQueue("slow hook", 1);
            // The client looks at the threads every 100 ms.
            Thread.sleep(1_000);
            System.out.println("waiting");
        }
    }

    static final class DaemonHook {
        public static void main(String[] arguments) throws Exception {
            var done = new CompletableFuture<Void>();
            var hook = new Thread(new FutureTask<>(() -> {
                Thread.sleep(500);
                System.out.println("draining");
                return done.get();
            }));
            hook.setDaemon(true);
            Runtime.getRuntime().addShutdownHook(hook);
            try {
                Palisade.builder().ttl(TTL).connect().lock("daemon hook").close();
                System.out.println("done");
            } finally {
                done.complete(null);
            }
        }
    }

    static final class CommonPool {
        public static void main(String[] arguments) throws Exception {
            // Another worker must not take the task.
            ForkJoinPool.commonPool().execute(() -> new FutureTask<>(() -> System.in.read()).run());
            var result = new FutureTask<>(() -> {
                try (Palisade client = Palisade.connect()) {
                    var runner = CompletableFuture.supplyAsync(Thread::currentThread);
                    client.lock("common pool").close();
                    return runner.getNow(null) == Thread.currentThread();
                }
            });
            ForkJoinPool.commonPool().execute(result);
            System.out.println("the task ran during the wait in its thread: " + result.get());
        }
    }

    static final class MovedNode {
        public static void main(String[] arguments) throws Exception {
            publish("127.0.0.2");
            InetAddress.getByName("localhost");
            publish("127.0.0.1");
            String endpoint = Context.find(System.getenv("PALISADE_CONTEXT"), List.of(), System.getenv()).endpoints().get(0);
            try (Palisade client = Palisade.builder().endpoints("localhost:" + Endpoint.parse(endpoint).port()).connect()) {
                client.lock("moved").close();
                System.out.println("found");
            }
        }

        /** Unlike the system's resolver, the JVM's own reader of this file needs each spelling. */
        private static void publish(String address) throws IOException {
            var line = new StringBuilder(address + " localhost");
            for (int second = 0; second < 64; second++) {
                line.append(' ').append(HostNames.respell("localhost", second * 1_000L));
            }
            Files.writeString(Path.of(System.getProperty("jdk.net.hosts.file")), line + "\n");
        }
    }
}
