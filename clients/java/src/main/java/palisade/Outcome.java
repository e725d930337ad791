package palisade;

import java.util.Set;

/**
 * What has happened to a request of a batch. {@link #decide} is the table of decisions that all HTTP clients share; the section
 * {@code decisions} of clients/vectors.json explains its words and has its cases.
 *
 * @param status 0 if the error doesn't come from a node
 */
record Outcome(Scope scope, int status, String title, Set<Flag> flags) {
    /** The shortest time for which a release must fail before the client gives up its session. */
    private static final long STUCK_MILLIS_MIN = 30_000;

    /** Says whether only this request has this outcome, or the whole call. */
    enum Scope { REQUEST, CALL }

    enum Flag { TIMED_OUT, ALONE, SESSION_OVER, STUCK }

    enum Item { TRY, WAIT, PATIENT, RELEASE }

    enum Action { DONE, REPEAT, SPLIT, FAIL, RESTART, LOST, REPORT, GIVE_UP }

    /** Returns whether a release has failed for too long, although the cluster has renewed the session. */
    static boolean isStuck(Moment firstFailure, Moment renewalSent, long ttlMillis) {
        return renewalSent.steadyMillis() - firstFailure.steadyMillis() >= Math.max(ttlMillis, STUCK_MILLIS_MIN);
    }

    Action decide(Item item) {
        Response.Kind kind = Response.classify(status, title);
        if (kind == Response.Kind.DONE) {
            return Action.DONE;
        }
        if (kind == Response.Kind.ENDED && item != Item.RELEASE) {
            return Action.RESTART;
        }
        if (kind == Response.Kind.ENDED) {
            // The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
            boolean isHarmless = scope == Scope.CALL && Set.of("SESSION_CLOSED", "SESSION_EXPIRED").contains(title);
            return isHarmless ? Action.DONE : Action.LOST;
        }
        if (scope == Scope.CALL && (status == 400 || status == 413) && !flags.contains(Flag.ALONE)) {
            return Action.SPLIT;
        }
        boolean isTransient = scope == Scope.REQUEST && kind == Response.Kind.TRANSIENT;
        boolean isOutage = scope == Scope.CALL && title.equals(PalisadeException.UNAVAILABLE);
        return switch (item) {
            case TRY -> isTransient ? Action.REPEAT : Action.FAIL;
            case WAIT -> isTransient || flags.contains(Flag.TIMED_OUT) ? Action.REPEAT : Action.FAIL;
            case PATIENT -> isTransient || flags.contains(Flag.TIMED_OUT) || isOutage ? Action.REPEAT : Action.FAIL;
            case RELEASE -> decideFailedRelease(isTransient);
        };
    }

    /** A session that is still renewed would keep its lock forever, so the release is sent again, or the renewals end. */
    private Action decideFailedRelease(boolean isTransient) {
        if (flags.contains(Flag.SESSION_OVER)) {
            return scope == Scope.REQUEST ? Action.DONE : Action.FAIL;
        }
        if (flags.contains(Flag.STUCK)) {
            return Action.GIVE_UP;
        }
        return isTransient ? Action.REPEAT : Action.REPORT;
    }
}
