package palisade;

import java.sql.SQLException;

/** A {@link Fence} hasn't accepted a holder or a statement. Roll back the transaction. */
public sealed class FenceException extends SQLException permits StaleTokenException {
    static final String OUT_OF_SCOPE = "PF403";
    private static final long serialVersionUID = 1;

    private final String name;

    FenceException(String name, String message, String state, Throwable cause) {
        super(name + ": " + message, state, cause);
        this.name = name;
    }

    static FenceException refused(String what) {
        return new FenceException("REFUSED", "the fence cannot check " + what, "0A000", null);
    }

    static FenceException outOfScope(String name, String message) {
        return new FenceException(name, message, OUT_OF_SCOPE, null);
    }

    static FenceException undecided(String message, Throwable cause) {
        return new FenceException("CANNOT_DECIDE", message, "PF500", cause);
    }

    static FenceException onReplica(String action, String advice) {
        return undecided("could not " + action + ", because this server is a standby or a read-only replica; " + advice, null);
    }

    static FenceException noTransaction() {
        return undecided("the check ran outside a transaction, so a newer holder could write before you; begin one first", null);
    }

    static FenceException notInstalled(Throwable cause) {
        return undecided("the database lacks the SQL of the fence; call `install`, unless it has lost its high-water marks", cause);
    }

    /**
     * Returns the stable name of the error: {@code STALE}, {@code REFUSED}, {@code WRONG_CLUSTER}, {@code WRONG_LOCK},
     * {@code WRONG_SLOT}, {@code WRONG_MODE} or {@code CANNOT_DECIDE}.
     */
    public String name() {
        return name;
    }
}
