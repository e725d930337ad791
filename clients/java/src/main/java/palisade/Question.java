package palisade;

import java.util.Map;

/** A request that belongs to no session. */
record Question(Request request, long timeoutMillis) {
    static final Question STATUS =
            new Question(Request.of("get_status", Json.write(Map.of("local", true)), 0, Request.Kind.IMMEDIATE), Palisade.CALL_MILLIS_MAX);

    Json ask(Nodes nodes) throws InterruptedException {
        Moment started = Moment.now();
        var call = new Call(nodes, request, Call.Persistence.WHILE_REACHABLE, failure -> {});
        Response response = call.sendUntil(() -> started.ageMillis() >= timeoutMillis)
                .orElseThrow(() -> nodes.isClosed ? Session.canceled() : call.failure());
        if (response.kind() != Response.Kind.DONE) {
            throw response.error();
        }
        return response.body();
    }
}
