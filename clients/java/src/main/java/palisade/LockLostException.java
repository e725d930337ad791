package palisade;

/** You can no longer rely on a lock, because another client may have it. {@link #name} returns {@code LOCK_LOST}. */
public final class LockLostException extends PalisadeException {
    private static final long serialVersionUID = 1;

    LockLostException(String lock, String reason) {
        super("LOCK_LOST", lock + " is no longer held: " + reason, "Stop the work, and acquire the lock again.");
    }
}
