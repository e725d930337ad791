package palisade;

import java.time.Duration;
import java.util.List;

/**
 * The locks of one {@link Palisade#lockAll} call. They are lost and released together, so closing one of them closes them all.
 *
 * <pre>{@code
 * try (LockSet locks = palisade.lockAll(List.of("accounts/1", "accounts/2"))) {
 *     debit(locks.get("accounts/1").token());
 *     credit(locks.get("accounts/2").token());
 * }
 * }</pre>
 */
public final class LockSet implements AutoCloseable {
    private final Lock first;

    LockSet(Lock first) {
        this.first = first;
    }

    /**
     * Returns one of the locks, with its own token and sequencer.
     *
     * @throws PalisadeException with the name {@code BAD_ARGUMENT} if the request didn't include this name
     */
    public Lock get(String name) {
        int part = first.acquisition.names.indexOf(name);
        if (part < 0) {
            throw PalisadeException.badArgument(name + " is not among the locks " + first.acquisition.name);
        }
        return first.all.get(part);
    }

    /** Returns the locks in the order of the request, followed by its {@link LockOptions#sharedLocks}. */
    public List<Lock> locks() {
        return List.copyOf(first.all);
    }

    /** Returns whether you can still rely on all the locks. */
    public boolean isHeld() {
        return first.isHeld();
    }

    /** Returns how long you can rely on the locks without another renewal. It is zero if they are lost or closed. */
    public Duration remaining() {
        return first.remaining();
    }

    /**
     * Throws unless {@link #isHeld} is true. Call it before each step of your work.
     *
     * @throws LockLostException if the locks are lost or closed
     */
    public void check() {
        first.check();
    }

    /** Runs the action once when the locks are lost, as {@link Lock#onLost} does. */
    public void onLost(Runnable action) {
        first.onLost(action);
    }

    /** Interrupts the calling thread when the locks are lost, as {@link Lock#interruptOnLoss} does. */
    public void interruptOnLoss() {
        first.interruptOnLoss();
    }

    /**
     * Releases all the locks, as {@link Lock#close} does. If an admin has broken one of them, the others stay held until this call.
     *
     * @throws LockLostException if the locks were lost before this call
     */
    @Override
    public void close() {
        first.close();
    }

    @Override
    public String toString() {
        return "LockSet" + first.all;
    }
}
