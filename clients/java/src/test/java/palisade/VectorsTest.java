package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.ProtocolException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.Test;

/** Checks the client against clients/vectors.json, which has test cases for the rules that all clients share. */
public class VectorsTest {
    @Test
    public void renewalIsDueBeforeTheLeaseEnds() throws IOException {
        for (Json vector : read("lease")) {
            long renew = vector.number("renew_ms");
            assertEquals(renew, new Lease(at(0), vector.number("safe_ms"), renew).millisUntilRenewal(at(0)));
            var first = new Lease(at(0), vector.number("first_safe_ms"), renew);
            assertTrue(first.millisUntilRenewal(at(0)) < first.safeMillis());
        }
    }

    @Test
    public void remainingTimeFollowsTheFasterClock() throws IOException {
        for (Json vector : read("remaining")) {
            List<Long> steady = vector.list("steady", Long.class);
            List<Long> wall = vector.list("wall", Long.class);
            var lease = new Lease(new Moment(steady.get(0), wall.get(0)), vector.number("safe_ms"), 0);
            long remaining = lease.remainingMillis(new Moment(steady.get(1), wall.get(1)));
            assertEquals(vector.text("why"), vector.number("remaining_ms"), remaining);
        }
    }

    @Test
    public void lateResponseKeepsTheLongerLease() throws IOException {
        for (Json vector : read("renewals")) {
            Lease lease = vector.list("answers", Json.class).stream()
                    .map(answer -> new Lease(at(answer.number("sent")), answer.number("safe_ms"), 0))
                    .reduce((current, next) -> current.extend(next, at(0)))
                    .orElseThrow();
            assertEquals(vector.number("safe_until"), lease.remainingMillis(at(0)));
        }
    }

    /** The hedge delay is how long the client waits for one node before it asks the next one as well. */
    @Test
    public void hedgeDelayDependsOnTheTtl() throws IOException {
        for (Json vector : read("hedge_delay")) {
            long ttl = vector.number("ttl_ms");
            assertEquals(vector.number("renew"), Request.of("poll", "", ttl, Request.Kind.IMMEDIATE).hedgeDelayMillis());
            assertEquals(vector.number("poll"), Request.of("poll", "", ttl, Request.Kind.POLL).hedgeDelayMillis());
        }
    }

    @Test
    public void responsesAreClassified() throws IOException {
        for (Json vector : read("answers")) {
            assertEquals(vector.toString(), vector.text("do"), classify(vector));
        }
    }

    private static String classify(Json vector) {
        String body = vector.has("page") ? vector.text("page") : Json.write(Map.of("title", vector.text("title")));
        try {
            return switch (Response.parse(at(0), (int) vector.number("status"), body).kind()) {
                case DONE -> "done";
                case TRANSIENT, UNAUTHENTICATED -> "another node";
                case BUSY -> "timeout";
                case ENDED -> "lost";
                case FAILED -> "error";
            };
        } catch (ProtocolException foreign) {
            return "another node";
        }
    }

    private static List<Json> read(String group) throws IOException {
        List<Json> cases = Json.parse(Files.readString(Path.of("../vectors.json"))).object(group).list("cases", Json.class);
        assertFalse(cases.isEmpty());
        return cases;
    }

    private static Moment at(long millis) {
        return new Moment(millis, millis);
    }
}
