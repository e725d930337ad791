package palisade;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.Assert.assertFalse;

import java.util.Map;
import org.junit.Test;
import palisade.Acquisition.Decision;

/** Runs a wait against a session that has no cluster and no background threads. */
public class WaitTest {
    private final Session session = new Session(null, 10_000, "test", null);

    @Test
    public void lateGrantIsNotMistakenForAnEarlierHold() throws Exception {
        var wait = new Wait("orders", "{}", 60_000, 0, Moment.now());
        Lock lock = wait.run(this::grantWithoutWakingTheCaller).orElseThrow();
        assertFalse(lock.acquisition.wasRequestedAgain);
    }

    /** Reproduces a grant that arrives just as the caller, after waiting for 1 s, looks for a lock that its thread already holds. */
    private Session grantWithoutWakingTheCaller(Acquisition acquisition) {
        acquisition.grant = new Json(Map.of("token", 7L, "slot", 0L, "safe_ms", 60_000L, "renew_ms", 0L));
        session.poller.apply(new Response(Moment.now(), 200, acquisition.grant));
        acquisition.lock = new Lock(session, acquisition);
        acquisition.hold = acquisition.lock.hold;
        session.acquisitions.put(acquisition.number, acquisition);
        session.holds++;
        acquisition.decided.completeOnTimeout(Decision.GRANTED, 2, SECONDS);
        return session;
    }
}
