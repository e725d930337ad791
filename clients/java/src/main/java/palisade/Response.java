package palisade;

import java.net.ProtocolException;
import java.util.List;
import java.util.Map;
import java.util.Set;

/** The response of a node, and the moment before its request was sent. */
record Response(Moment sent, int status, Json body) {
    private static final Set<String> BUSY_NAMES = Set.of("LOCK_HELD", "LOCK_HAS_WAITERS", "IN_LOCK_DELAY", "WAIT_TIMED_OUT");
    private static final Set<String> ENDED_NAMES = Set.of("NOT_HELD", "ALREADY_ENDED", "REQUEST_TOO_OLD");

    enum Kind {
        DONE,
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

    /** Throws if the message comes from another server, such as a load balancer. */
    static Response parse(Moment sent, int status, String text) throws ProtocolException {
        return parse(sent, status, text, "batch");
    }

    /** Also knows the results of the operations outside a session. */
    static Response parse(Moment sent, int status, String text, String operation) throws ProtocolException {
        try {
            Json body = Json.parse(text);
            // Another server may give these fields other types. Reading them later would throw into the application.
            List.of("title", "detail", "advice").forEach(body::text);
            boolean isResult = switch (operation) {
                case "get_status" -> !body.text("cluster_id").isEmpty();
                case "check_sequencer" -> body.has("result") && !CheckResult.of(body.object("result")).message().isEmpty();
                case "check" -> body.has("results")
                        && body.list("results", Json.class).stream().noneMatch(result -> CheckResult.of(result).message().isEmpty());
                case Standby.OPERATION -> body.has("principal");
                case SlowNodeDetector.OPERATION -> body.has("principals");
                case Observers.OPERATION -> body.has("index") && body.has("changed");
                case Report.OPERATION -> true;
                default -> body.has("granted") || body.has("lock") || body.has("revision");
            };
            if (status == 200 && isResult || status >= 400 && !body.text("title").isEmpty()) {
                return new Response(sent, status, body);
            }
        } catch (IllegalArgumentException notJson) {
            // This gets the same error as a document without a title.
        }
        if (status == 413) {
            // The same request would be too large again, so it must be split.
            return new Response(sent, status, new Json(Map.of("title", "TOO_LARGE", "detail", "a proxy refused the request as too large")));
        }
        throw new ProtocolException("the response has status " + status + ", and does not come from Palisade");
    }

    Kind kind() {
        return classify(status, body.text("title"));
    }

    static Kind classify(int status, String title) {
        if (status == 429 || status >= 500) {
            return Kind.TRANSIENT;
        }
        if (ENDED_NAMES.contains(title)) {
            return Kind.ENDED;
        }
        return switch (status) {
            case 200 -> Kind.DONE;
            case 401 -> Kind.UNAUTHENTICATED;
            case 410 -> Kind.ENDED;
            default -> BUSY_NAMES.contains(title) ? Kind.BUSY : Kind.FAILED;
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
