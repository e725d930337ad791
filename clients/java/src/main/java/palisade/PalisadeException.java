package palisade;

/** An error of the cluster, of the connection or of the context. */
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

    /** Returns the stable name, such as {@code PERMISSION_DENIED}. {@code palisade explain} describes the cluster's names. */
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
