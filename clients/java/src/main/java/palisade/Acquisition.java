package palisade;

import java.util.List;
import java.util.concurrent.CompletableFuture;

/** One request for a lock or a {@link LockSet}, from the call until the release. The monitor of its session guards it. */
final class Acquisition {
    enum Decision {
        GRANTED,
        BUSY,
        /** The request or its session has ended before the grant, so it is safe to start again. */
        ENDED,
        /** The JVM is about to exit, so the request has left the queue. */
        POSTPONED,
        FAILED
    }

    /** This much comes off a limited hold, because the cluster's clock may run faster. */
    private static final long DRIFT_PERCENT = 1;

    /** The name of the lock, or a list of the set's names for messages. */
    final String name;
    /** The locks of a set in the order of its request. It is empty for a single lock. */
    final List<String> names;
    /** The request without its number. */
    final String json;
    final boolean waits;
    /** 0 if the hold has no limit. */
    final long holdMaxMillis;
    final Thread caller = Thread.currentThread();
    final CompletableFuture<Decision> decided = new CompletableFuture<>();
    /** Completes after the release. It has the reason if the lock was lost before, and otherwise null. */
    final CompletableFuture<String> released = new CompletableFuture<>();
    long number;
    /** The request may be in the queue, or has been. An outage doesn't end its wait. */
    boolean isPatient;
    /** The caller is {@code once} with a timeout. */
    boolean isJob;
    boolean wasSent;
    /** The caller's timeout has passed. So the wait ends as soon as the cluster says that the lock is busy. */
    boolean hasTimedOut;
    /** The caller has requested this lock again while it held it. */
    boolean wasRequestedAgain;
    /** A log entry at which the acquisition waited or held. It is 0 until the cluster has responded. */
    long index;
    /** For a set, this is the grant of its first lock. */
    volatile Json grant;
    /** The grant of each lock of a set. It is null before the grant, and for a single lock. */
    volatile List<Json> parts;
    /** The last repeat of a granted set's request has failed, so the next poll repeats it again. */
    boolean needsRepeat;
    /** The previous holder has released the lock. */
    volatile boolean isAfterRelease;
    /** When the start of a limited hold was first sent, or null. The cluster counts from its arrival, so it ends the hold later. */
    Moment startSent;
    /** Is null until the caller gets the lock. */
    Hold hold;
    /** Keeps the lock from becoming garbage until its caller has it. */
    Lock lock;
    /** When the release first failed, or null. */
    Moment firstFailure;
    /** Completes when the logger has the warning about a failed release. It is null if there is none. */
    volatile CompletableFuture<Void> warning;
    /** The reason for {@code FAILED}. */
    PalisadeException error;

    Acquisition(String name, String json, boolean waits, long holdMaxMillis) {
        this(name, List.of(), json, waits, holdMaxMillis);
    }

    Acquisition(String name, List<String> names, String json, boolean waits, long holdMaxMillis) {
        this.name = name;
        this.names = names;
        this.json = json;
        this.waits = waits;
        this.holdMaxMillis = holdMaxMillis;
    }

    boolean isSet() {
        return !names.isEmpty();
    }

    /** Returns the names of all requested locks, also if this isn't a set. */
    List<String> locks() {
        return isSet() ? names : List.of(name);
    }

    Json grantOf(int part) {
        return isSet() ? parts.get(part) : grant;
    }

    /** Returns the token with which to release the locks. 0 cancels the request, whichever tokens it has. */
    long tokenForRelease() {
        long token = grant == null ? 0 : grant.number("token");
        boolean cancels = isSet() && (hold == null || parts.stream().anyMatch(part -> part.number("token") != token));
        return cancels ? 0 : token;
    }

    String describe() {
        return (isJob ? "the job " : "the request for ") + name;
    }

    /** Returns the rest of a limited hold. */
    long holdLeftMillis() {
        return startSent == null ? Long.MAX_VALUE : holdMaxMillis - holdMaxMillis * DRIFT_PERCENT / 100 - startSent.millisUntil(Moment.now());
    }
}
