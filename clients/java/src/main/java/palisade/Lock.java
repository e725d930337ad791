package palisade;

import java.lang.ref.Reference;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;

/**
 * A lock that you have acquired. The client renews it in the background until you close it or it is lost.
 *
 * <p>All threads may use it. It isn't a {@link java.util.concurrent.locks.Lock}, because that interface has no token and can't
 * report a loss.
 *
 * <p>The locks of a {@link LockSet} are lost and released together, so closing one of them closes them all.
 */
public final class Lock extends Held implements AutoCloseable {
    /** The program may exit right after {@link #close}, so a warning gets a moment to appear. */
    private static final long WARNING_MILLIS_MAX = 200;

    final Session session;
    final Acquisition acquisition;
    final Hold hold;
    /** All locks of the request, in its order. Through this list, each of them keeps the hold from counting as forgotten. */
    final List<Lock> all;
    /** The position of this lock in that list. */
    private final int part;
    private final long token;
    private final int slot;

    /** Creates the first lock of a request, together with any others. */
    Lock(Session session, Acquisition acquisition) {
        this(session, acquisition, new ArrayList<>(1));
        while (all.size() < acquisition.names.size()) {
            new Lock(session, acquisition, all);
        }
    }

    /** Creates the next lock of a request, and adds it to {@code all}. */
    private Lock(Session session, Acquisition acquisition, List<Lock> all) {
        this.session = session;
        this.acquisition = acquisition;
        this.all = all;
        part = all.size();
        hold = part == 0 ? new Hold(this, acquisition, session.forgotten.queue) : all.get(0).hold;
        token = acquisition.grantOf(part).number("token");
        slot = (int) acquisition.grantOf(part).number("slot");
        all.add(this);
    }

    /** Returns the name of the lock. */
    @Override
    public String name() {
        return acquisition.isSet() ? acquisition.names.get(part) : acquisition.name;
    }

    /** Returns the fencing token. Send it with every write, and let your storage reject tokens below the highest one so far. */
    @Override
    public long token() {
        noteUseOfToken();
        return token;
    }

    /** Returns the slot of a semaphore, from 0. Each slot has its own tokens. */
    @Override
    public int slot() {
        return slot;
    }

    /**
     * Returns the signed proof of the grant, for services that verify it. It is empty if the cluster has no key. Call this for each
     * request, because a rotation of the cluster key replaces it.
     */
    @Override
    public String sequencer() {
        noteUseOfToken();
        return acquisition.grantOf(part).text("sequencer");
    }

    @Override
    boolean isAfterRelease() {
        return acquisition.isAfterRelease;
    }

    /** Returns whether you can still rely on the lock. It only reads the clocks, and is correct right after a pause of the JVM. */
    @Override
    public boolean isHeld() {
        return remainingMillis() > 0;
    }

    /** Returns how long you can rely on the lock without another renewal. It is zero if the lock is lost or closed. */
    public Duration remaining() {
        return Duration.ofMillis(remainingMillis());
    }

    /**
     * Throws unless {@link #isHeld} is true. Call it before each step of your work.
     *
     * @throws LockLostException if the lock is lost or closed
     */
    @Override
    public void check() {
        synchronized (session) {
            if (!isHeld()) {
                throw new LockLostException(acquisition.name, Objects.requireNonNullElse(hold.lostReason, "it was released"));
            }
        }
    }

    /** Runs the action once in a background thread when the lock is lost, or now if it is already lost. Closing isn't a loss. */
    public void onLost(Runnable action) {
        Objects.requireNonNull(action, "action");
        Threads threads = session.nodes.threads;
        listen(() -> threads.execute(action));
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
        close(Palisade.CALL_MILLIS_MAX + 1_000);
    }

    @Override
    public String toString() {
        return "Lock[name=" + name() + ", token=" + token + ", slot=" + slot + "]";
    }

    @Override
    boolean isShared() {
        Json request = Json.parse(acquisition.json);
        return (acquisition.isSet() ? request.list("locks", Json.class).get(part) : request).text("mode").equals("shared");
    }

    @Override
    boolean isReleased() {
        synchronized (session) {
            return hold.isClosed && hold.lostReason == null && acquisition.released.getNow(null) == null;
        }
    }

    @Override
    void lose(String reason) {
        synchronized (session) {
            if (isHeld()) {
                session.forgotten.end(session, hold, reason);
            }
        }
    }

    @Override
    Json ask(Question question) throws InterruptedException {
        return question.ask(session.nodes);
    }

    /** Waits for the release for at most this time. It then continues in the background. */
    void close(long millis) {
        Moment started = Moment.now();
        String reason;
        boolean releases;
        synchronized (session) {
            if (hold.isClosed) {
                return;
            }
            reason = isHeld() ? null : hold.lostReason;
            releases = hold.awaitsClose(session);
            hold.isClosed = true;
            // The application may have given up on a write that can still arrive. The lock-delay gives that write time to
            // finish, and the release of a lost lock would skip the lock-delay.
            if (releases) {
                session.release(acquisition);
            }
            Reference.reachabilityFence(this);
        }
        if (releases) {
            String lateReason = Background.await(acquisition.released, millis);
            reason = reason == null ? lateReason : reason;
        }
        if (session.poller.pauseReport != null) {
            session.poller.pauseReport.await(millis - started.ageMillis());
        }
        if (acquisition.warning != null) {
            Background.await(acquisition.warning, Math.min(WARNING_MILLIS_MAX, millis - started.ageMillis()));
        }
        if (reason != null) {
            throw new LockLostException(acquisition.name, reason);
        }
    }

    private long remainingMillis() {
        synchronized (session) {
            long leaseMillis = session.poller.check();
            long holdMillis = session.checkHoldMax(acquisition);
            return hold.isLive() ? Math.min(leaseMillis, holdMillis) : 0;
        }
    }

    private void noteUseOfToken() {
        hold.hasGivenToken = true;
        // Without this, the lock could become garbage before the flag is set.
        Reference.reachabilityFence(this);
    }

    private void listen(Runnable listener) {
        synchronized (session) {
            if (isHeld()) {
                hold.listeners.add(listener);
            } else if (!hold.isClosed) {
                listener.run();
            }
            Reference.reachabilityFence(this);
        }
    }
}
