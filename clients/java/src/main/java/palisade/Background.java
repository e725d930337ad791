package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ThreadPoolExecutor;

/** Logs in the background, and lets callers wait for work in the background. */
final class Background {
    /** Maximum number of messages that wait for the logger. Further ones are dropped. */
    private static final int MESSAGES_MAX = 1_000;

    /** Calls the logger, which can block on a full pipe. A loss, a grant or a release must not wait for that. */
    private static final Executor LOGGING = new ThreadPoolExecutor(
            0, 1, 1, MILLISECONDS, new ArrayBlockingQueue<>(MESSAGES_MAX), Background::daemon, new ThreadPoolExecutor.DiscardPolicy());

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
                isDoneWithin(result, millis - started.ageMillis());
            } catch (InterruptedException interrupted) {
                wasInterrupted = true;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
        return result.getNow(null);
    }

    /**
     * Replaces {@link CompletableFuture#get}. In a ForkJoinPool, that runs other tasks of the application in the waiting thread.
     * The caller would miss its timeout, and might get a lock for which such a task waits.
     */
    static boolean isDoneWithin(CompletableFuture<?> result, long millis) throws InterruptedException {
        if (result.isDone()) {
            return true;
        }
        var blocker = new Blocker(new CountDownLatch(1), millis);
        result.whenComplete((value, error) -> blocker.done().countDown());
        try {
            ForkJoinPool.managedBlock(blocker);
        } catch (RejectedExecutionException noSpareThread) {
            blocker.block();
        }
        return result.isDone();
    }

    /** The thread inherits no thread-local values and no class loader, because it can outlive the request that starts it. */
    static Thread daemon(Runnable work) {
        var thread = new Thread(null, work, "palisade", 0, false);
        thread.setDaemon(true);
        thread.setContextClassLoader(Background.class.getClassLoader());
        return thread;
    }

    private record Blocker(CountDownLatch done, long millis) implements ForkJoinPool.ManagedBlocker {
        @Override
        public boolean block() throws InterruptedException {
            done.await(millis, MILLISECONDS);
            return true;
        }

        @Override
        public boolean isReleasable() {
            return done.getCount() == 0;
        }
    }
}
