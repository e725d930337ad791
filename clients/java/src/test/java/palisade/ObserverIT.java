package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.Timeout;

/** Checks what is specific to Java in observers: interrupts, threads, and the end of a client or of the JVM. */
public class ObserverIT {
    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    @Rule
    public final RelayedNode cluster = new RelayedNode();

    private Palisade client;

    @Before
    public void connect() throws IOException {
        client = cluster.connect(Duration.ofMinutes(10));
    }

    @After
    public void closeClient() {
        client.close();
    }

    @Test
    public void slowReaderGetsOnlyTheLatestHolder() throws Exception {
        try (HolderObserver slow = client.observe("leader"); HolderObserver fast = client.observe("leader")) {
            assertTrue(slow.next().isEmpty() && fast.next().isEmpty());
            try (Lock first = cluster.direct.lock("leader")) {
                assertEquals(first.token(), fast.next().orElseThrow().token());
            }
            assertTrue(fast.next().isEmpty());
            try (Lock second = cluster.direct.lock("leader", LockOptions.defaults().metadata("second"))) {
                assertEquals(second.token(), fast.next().orElseThrow().token());
                assertEquals(client.holder("leader"), slow.next());
            }
        }
    }

    @Test
    public void onlyTheObserverBeyondTheLimitFails() throws Exception {
        List<HolderObserver> observers = IntStream.range(0, 1_000).mapToObj(number -> client.observe("many/" + number)).toList();
        assertEquals("LIMIT_REACHED", assertThrows(PalisadeException.class, () -> client.observe("another")).name());
        assertTrue(client.observe("many/0").next().isEmpty());
        for (HolderObserver observer : observers) {
            assertTrue(observer.next().isEmpty());
        }
    }

    @Test
    public void interruptEndsOnlyTheWait() throws Exception {
        try (HolderObserver observer = client.observe("leader")) {
            assertTrue(observer.next().isEmpty());
            Background.daemon(Thread.currentThread()::interrupt).start();
            assertThrows(InterruptedException.class, observer::next);
            try (Lock lock = cluster.direct.lock("leader")) {
                assertEquals(lock.token(), observer.next().orElseThrow().token());
            }
        }
    }

    /** The node keeps a poll open for 20 s, and the client would then send the next one. */
    @Test
    public void closingTheLastObserverEndsItsWaitAndThePoll() throws Exception {
        HolderObserver observer = client.observe("leader");
        Future<String> error = awaitErrorOfNext(observer);
        TestCluster.await("the poll has its own connection", () -> cluster.relay.countConnections() == 2);
        Moment closed = Moment.now();
        observer.close();
        assertEquals("CANCELLED", error.get());
        TestCluster.await("the poll has ended", () -> cluster.relay.countConnections() == 1 && !isAnyThreadPolling());
        assertTrue(closed.ageMillis() < 10_000);
        assertTrue(client.observe("leader").next().isEmpty());
    }

    @Test
    public void closingTheClientEndsItsObservers() throws Exception {
        Future<String> error = awaitErrorOfNext(client.observe("leader"));
        client.close();
        assertEquals("CANCELLED", error.get());
        assertEquals("CANCELLED", assertThrows(PalisadeException.class, () -> client.observe("leader")).name());
    }

    @Test
    public void openObserverDoesNotKeepTheJvmAlive() throws Exception {
        try (var child = new Child(Forgetful.class, Map.of("PALISADE_CONTEXT", cluster.writeContext(cluster.relay.endpoint())))) {
            assertEquals(0, child.process.waitFor());
        }
    }

    private static Future<String> awaitErrorOfNext(HolderObserver observer) throws InterruptedException {
        assertTrue(observer.next().isEmpty());
        return TestCluster.start(() -> assertThrows(PalisadeException.class, observer::next).name());
    }

    private static boolean isAnyThreadPolling() {
        return Thread.getAllStackTraces().values().stream()
                .flatMap(Arrays::stream)
                .anyMatch(frame -> frame.getClassName().equals(Observers.class.getName()));
    }

    static final class Forgetful {
        public static void main(String[] arguments) throws InterruptedException {
            Palisade.connect().observe("leader").next();
        }
    }
}
