package palisade;

import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.NANOSECONDS;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;

/** The threads of one client. Each of them keeps the class loader of the application alive, so none stays without work. */
final class Threads {
    private static final long IDLE_MILLIS_MAX = 1_000;
    /** Limits the wait for threads that the client can't stop: a listener of the application, or the lookup of a name. */
    private static final long JOIN_MILLIS_MAX = 500;

    private final Set<Thread> created = ConcurrentHashMap.newKeySet();
    /**
     * Starts each task immediately, because a renewal must never wait behind a call to a frozen node. The number of threads is
     * still limited: a session has at most three calls, and {@link Call} limits the attempts at each node.
     */
    private final ThreadPoolExecutor pool =
            new ThreadPoolExecutor(0, Integer.MAX_VALUE, IDLE_MILLIS_MAX, MILLISECONDS, new SynchronousQueue<>(), this::create);

    void execute(Runnable task) {
        pool.execute(task);
    }

    /** Waits until the threads have ended, because a servlet container looks for them right afterwards. Later tasks still run. */
    void close() {
        pool.setKeepAliveTime(1, NANOSECONDS);
        Moment started = Moment.now();
        boolean wasInterrupted = false;
        while (hasOtherThreads() && started.ageMillis() < JOIN_MILLIS_MAX) {
            try {
                Thread.sleep(1);
            } catch (InterruptedException interrupted) {
                wasInterrupted = true;
            }
        }
        if (wasInterrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private boolean hasOtherThreads() {
        return created.stream().anyMatch(thread -> thread != Thread.currentThread() && thread.isAlive());
    }

    private Thread create(Runnable work) {
        created.removeIf(thread -> thread.getState() == Thread.State.TERMINATED);
        Thread thread = Background.daemon(work);
        created.add(thread);
        return thread;
    }
}
