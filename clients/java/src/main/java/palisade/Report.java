package palisade;

import java.lang.System.Logger.Level;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Tells the cluster about a rejected write, for {@code palisade incidents}. */
final class Report {
    static final String OPERATION = "report_rejections";
    private static final long WAIT_MILLIS_MAX = 2_000;
    /** The report outlasts the wait, because an election or the first TLS handshake of a JVM can take longer. */
    private static final long CALL_MILLIS_MAX = 10_000;
    /** The cluster counts each copy of a report, so the next node gets one only after a long silence. */
    private static final long HEDGE_DELAY_MILLIS = 1_200;

    private Report() {}

    /** Waits a moment for the response, because a stale holder usually exits next. A failure is only logged. */
    static void send(String resource, Held held, long lowestAccepted) {
        Json claims = held.claims();
        Map<String, Object> stale = Map.of("lock", held.name(), "slot", held.slot(), "token", held.token(),
                "client", claims.text("client"), "session", numberOrZero(claims, "sid"), "number", numberOrZero(claims, "num"),
                "lowest_accepted", lowestAccepted, "count", 1);
        String body = Json.write(Map.of("resource", resource, "stale", List.of(stale)));
        var question = new Question(new Request(OPERATION, body, HEDGE_DELAY_MILLIS, Request.Kind.IMMEDIATE), CALL_MILLIS_MAX);
        // The loss may have interrupted the caller, so another thread sends the report.
        var done = new CompletableFuture<Void>();
        Background.daemon(() -> {
            try {
                held.ask(question);
                done.complete(null);
            } catch (InterruptedException | RuntimeException error) {
                String message = "could not report the rejected write to " + resource + ": " + error.getMessage();
                Background.log(Level.WARNING, message).thenRun(() -> done.complete(null));
            }
        }).start();
        Background.await(done, WAIT_MILLIS_MAX);
    }

    private static long numberOrZero(Json claims, String name) {
        return claims.has(name) ? claims.number(name) : 0;
    }
}
