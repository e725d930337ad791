package palisade;

import java.util.concurrent.Executor;
import java.util.concurrent.Executors;

/** The threads and the log of all clients. */
final class Background {
    /**
     * Has no queue, because a renewal must never wait behind a call to a frozen node. The limits of {@link Palisade} and
     * {@link Call} bound the number of threads.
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
