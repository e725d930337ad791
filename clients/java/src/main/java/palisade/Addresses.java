package palisade;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.net.InetAddress;
import java.net.UnknownHostException;
import java.util.List;
import java.util.function.BooleanSupplier;

/** Looks up one host in the background, and remembers its last good addresses. docs/internals/reconnecting.md has the rules. */
final class Addresses {
    /** How long connections wait for a lookup before they use the last good addresses. */
    private static final long PROMPT_MILLIS = 100;
    /** Limits the age of the addresses for a client that can't verify its cluster. */
    private static final long RECENT_MILLIS = 30_000;
    private static final long PREFETCH_MILLIS = 300_000;
    /** How often a waiting connection checks whether it is still needed. */
    private static final long TICK_MILLIS = 25;

    /**
     * The addresses of a host.
     *
     * @param isCurrent they come from a lookup that has just succeeded
     * @param mayBeCached that lookup may have returned an old answer from the JVM's cache
     */
    record Found(List<InetAddress> addresses, boolean isCurrent, boolean mayBeCached) {
        /** Returns false if the caller must verify the cluster there. With TLS, the handshake makes up for the cache. */
        boolean isConfirmed(boolean usesTls) {
            return isCurrent && (usesTls || !mayBeCached);
        }
    }

    private final String host;
    private final boolean isNumeric;
    private final Threads threads;
    private Found last = new Found(List.of(), false, false);
    private Moment asked;
    private Moment ended;
    private boolean isRunning;
    private boolean isRefused;
    private boolean followsRefusal;
    private boolean hasFailed;

    Addresses(String host, Threads threads) {
        this.host = host;
        this.threads = threads;
        isNumeric = HostNames.isNumeric(host);
    }

    synchronized Found resolve(boolean canVerify, BooleanSupplier isCanceled) throws IOException {
        if (isNumeric) {
            return new Found(List.of(InetAddress.getByName(host)), true, false);
        }
        Moment endedBefore = ended;
        start();
        while (ended == endedBefore && !isCanceled.getAsBoolean() && !(isUsable(canVerify) && isLate())) {
            try {
                wait(TICK_MILLIS);
            } catch (InterruptedException interrupted) {
                throw new InterruptedIOException("the DNS lookup of " + host + " was interrupted");
            }
        }
        if (!isUsable(canVerify)) {
            throw new UnknownHostException(describe());
        }
        boolean isNew = ended != endedBefore || followsRefusal;
        if (followsRefusal) {
            isRefused = false;
            followsRefusal = false;
        }
        return new Found(last.addresses(), last.isCurrent() && isUsable(false) && isNew, last.mayBeCached());
    }

    /** Records that another cluster has answered. A later answer from DNS confirms the next connection. */
    synchronized void noteRefusal() {
        isRefused = true;
    }

    /** Finds the addresses before a failover needs them. */
    synchronized void prefetch() {
        if (!isNumeric && (asked == null || asked.ageMillis() > PREFETCH_MILLIS)) {
            start();
        }
    }

    /** Returns a text if the last lookup has failed or the running one is late, and otherwise an empty string. */
    synchronized String trouble() {
        return hasFailed || isLate() ? describe() : "";
    }

    private String describe() {
        return "the DNS lookup of " + host + (hasFailed ? " failed (the host is unknown)" : " is getting no answer");
    }

    private boolean isLate() {
        return isRunning && asked.ageMillis() >= PROMPT_MILLIS;
    }

    private boolean isUsable(boolean canVerify) {
        return !last.addresses().isEmpty() && (canVerify || !hasFailed && ended.ageMillis() < RECENT_MILLIS);
    }

    private void start() {
        if (!isRunning) {
            boolean isFirst = asked == null;
            asked = Moment.now();
            threads.execute(() -> lookUp(isFirst));
            isRunning = true;
        }
    }

    private void lookUp(boolean isFirst) {
        var found = new Found(List.of(), false, false);
        try {
            found = HostNames.lookUp(host, isFirst);
        } finally {
            finish(found);
        }
    }

    private synchronized void finish(Found found) {
        hasFailed = found.addresses().isEmpty();
        if (!hasFailed) {
            last = found;
        }
        followsRefusal = isRefused;
        ended = Moment.now();
        isRunning = false;
        notifyAll();
    }
}
