package palisade;

import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Tells the cluster about a pause that has cost a session its locks. */
final class PauseReport {
    private static final long CALL_MILLIS_MAX = 2_000;
    private static final long WAIT_MILLIS_MAX = 500;
    private static final long HEDGE_DELAY_MILLIS = 250;

    private final Moment started = Moment.now();
    private final CompletableFuture<Void> done = new CompletableFuture<>();

    /** Sends the report in the background. With {@code wait_ms}, the poll renews nothing. */
    PauseReport(Session session, long pauseMillis) {
        String body = Json.write(Map.of("key", session.key, "wait_ms", 1, "remaining_ms", 0, "pause_ms", pauseMillis));
        var question = new Question(new Request("poll", body, HEDGE_DELAY_MILLIS, Request.Kind.IMMEDIATE), CALL_MILLIS_MAX);
        Background.daemon(() -> {
            try {
                question.ask(session.nodes);
            } catch (InterruptedException | RuntimeException expected) {
                // The usual response is that the session has expired.
            }
            done.complete(null);
        }).start();
    }

    /** Waits a moment for the response, but at most this long, because a stale holder usually exits next. */
    void await(long millis) {
        Background.await(done, Math.min(millis, WAIT_MILLIS_MAX - started.ageMillis()));
    }
}
