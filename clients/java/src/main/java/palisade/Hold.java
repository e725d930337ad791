package palisade;

import java.lang.ref.ReferenceQueue;
import java.lang.ref.WeakReference;
import java.util.ArrayList;
import java.util.List;

/**
 * The state behind a {@link Lock}, or behind all locks of a set. The session refers to the lock only through this weak reference,
 * so it notices if the application forgets the lock. The monitor of the session guards it.
 */
final class Hold extends WeakReference<Lock> {
    final Acquisition acquisition;
    /** The actions to run when the lock is lost. They run while the monitor is held, so they must not block. */
    final List<Runnable> listeners = new ArrayList<>();
    /** The application has read the token or the sequencer. It may work with them, although it has dropped the lock. */
    volatile boolean hasGivenToken;
    /** Is null until the lock is lost, and never changes afterwards. */
    String lostReason;
    boolean isClosed;
    /** An admin has broken one lock of the set. The others stay held until the application closes them. */
    boolean isPartlyBroken;

    Hold(Lock lock, Acquisition acquisition, ReferenceQueue<Lock> forgotten) {
        super(lock, forgotten);
        this.acquisition = acquisition;
    }

    boolean isLive() {
        return lostReason == null && !isClosed;
    }

    /** Returns whether the cluster keeps a lock until the application closes this hold. */
    boolean awaitsClose(Session session) {
        return isLive() || isPartlyBroken && !isClosed && session.isActive(acquisition);
    }

    /** Marks the lock as lost. It isn't released, because the work may still run and needs the lock-delay. */
    void lose(String reason) {
        if (isLive()) {
            lostReason = reason;
            listeners.forEach(Runnable::run);
        }
    }
}
