package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.concurrent.FutureTask;
import org.junit.After;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.Timeout;

/** Checks what is specific to Java: interrupts, try-with-resources, and the end of a client or of the JVM. */
public class ClientIT {
    /** A long TTL, so that no lock or waiter expires while a test runs. */
    private static final Duration TTL = Duration.ofMinutes(10);

    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    private final Palisade client = Palisade.builder().ttl(TTL).connect();

    @After
    public void closeClient() {
        client.close();
    }

    @Test
    public void interruptedThreadReleasesAndKeepsItsFlag() throws Exception {
        Lock lock = client.lock("interrupted");
        Thread.currentThread().interrupt();
        lock.close();
        assertTrue(Thread.interrupted());
        client.lock("interrupted").close();
    }

    /** Closing the client loses the lock. The interrupt must arrive although the first listener is blocked. */
    @Test
    public void lossInterruptsDespiteABlockedListener() throws Exception {
        Lock lock = client.lock("listeners");
        var blocked = new FutureTask<>(() -> null);
        lock.onLost(new FutureTask<>(blocked::get));
        lock.interruptOnLoss();
        new Thread(client::close).start();
        assertThrows(InterruptedException.class, () -> Thread.sleep(60_000));
        blocked.run();
    }

    @Test
    public void closeReportsALossAndReleasesNothing() throws Exception {
        var lost = assertThrows(LockLostException.class, () -> {
            try (Lock lock = client.lock("suppressed")) {
                client.close();
                lock.check();
            }
        });
        assertEquals(LockLostException.class, lost.getSuppressed()[0].getClass());
        assertTrue(TestCluster.readLock("suppressed").number("token") > 0);
    }

    @Test
    public void closeReportsABreakSinceTheLastRenewal() throws Exception {
        Lock lock = client.lock("broken");
        TestCluster.breakLock("broken");
        assertThrows(LockLostException.class, lock::close);
    }

    @Test
    public void longestTimeoutIsAccepted() throws Exception {
        client.tryLock("forever", ChronoUnit.FOREVER.getDuration()).orElseThrow().close();
    }

    @Test
    public void closingTheClientEndsWaitsButReleasesNothing() throws Exception {
        Lock lock = client.lock("closed");
        var waiter = new FutureTask<>(() -> assertThrows(PalisadeException.class, () -> client.lock("closed")));
        new Thread(waiter).start();
        TestCluster.awaitQueue("closed", 1);
        client.close();
        assertEquals("CANCELLED", waiter.get().name());
        TestCluster.awaitQueue("closed", 0);
        assertFalse(lock.isHeld());
        assertEquals(lock.token(), TestCluster.readLock("closed").number("token"));
    }

    @Test
    public void sigtermEndsWaitsButReleasesNothing() throws Exception {
        String java = Path.of(System.getProperty("java.home"), "bin", "java").toString();
        Process process = new ProcessBuilder(java, "-XX:TieredStopAtLevel=1", "-cp", System.getProperty("java.class.path"),
                HolderAndWaiter.class.getName()).start();
        try {
            TestCluster.awaitQueue("sigterm", 1);
            long token = TestCluster.readLock("sigterm").number("token");
            process.destroy();
            process.waitFor();
            TestCluster.awaitQueue("sigterm", 0);
            assertEquals(token, TestCluster.readLock("sigterm").number("token"));
        } finally {
            process.destroyForcibly();
        }
    }

    static final class HolderAndWaiter {
        public static void main(String[] arguments) throws InterruptedException {
            Palisade client = Palisade.builder().ttl(TTL).connect();
            try (Lock lock = client.lock("sigterm")) {
                client.lock(lock.name());
            }
        }
    }
}
