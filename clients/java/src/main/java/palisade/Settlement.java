package palisade;

import java.lang.System.Logger.Level;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import palisade.Acquisition.Decision;
import palisade.Outcome.Action;
import palisade.Outcome.Flag;
import palisade.Outcome.Item;
import palisade.Outcome.Scope;

/** Does what {@link Outcome#decide} says for each request of a batch. The caller holds the monitor of the session. */
final class Settlement {
    /** The requests that must be sent again. */
    final Batch retry = Batch.empty();
    /** The releases that have succeeded. Their callers are still waiting. */
    final List<Acquisition> released = new ArrayList<>();
    boolean isSplit;
    private final Session session;
    private final Batch batch;
    private final EnumSet<Flag> flags = EnumSet.noneOf(Flag.class);
    private final Map<Long, Result> failures = new HashMap<>();
    /** The result of the requests that aren't in {@code failures}. */
    private Result common = new Result(Scope.REQUEST, 200, null);

    /** {@code error} is null after a success. */
    private record Result(Scope scope, int status, PalisadeException error) {}

    Settlement(Session session, Batch batch) {
        this.session = session;
        this.batch = batch;
        if (batch.size() <= 1) {
            flags.add(Flag.ALONE);
        }
    }

    void apply(Response response) {
        if (response.kind() == Response.Kind.DONE) {
            for (Json failed : response.body().list("failed", Json.class)) {
                var failure = new Response(response.sent(), (int) failed.number("status"), failed);
                failures.put(failed.number("number"), new Result(Scope.REQUEST, failure.status(), failure.error()));
            }
            session.poller.apply(response);
        } else {
            common = new Result(Scope.CALL, response.status(), response.error());
        }
        if (response.kind() == Response.Kind.ENDED) {
            session.abandon(response.describeError());
        }
        settle();
    }

    void fail(PalisadeException error) {
        common = new Result(Scope.CALL, 0, error);
        settle();
    }

    void timeOut(PalisadeException error) {
        flags.add(Flag.TIMED_OUT);
        fail(error);
    }

    private void settle() {
        batch.releases().forEach(this::settleRelease);
        for (Acquisition acquisition : batch.starts()) {
            Action action = settleRequest(acquisition, Item.PATIENT);
            if (action == Action.DONE) {
                session.confirmStart(acquisition);
            } else if (action == Action.REPEAT || action == Action.SPLIT) {
                retry.starts().add(acquisition);
            }
        }
        for (Acquisition acquisition : batch.acquires()) {
            Item wait = acquisition.isPatient ? Item.PATIENT : Item.WAIT;
            boolean isRepeat = acquisition.isSet() && acquisition.hold != null;
            Action action = isRepeat ? settleRepeat(acquisition) : settleRequest(acquisition, acquisition.waits ? wait : Item.TRY);
            if (action == Action.REPEAT || action == Action.SPLIT) {
                retry.acquires().add(acquisition);
            }
        }
    }

    private Action settleRequest(Acquisition acquisition, Item item) {
        Result result = failures.getOrDefault(acquisition.number, common);
        Action action = decide(result, acquisition, item);
        if (action == Action.REPEAT) {
            acquisition.isPatient |= flags.contains(Flag.TIMED_OUT);
            if (result == common && !acquisition.decided.isDone()) {
                session.nodes.outage.report(acquisition.describe(), result.error());
            }
            session.failure = result.error();
        } else if (action == Action.RESTART) {
            session.end(acquisition, Decision.ENDED);
        } else if (action == Action.FAIL && Response.classify(result.status(), result.error().name()) == Response.Kind.BUSY) {
            session.end(acquisition, Decision.BUSY);
        } else if (action == Action.FAIL) {
            session.fail(acquisition, result.error());
        }
        return action;
    }

    /** Settles the request with which a set that its caller already has checks its locks. */
    private Action settleRepeat(Acquisition acquisition) {
        Result result = failures.getOrDefault(acquisition.number, common);
        Action action = decide(result, acquisition, Item.TRY);
        acquisition.needsRepeat = action == Action.FAIL;
        if (action == Action.RESTART) {
            session.sets.losePartly(acquisition, describe(result.error()));
        }
        return action;
    }

    private void settleRelease(Acquisition acquisition) {
        Result result = failures.getOrDefault(acquisition.number, common);
        PalisadeException error = result.error();
        Action action = decide(result, acquisition, Item.RELEASE);
        switch (action) {
            case DONE -> released.add(acquisition);
            case LOST -> acquisition.released.complete(describe(error));
            case SPLIT, REPEAT -> retry.releases().add(acquisition);
            case FAIL -> report(acquisition, error);
            case REPORT -> {
                report(acquisition, error);
                retry.releases().add(acquisition);
            }
            case GIVE_UP -> {
                String reason = "the client gave up its session, because it could not release " + acquisition.name + ": " + describe(error);
                Background.log(Level.WARNING, reason);
                acquisition.released.complete(null);
                session.abandon(reason);
            }
            case RESTART -> throw new IllegalStateException("a release cannot restart");
        }
        if (acquisition.firstFailure == null && (action == Action.REPEAT || action == Action.REPORT)) {
            acquisition.firstFailure = Moment.now();
        }
    }

    private Action decide(Result result, Acquisition acquisition, Item item) {
        EnumSet<Flag> all = flags.clone();
        if (session.isOver) {
            all.add(Flag.SESSION_OVER);
        }
        if (acquisition.firstFailure != null && session.poller.showsStuck(acquisition.firstFailure)) {
            all.add(Flag.STUCK);
        }
        String title = result.error() == null ? "" : result.error().name();
        Action action = new Outcome(result.scope(), result.status(), title, all).decide(item);
        isSplit |= action == Action.SPLIT;
        return action;
    }

    private static void report(Acquisition acquisition, PalisadeException error) {
        if (acquisition.hold != null && !acquisition.released.isDone()) {
            acquisition.warning = Background.log(Level.WARNING,
                    "could not release " + acquisition.name + ", so it may expire after its TTL: " + error.getMessage());
        }
        acquisition.released.complete(null);
    }

    private static String describe(PalisadeException error) {
        return error.detail() + " (" + error.name() + ")";
    }
}
