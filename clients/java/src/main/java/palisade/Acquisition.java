package palisade;

import java.util.concurrent.CompletableFuture;

/** One request for a lock, from the call of {@link Palisade#lock} until the release. The monitor of its session guards it. */
final class Acquisition {
    enum Decision {
        GRANTED,
        BUSY,
        /** The request or its session has ended before the grant, so it is safe to start again. */
        ENDED,
        FAILED
    }

    final String name;
    /** The request without its number. */
    final String json;
    final boolean waits;
    final CompletableFuture<Decision> decided = new CompletableFuture<>();
    /** Completes after the release. It has the reason if the lock was lost before, and otherwise null. */
    final CompletableFuture<String> released = new CompletableFuture<>();
    long number;
    /** The request may be in the queue, or has been. An outage doesn't end its wait. */
    boolean isPatient;
    boolean wasSent;
    /** The caller's timeout has passed. So the wait ends as soon as the cluster says that the lock is busy. */
    boolean hasTimedOut;
    /** A log entry at which the acquisition waited or held. It is 0 until the cluster has responded. */
    long index;
    Json grant;
    Lock lock;
    /** The reason for {@code FAILED}. */
    PalisadeException error;

    Acquisition(String name, String json, boolean waits) {
        this.name = name;
        this.json = json;
        this.waits = waits;
    }
}
