package palisade;

import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Follows the holder of a lock, such as the leader of an election. It continues through any outage, and never goes back to an
 * older token. Close it when you no longer need it.
 *
 * <pre>{@code
 * try (HolderObserver observer = palisade.observe("scheduler")) {
 *     while (true) {
 *         System.out.println(observer.next().map(Holder::metadata).orElse("no leader"));
 *     }
 * }
 * }</pre>
 */
public final class HolderObserver implements AutoCloseable {
    final String name;
    /** The cluster's version of {@code latest}, or null before the first result. */
    String version;
    /** Its monitor guards the fields of this observer. */
    private final Observers observers;
    /** Both are null until there is a first one. */
    private Optional<Holder> latest;
    private Optional<Holder> reported;
    /** Why the observer has ended, or null. */
    private PalisadeException error;
    /** Completes at the next change, and is then replaced. */
    private CompletableFuture<Void> changed = new CompletableFuture<>();

    HolderObserver(Observers observers, String name) {
        this.observers = observers;
        this.name = name;
    }

    /**
     * Returns the current holder at the first call, as {@link Palisade#holder} does. Each later call waits until the holder differs
     * from the previous result. If several holders have come and gone in between, it returns only the latest state.
     *
     * @return the holder, or nothing while the lock has none
     * @throws InterruptedException if the thread is interrupted; the observer stays usable
     * @throws PalisadeException if the cluster refuses the request, or with the name {@code CANCELLED} once the observer or its client
     *     is closed; both end the observer
     */
    public Optional<Holder> next() throws InterruptedException {
        while (!Thread.interrupted()) {
            CompletableFuture<Void> nextChange;
            synchronized (observers) {
                if (error != null) {
                    // A new exception has the stack trace of the caller.
                    throw new PalisadeException(error.name(), error.detail(), error.advice());
                }
                if (hasNews()) {
                    reported = latest;
                    return latest;
                }
                nextChange = changed;
            }
            Background.isDoneWithin(nextChange, Long.MAX_VALUE);
        }
        throw new InterruptedException();
    }

    /** Stops observing, and ends a waiting {@link #next}. Any thread may call this, and further calls do nothing. */
    @Override
    public void close() {
        observers.end(this, new PalisadeException("CANCELLED", "the observer of " + name + " was closed", ""));
    }

    @Override
    public String toString() {
        return "HolderObserver[name=" + name + "]";
    }

    // The callers of the other methods hold the monitor.

    void update(String newVersion, Optional<Holder> holder) {
        version = newVersion;
        latest = holder;
        wake();
    }

    void fail(PalisadeException reason) {
        error = reason;
        wake();
    }

    /** Compares the fields one by one. {@link Endpoint#equals} explains why the generated method doesn't fit. */
    private boolean hasNews() {
        if (latest == null || reported == null) {
            return latest != null;
        }
        if (latest.isEmpty() || reported.isEmpty()) {
            return latest.isEmpty() != reported.isEmpty();
        }
        Holder now = latest.get();
        Holder before = reported.get();
        return now.token() != before.token() || !now.client().equals(before.client()) || !now.metadata().equals(before.metadata());
    }

    private void wake() {
        changed.complete(null);
        changed = new CompletableFuture<>();
    }
}
