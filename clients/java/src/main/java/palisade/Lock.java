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
    private final Session session;
    private final Acquisition acquisition;
    private final long token;
    private final int slot;
    private final String sequencer;

    // The monitor of the session guards the fields below.
    /** The actions to run when the lock is lost. They run while the monitor is held, so they must not block. */
    private final List<Runnable> listeners = new ArrayList<>();
    /** Is null until the lock is lost, and never changes afterwards. */
    private String lostReason;
    private boolean isClosed;

    Lock(Session session, Acquisition acquisition) {
        this.session = session;
        this.acquisition = acquisition;
        token = acquisition.grant.number("token");
        slot = (int) acquisition.grant.number("slot");
        sequencer = acquisition.grant.text("sequencer");
    }

    /** Returns the name of the lock. */
    public String name() {
        return acquisition.name;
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
        synchronized (session) {
            session.poller.check();
            return lostReason == null && !isClosed;
        }
    }

    /** Returns how long you can rely on the lock without another renewal. It is zero if the lock is lost or closed. */
    public Duration remaining() {
        synchronized (session) {
            long millis = session.poller.check();
            return Duration.ofMillis(lostReason == null && !isClosed ? millis : 0);
        }
    }

    /**
     * Throws unless {@link #isHeld} is true. Call it before each step of your work.
     *
     * @throws LockLostException if the lock is lost or closed
     */
    public void check() {
        synchronized (session) {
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
     * <p>If the cluster doesn't confirm the release within 10 s, the client logs a warning. It keeps trying, or the lock expires.
     * An interrupt doesn't end this wait, and stays set. A lost lock is never released, so that the lock-delay applies.
     *
     * @throws LockLostException if the lock was lost before this call; a part of your work may then have run without the lock
     */
    @Override
    public void close() {
        String reason;
        synchronized (session) {
            if (isClosed) {
                return;
            }
            reason = isHeld() ? null : lostReason;
            isClosed = true;
            // The application may have given up on a write that can still arrive. The lock-delay gives that write time to
            // finish, and the release of a lost lock would skip the lock-delay.
            if (reason == null) {
                session.release(acquisition);
            }
        }
        if (reason == null) {
            reason = Background.await(acquisition.released, Palisade.CALL_MILLIS_MAX + 1_000);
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
        synchronized (session) {
            if (lostReason == null && !isClosed) {
                lostReason = reason;
                listeners.forEach(Runnable::run);
            }
        }
    }

    private void listen(Runnable listener) {
        synchronized (session) {
            if (isHeld()) {
                listeners.add(listener);
            } else if (!isClosed) {
                listener.run();
            }
        }
    }
}
