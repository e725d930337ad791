package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;
import static org.junit.Assume.assumeTrue;

import java.io.File;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.junit.Test;

/**
 * Simulates the moment after a long pause of the JVM: the lease has ended, but no thread of the session has noticed yet. The tests
 * use a session with a lease of 0 ms and without these threads.
 */
public class LockTest {
    private final Session session = new Session(null, 10_000, "test", null);
    private final Lock expired = holdWithoutALease();

    @Test
    public void checkFailsWithoutTheRenewingThread() {
        assertThrows(LockLostException.class, expired::check);
    }

    @Test
    public void lockStaysLostAfterALateRenewal() {
        session.poller.apply(respond(60_000));
        assertFalse(expired.isHeld());
    }

    @Test
    public void listenerLearnsOfAnEarlierLoss() {
        expired.interruptOnLoss();
        assertTrue(Thread.interrupted());
    }

    @Test
    public void interruptDoesNotEndTheWaitForARelease() {
        var released = new CompletableFuture<String>().completeOnTimeout("released", 200, MILLISECONDS);
        Thread.currentThread().interrupt();
        assertEquals("released", Background.await(released, 60_000));
        assertTrue(Thread.interrupted());
    }

    @Test
    public void leasesCountOnTheBootClock() {
        assumeTrue(new File("/proc/uptime").exists());
        assertTrue(Moment.now().overallMillis() < System.currentTimeMillis() / 2);
    }

    private Lock holdWithoutALease() {
        var acquisition = new Acquisition("orders", "{}", false, 0);
        acquisition.grant = respond(0).body();
        acquisition.lock = new Lock(session, acquisition);
        acquisition.hold = acquisition.lock.hold;
        session.poller.apply(respond(0));
        session.acquisitions.put(acquisition.number, acquisition);
        session.holds++;
        return acquisition.lock;
    }

    private static Response respond(long safeMillis) {
        return new Response(Moment.now(), 200, new Json(Map.of("token", 7L, "slot", 0L, "safe_ms", safeMillis, "renew_ms", 0L)));
    }
}
