package palisade;

import java.util.Set;

/** The response of a node, and the moment before its request was sent. */
record Response(Moment sent, int status, Json body) {
    private static final Set<String> BUSY_NAMES = Set.of("LOCK_HELD", "LOCK_HAS_WAITERS", "IN_LOCK_DELAY", "WAIT_TIMED_OUT");

    enum Kind {
        DONE,
        /** The caller waits in the queue, and must repeat the request to stay there. */
        QUEUED,
        /** The lock wasn't free in time. */
        BUSY,
        /** The session or the hold has ended. */
        ENDED,
        /** The same request may succeed later, or at another node. */
        TRANSIENT,
        /** The node doesn't accept the credential. */
        UNAUTHENTICATED,
        /** Any other error. Repeating the request wouldn't help. */
        FAILED
    }

    Kind kind() {
        if (status == 429 || status >= 500) {
            return Kind.TRANSIENT;
        }
        return switch (status) {
            case 200 -> Kind.DONE;
            case 202 -> Kind.QUEUED;
            case 401 -> Kind.UNAUTHENTICATED;
            case 410 -> Kind.ENDED;
            default -> BUSY_NAMES.contains(body.text("title")) ? Kind.BUSY : Kind.FAILED;
        };
    }

    Lease lease() {
        return new Lease(sent, body.number("safe_ms"), body.number("renew_ms"));
    }

    String describeError() {
        return body.text("detail") + " (" + body.text("title") + ")";
    }

    PalisadeException error() {
        return new PalisadeException(body.text("title"), body.text("detail"), body.text("advice"));
    }
}
