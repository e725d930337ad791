package palisade;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;
import java.util.function.ToLongFunction;

/** The requests of one call of {@code batch}. Only a set can be in two of the lists: its repeat may accompany its start. */
record Batch(List<Acquisition> releases, List<Acquisition> starts, List<Acquisition> acquires) {
    static Batch empty() {
        return new Batch(new ArrayList<>(), new ArrayList<>(), new ArrayList<>());
    }

    int size() {
        return releases.size() + starts.size() + acquires.size();
    }

    /** The caller holds the monitor of the session. */
    Request write(Session session, boolean closes) {
        var acquire = new StringJoiner(",", "[", "]");
        acquires.forEach(each -> acquire.add("{\"number\":" + each.number + "," + each.json.substring(1)));
        var fields = new HashMap<String, Object>(
                Map.of("key", session.key, "close", closes, "first_incomplete", session.firstIncomplete()));
        if (!session.poller.isOpen() && !session.isOver) {
            fields.putAll(Map.of("ttl_ms", session.ttlMillis, "client", session.clientName));
        }
        String start = writeTokens(starts, each -> each.grant.number("token"));
        String release = writeTokens(releases, Acquisition::tokenForRelease);
        String body = "{\"acquire\":" + acquire + ",\"release\":" + release + ",\"start\":" + start + ","
                + Json.write(fields).substring(1);
        boolean mayQueue = acquires.stream().anyMatch(each -> each.waits);
        return Request.of("batch", body, session.ttlMillis, mayQueue ? Request.Kind.MAY_QUEUE : Request.Kind.IMMEDIATE);
    }

    private static String writeTokens(List<Acquisition> acquisitions, ToLongFunction<Acquisition> tokenOf) {
        var list = new StringJoiner(",", "[", "]");
        for (Acquisition each : acquisitions) {
            list.add("{\"number\":" + each.number + ",\"token\":" + tokenOf.applyAsLong(each) + "}");
        }
        return list.toString();
    }
}
