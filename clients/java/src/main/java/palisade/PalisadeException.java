package palisade;

/** An error from the cluster, a failed connection, or an invalid context file. */
public sealed class PalisadeException extends RuntimeException permits LockLostException {
    private static final long serialVersionUID = 1;

    static final String TLS_FAILED = "TLS_FAILED";
    static final String UNAUTHENTICATED = "UNAUTHENTICATED";
    static final String UNAVAILABLE = "UNAVAILABLE";

    private final String name;
    private final String detail;
    private final String advice;

    PalisadeException(String name, String detail, String advice) {
        super(name + ": " + detail + (advice.isEmpty() ? "" : ". " + advice));
        this.name = name;
        this.detail = detail;
        this.advice = advice;
    }

    static PalisadeException badArgument(String detail) {
        return new PalisadeException("BAD_ARGUMENT", detail, "");
    }

    /**
     * Returns the stable name of the error, such as {@code PERMISSION_DENIED}. For an error from the cluster,
     * {@code palisade explain NAME} describes it.
     */
    public String name() {
        return name;
    }

    /** Returns what happened, as a text for people. */
    public String detail() {
        return detail;
    }

    /** Returns what to do, as a text for people. It can be empty. */
    public String advice() {
        return advice;
    }
}
