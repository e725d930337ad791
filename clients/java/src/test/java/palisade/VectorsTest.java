package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.ProtocolException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.ListIterator;
import java.util.Locale;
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

    @Test
    public void eachRequestGetsItsAction() throws IOException {
        for (Json vector : read("decisions")) {
            var flags = EnumSet.allOf(Outcome.Flag.class);
            flags.removeIf(flag -> !Boolean.TRUE.equals(vector.fields().get(lower(flag))));
            var scope = Outcome.Scope.valueOf(vector.text("scope").toUpperCase(Locale.ROOT));
            var outcome = new Outcome(scope, (int) vector.number("status"), vector.text("title"), flags);
            for (Outcome.Item item : Outcome.Item.values()) {
                if (vector.has(lower(item))) {
                    assertEquals(item + " " + vector, vector.text(lower(item)), lower(outcome.decide(item)).replace('_', ' '));
                }
            }
        }
    }

    @Test
    public void onlyRenewalsMakeAReleaseStuck() throws IOException {
        for (Json vector : read("stuck")) {
            boolean isStuck = Outcome.isStuck(at(vector.number("first_failure")), at(vector.number("renewal_sent")), vector.number("ttl_ms"));
            assertEquals(vector.toString(), vector.fields().get("stuck"), isStuck);
        }
    }

    @Test
    public void bootClockIsReadAtMostThreeTimes() throws IOException {
        for (Json vector : read("boot_clock")) {
            ListIterator<?> readings = ((List<?>) vector.fields().get("readings")).listIterator();
            long ahead = Moment.measureBootAhead(vector.number("previous"), () -> readings.next() instanceof List<?> times
                    ? new Moment.Reading((Long) times.get(0), (Long) times.get(1), (Long) times.get(2))
                    : null);
            assertEquals(vector.text("why"), vector.number("boot_ahead"), ahead);
            assertEquals(vector.text("why"), vector.number("used"), readings.nextIndex());
        }
    }

    @Test
    public void invalidKeysAreRefused() throws IOException {
        for (Json vector : read("once_keys")) {
            String key = vector.text("text").repeat((int) vector.number("times"));
            if (Boolean.TRUE.equals(vector.fields().get("valid"))) {
                OnceRecord.checkKey(key);
            } else {
                assertThrows(vector.toString(), PalisadeException.class, () -> OnceRecord.checkKey(key));
            }
        }
    }

    @Test
    public void checkpointDecidesWhetherAJobRuns() throws IOException {
        for (Json vector : read("once_records")) {
            if (vector.text("do").equals("refuse")) {
                assertThrows(vector.toString(), PalisadeException.class, () -> OnceRecord.parse("job", vector.text("checkpoint")));
                continue;
            }
            OnceRecord done = OnceRecord.parse("job", vector.text("checkpoint"));
            assertEquals(vector.text("saved"), done.keys().contains(vector.text("key")) ? "" : done.writeWith(vector.text("key")));
        }
    }

    @Test
    public void newestKeysThatFitAreKept() throws IOException {
        for (Json vector : read("once_limits")) {
            String fill = vector.text("fill");
            var keys = new ArrayList<String>();
            String checkpoint = "";
            for (int run = 0; run < 100; run++) {
                keys.add(run + fill.repeat((100 - String.valueOf(run).length()) / fill.getBytes(UTF_8).length));
                checkpoint = OnceRecord.parse("job", checkpoint).writeWith(keys.get(run));
            }
            assertEquals(keys.subList(100 - (int) vector.number("kept"), 100), OnceRecord.parse("job", checkpoint).keys());
        }
    }

    private static String lower(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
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
