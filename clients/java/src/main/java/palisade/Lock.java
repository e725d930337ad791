package palisade;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;

/**
 * A lock that you have acquired. The client renews it in the background until you close it or it is lost.
 *
 * <p>All threads may use it. It isn't a {@link java.util.concurrent.locks.Lock}, because that interface has no token and can't
 * report a loss.
 */
public final class Lock implements AutoCloseable {
    /**
     * The renewing thread checks the lease at least this often. Timers stop while the machine is suspended, so one long sleep
     * would notice the end of the lease too late.
     */
    private static final long SLEEP_MILLIS_MAX = 1_000;

    private final Session session;
    private final long token;
    private final int slot;
    private final String sequencer;

    /** Guards the fields below. It is private, so that {@code synchronized (lock)} in an application can't block renewals. */
    private final Object monitor = new Object();
    /** The actions to run when the lock is lost. They run while the monitor is held, so they must not block. */
    private final List<Runnable> listeners = new ArrayList<>();
    private Lease lease;
    /** Is null until the lock is lost, and never changes afterwards. */
    private String lostReason;
    private boolean isClosed;
    /** When the lease was last checked. */
    private Moment checked = Moment.now();
    /** The last pause of the process since the last renewal, or null. */
    private String pause;

    Lock(Session session, Response grant) {
        this.session = session;
        token = grant.body().number("token");
        slot = (int) grant.body().number("slot");
        sequencer = grant.body().text("sequencer");
        lease = grant.lease();
    }

    /** Returns the name of the lock. */
    public String name() {
        return session.name;
    }

    /** Returns the fencing token. Send it with every write, and let your storage reject tokens below the highest one so far. */
    public long token() {
        return token;
    }

    /** Returns the slot of a semaphore, from 0. Each slot has its own tokens. */
    public int slot() {
        return slot;
    }

    /** Returns the signed proof of the grant, for services that verify it. It is empty if the cluster has no key. */
    public String sequencer() {
        return sequencer;
    }

    /** Returns whether you can still rely on the lock. It only reads the clocks, and is correct right after a pause of the JVM. */
    public boolean isHeld() {
        synchronized (monitor) {
            Moment now = Moment.now();
            String latest = checked.describePause(now);
            pause = latest == null ? pause : latest;
            checked = now;
            if (lease.remainingMillis(now) == 0) {
                lose("its lease was not renewed in time, because " + Objects.requireNonNullElse(pause, "no node accepted the renewal"));
            }
            return lostReason == null && !isClosed;
        }
    }

    /** Returns how long you can rely on the lock without another renewal. It is zero if the lock is lost or closed. */
    public Duration remaining() {
        synchronized (monitor) {
            return Duration.ofMillis(isHeld() ? lease.remainingMillis(Moment.now()) : 0);
        }
    }

    /**
     * Throws unless {@link #isHeld} is true. Call it before each step of your work.
     *
     * @throws LockLostException if the lock is lost or closed
     */
    public void check() {
        synchronized (monitor) {
            if (!isHeld()) {
                throw new LockLostException(name(), Objects.requireNonNullElse(lostReason, "it was released"));
            }
        }
    }

    /** Runs the action once in a background thread when the lock is lost, or now if it is already lost. Closing isn't a loss. */
    public void onLost(Runnable action) {
        Objects.requireNonNull(action, "action");
        listen(() -> Background.THREADS.execute(action));
    }

    /** Interrupts the calling thread when the lock is lost. No interrupt is sent after {@link #close} has returned. */
    public void interruptOnLoss() {
        listen(Thread.currentThread()::interrupt);
    }

    /**
     * Releases the lock. The next holder can start immediately, so stop your work first. Further calls do nothing.
     *
     * <p>If the cluster doesn't confirm the release within 10 s, the client logs a warning, and the lock expires by itself.
     * An interrupt doesn't end this wait, and stays set. A lost lock is never released, so that the lock-delay applies.
     *
     * @throws LockLostException if the lock was lost before this call; a part of your work may then have run without the lock
     */
    @Override
    public void close() {
        String reason;
        synchronized (monitor) {
            if (isClosed) {
                return;
            }
            reason = isHeld() ? null : lostReason;
            isClosed = true;
            monitor.notifyAll();
        }
        if (reason == null) {
            session.release();
            session.awaitEnd(Session.UNLOCK_MILLIS_MAX);
            reason = session.lossAtRelease().orElse(null);
        } else {
            // The application may have given up on a write that can still arrive. The lock-delay gives that write time to
            // finish, and a release would skip the lock-delay.
            session.forget();
        }
        if (reason != null) {
            throw new LockLostException(name(), reason);
        }
    }

    @Override
    public String toString() {
        return "Lock[name=" + name() + ", token=" + token + ", slot=" + slot + "]";
    }

    /** Marks the lock as lost. It isn't released, because the work may still run and needs the lock-delay. */
    void lose(String reason) {
        synchronized (monitor) {
            if (lostReason == null && !isClosed) {
                lostReason = reason;
                listeners.forEach(Runnable::run);
                monitor.notifyAll();
            }
        }
    }

    /** Renews the lease until the lock is lost or closed. */
    void keepAlive() {
        try {
            while (awaitRenewal()) {
                Call call = session.createRenewal();
                call.sendUntil(() -> !isHeld()).ifPresentOrElse(this::applyRenewal, () -> logFailure(call));
            }
        } catch (InterruptedException | RuntimeException error) {
            lose("the renewal failed: " + error);
        } finally {
            // Even after an OutOfMemoryError, the listeners must learn that nobody renews the lease.
            lose("the renewals have stopped");
        }
    }

    void applyRenewal(Response response) {
        synchronized (monitor) {
            if (response.kind() != Response.Kind.DONE) {
                lose(response.describeError());
            } else if (isHeld()) {
                lease = lease.extend(response.lease(), Moment.now());
                pause = null;
            }
        }
    }

    /** Logs why a renewal got no response, but only if the lock is lost and its lease has run out. */
    private void logFailure(Call renewal) {
        synchronized (monitor) {
            if (lostReason == null || !lease.hasEnded()) {
                return;
            }
        }
        Background.log(System.Logger.Level.WARNING, "could not renew " + name() + ": " + renewal.failure().getMessage());
    }

    /** Waits until the next renewal is due. Returns false if the lock is lost or closed before. */
    private boolean awaitRenewal() throws InterruptedException {
        synchronized (monitor) {
            while (isHeld()) {
                long millis = lease.millisUntilRenewal(Moment.now());
                if (millis <= 0) {
                    return true;
                }
                monitor.wait(Math.min(millis, SLEEP_MILLIS_MAX));
            }
            return false;
        }
    }

    private void listen(Runnable listener) {
        synchronized (monitor) {
            if (isHeld()) {
                listeners.add(listener);
            } else if (!isClosed) {
                listener.run();
            }
        }
    }
}
