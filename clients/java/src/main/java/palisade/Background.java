package palisade;

import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/** The thread pool and the logger that all clients in this JVM share. */
final class Background {
    /**
     * Starts each task immediately, because a renewal must never wait behind a call to a frozen node. The number of threads is
     * still limited: {@link Palisade} limits the sessions, and {@link Call} limits the attempts at each node.
     */
    static final Executor THREADS = Executors.newCachedThreadPool(work -> {
        var thread = new Thread(null, work, "palisade", 0, false);
        thread.setDaemon(true);
        return thread;
    });

    private Background() {}

    static void log(System.Logger.Level level, String message) {
        System.getLogger("palisade").log(level, message);
    }
}
