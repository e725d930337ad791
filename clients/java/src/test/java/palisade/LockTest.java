package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;
import static org.junit.Assume.assumeTrue;

import java.io.File;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.Test;

/**
 * Simulates the moment after a long pause of the JVM: the lease has ended, but the renewing thread hasn't noticed yet. The
 * tests use a lock with a lease of 0 ms and without that thread.
 */
public class LockTest {
    private final Lock expired = new Lock(new Session(null, "orders", 10_000, session -> {}), respond(0));

    @Test
    public void checkFailsWithoutTheRenewingThread() {
        assertThrows(LockLostException.class, expired::check);
    }

    @Test
    public void lockStaysLostAfterALateRenewal() {
        expired.applyRenewal(respond(60_000));
        assertFalse(expired.isHeld());
    }

    @Test
    public void listenerLearnsOfAnEarlierLoss() {
        expired.interruptOnLoss();
        assertTrue(Thread.interrupted());
    }

    @Test
    public void interruptDoesNotEndTheWaitForARelease() {
        var hasEnded = new AtomicBoolean();
        var session = new Session(null, "orders", 10_000, ended -> hasEnded.set(true));
        CompletableFuture.delayedExecutor(200, MILLISECONDS).execute(session::forget);
        Thread.currentThread().interrupt();
        session.awaitEnd(60_000);
        assertTrue(Thread.interrupted());
        assertTrue(hasEnded.get());
    }

    @Test
    public void leasesCountOnTheBootClock() {
        assumeTrue(new File("/proc/uptime").exists());
        assertTrue(Moment.now().overallMillis() < System.currentTimeMillis() / 2);
    }

    private static Response respond(long safeMillis) {
        return new Response(Moment.now(), 200, new Json(Map.of("token", 7L, "slot", 0L, "safe_ms", safeMillis, "renew_ms", 0L)));
    }
}
