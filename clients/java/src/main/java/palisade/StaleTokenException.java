package palisade;

/** A newer holder has used the database. The SQLSTATE is {@code PF412}, and the cause is a {@link LockLostException}. */
public final class StaleTokenException extends FenceException {
    private static final long serialVersionUID = 1;

    private final long presented;
    private final long lowestAccepted;

    StaleTokenException(Held held, long lowestAccepted) {
        super("STALE", "stale token " + held.token() + " of " + held.name() + " (slot " + held.slot() + "), the lowest accepted is "
                + lowestAccepted + "; stop the work, and acquire the lock again",
                "PF412", new LockLostException(held.name(), reason(held)));
        presented = held.token();
        this.lowestAccepted = lowestAccepted;
    }

    static String reason(Held held) {
        return "a database has rejected its stale token " + held.token();
    }

    /** Returns the rejected token. */
    public long presented() {
        return presented;
    }

    /** Returns the token of the newer holder. */
    public long lowestAccepted() {
        return lowestAccepted;
    }
}
