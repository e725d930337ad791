package palisade;

import java.util.concurrent.CompletableFuture;

/** One request for a lock, from the call of {@link Palisade#lock} until the release. The monitor of its session guards it. */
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

    final String name;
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
    volatile Json grant;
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
        this.name = name;
        this.json = json;
        this.waits = waits;
        this.holdMaxMillis = holdMaxMillis;
    }

    String describe() {
        return (isJob ? "the job " : "the request for ") + name;
    }

    /** Returns the rest of a limited hold. It is 1 % shorter than at the cluster, whose clock may run faster. */
    long holdLeftMillis() {
        return startSent == null ? Long.MAX_VALUE : holdMaxMillis - holdMaxMillis / 100 - startSent.millisUntil(Moment.now());
    }
}
