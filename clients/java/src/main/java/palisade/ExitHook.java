package palisade;

import java.util.Arrays;
import java.util.HashSet;
import java.util.List;

/**
 * Takes the waiters of a session out of their queues when the JVM exits. Otherwise a dead process could get a lock, and the next
 * waiter would wait for its TTL and its lock-delay. It releases no held lock, because the application may still be working.
 *
 * <p>All shutdown hooks run at the same time, and a server finishes its requests in one of them. So this hook first waits for
 * the others. Java doesn't list them, but they are among the threads that didn't run just before the shutdown. If the JVM still
 * runs after this hook, the waiters join their queues again. So a wrong guess never fails a call.
 */
final class ExitHook {
    /** The JVM needs a moment to start all hooks. */
    private static final long START_MILLIS = 50;
    /** Limits the delay of the exit if a new thread isn't a hook. */
    private static final long OTHER_HOOKS_MILLIS_MAX = 10_000;

    private final Session session;
    private final Thread hook = Background.daemon(this::run);
    /** The threads that ran just before the shutdown. It is null unless the session had waiters then. */
    private volatile List<Thread> earlier;

    ExitHook(Session session) {
        this.session = session;
    }

    /** The JVM keeps a hook and its class loader alive, so the hook is only registered while its session lasts. */
    void register() {
        try {
            Runtime.getRuntime().addShutdownHook(hook);
        } catch (IllegalStateException shuttingDown) {
            // The application's own shutdown hooks may need a lock, too.
        }
    }

    void unregister() {
        earlier = null;
        try {
            Runtime.getRuntime().removeShutdownHook(hook);
        } catch (IllegalStateException shuttingDown) {
            // The hook is already running.
        }
    }

    /** Notes which threads run. Call it regularly. */
    void update() {
        List<Thread> threads = session.hasWaiters() ? listThreads() : null;
        if (threads == null && earlier == null) {
            return;
        }
        try {
            // This removes nothing, but throws if hooks may have started, and so may be in the list.
            Runtime.getRuntime().removeShutdownHook(Thread.currentThread());
            earlier = threads;
        } catch (IllegalStateException shuttingDown) {
            // The previous list stays.
        }
    }

    private void run() {
        try {
            awaitOtherHooks();
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
        }
        session.postponeWaits();
        Background.await(session.outbox.whenIdle(), Palisade.CLOSE_MILLIS_MAX);
    }

    private void awaitOtherHooks() throws InterruptedException {
        List<Thread> known = earlier;
        if (known == null) {
            return;
        }
        Moment started = Moment.now();
        Thread.sleep(START_MILLIS);
        var others = new HashSet<>(listThreads());
        known.forEach(others::remove);
        others.removeIf(thread -> thread.isDaemon() || waitsForHooks(thread));
        while (!session.isOver && others.stream().anyMatch(Thread::isAlive) && started.ageMillis() < OTHER_HOOKS_MILLIS_MAX) {
            Thread.sleep(10);
        }
    }

    private static boolean waitsForHooks(Thread thread) {
        return Arrays.stream(thread.getStackTrace()).anyMatch(frame -> frame.getClassName().equals("java.lang.Shutdown"));
    }

    private static List<Thread> listThreads() {
        ThreadGroup root = Thread.currentThread().getThreadGroup();
        while (root.getParent() != null) {
            root = root.getParent();
        }
        var threads = new Thread[2 * root.activeCount()];
        return Arrays.asList(threads).subList(0, root.enumerate(threads));
    }
}
