package palisade;

import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.ObjIntConsumer;

/**
 * The lock and the checkpoint of {@link Once}. While a run waits for its commit, further runs of its thread share the lock.
 * Otherwise the thread would wait for itself.
 */
final class JobLock {
    /** The revisions count within one hold. They keep a delayed copy of a request from overwriting a later one. */
    static final int RESERVE_REVISION = 1;

    /** The key has the thread, the endpoints and the name, because a thread may use several clients of one cluster. */
    private static final Map<List<Object>, JobLock> PENDING = new ConcurrentHashMap<>();

    final Lock lock;
    private final List<Object> owner;
    /** The keys of the runs that need the lock. */
    private final Set<String> keys = new HashSet<>();
    private OnceRecord done;
    private int revision = RESERVE_REVISION;

    JobLock(List<String> endpoints, Lock lock, String key) {
        this.lock = lock;
        owner = ownerOf(endpoints, lock.name());
        keys.add(key);
    }

    /** Returns the lock that the calling thread keeps until a commit, or null. */
    static JobLock findOwn(List<String> endpoints, String name) {
        JobLock pending = PENDING.get(ownerOf(endpoints, name));
        return pending != null && pending.lock.isHeld() ? pending : null;
    }

    static void refuseOwn(List<String> endpoints, String name) {
        if (findOwn(endpoints, name) != null) {
            throw PalisadeException.badArgument(
                    "this thread holds " + name + " until the transaction of its `once` ends; commit or roll back first");
        }
    }

    void keepForThread() {
        PENDING.put(owner, this);
    }

    synchronized boolean has(String key) {
        return keys.contains(key);
    }

    /** Returns false if the last run has just released the lock. */
    synchronized boolean join(String key) {
        return !keys.isEmpty() && keys.add(key);
    }

    synchronized boolean isDone(String key, String checkpoint) {
        if (done == null) {
            done = OnceRecord.parse(lock.name(), checkpoint);
        }
        return done.keys().contains(key);
    }

    /** {@code save} gets the new checkpoint and its revision. */
    void record(String key, ObjIntConsumer<String> save) {
        String checkpoint;
        int next;
        synchronized (this) {
            checkpoint = done.writeWith(key);
            done = OnceRecord.parse(lock.name(), checkpoint);
            next = ++revision;
        }
        save.accept(checkpoint, next);
    }

    /** Releases the lock after the last run, and waits for that for at most this time. */
    void leave(String key, long millis) {
        synchronized (this) {
            keys.remove(key);
            if (!keys.isEmpty()) {
                return;
            }
        }
        PENDING.remove(owner, this);
        try {
            lock.close(millis);
        } catch (LockLostException lost) {
            // Either the key is recorded, so the loss does no harm, or the run has failed already.
        }
    }

    private static List<Object> ownerOf(List<String> endpoints, String name) {
        return Arrays.asList(Thread.currentThread(), endpoints, name);
    }
}
