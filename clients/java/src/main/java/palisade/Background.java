package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeoutException;

/** The thread pool and the logger that all clients in this JVM share. */
final class Background {
    /**
     * Starts each task immediately, because a renewal must never wait behind a call to a frozen node. The number of threads is
     * still limited: a session has at most three calls, and {@link Call} limits the attempts at each node.
     */
    static final Executor THREADS = Executors.newCachedThreadPool(Background::daemon);

    /** Maximum number of messages that wait for the logger. Further ones are dropped. */
    private static final int MESSAGES_MAX = 1_000;

    /** Calls the logger, which can block on a full pipe. A loss, a grant or a release must not wait for that. */
    private static final Executor LOGGING = new ThreadPoolExecutor(
            0, 1, 10, SECONDS, new ArrayBlockingQueue<>(MESSAGES_MAX), Background::daemon, new ThreadPoolExecutor.DiscardPolicy());

    private Background() {}

    /** Returns at once. The result completes when the logger has the message, and never if the message is dropped. */
    static CompletableFuture<Void> log(System.Logger.Level level, String message) {
        return CompletableFuture.runAsync(() -> System.getLogger("palisade").log(level, message), LOGGING);
    }

    /**
     * Returns the result, or null after the time. An interrupt stays set, but doesn't end the wait: it often comes right before
     * the JVM exits.
     */
    static <T> T await(CompletableFuture<T> result, long millis) {
        Moment started = Moment.now();
        boolean wasInterrupted = false;
        while (!result.isDone() && started.ageMillis() < millis) {
            try {
                result.get(millis - started.ageMillis(), MILLISECONDS);
            } catch (InterruptedException interrupted) {
                wasInterrupted = true;
            } catch (ExecutionException | TimeoutException ended) {
                break;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
        return result.getNow(null);
    }

    private static Thread daemon(Runnable work) {
        var thread = new Thread(null, work, "palisade", 0, false);
        thread.setDaemon(true);
        return thread;
    }
}
