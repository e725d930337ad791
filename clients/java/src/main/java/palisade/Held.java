package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Base64;
import java.util.Collections;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.WeakHashMap;
import java.util.concurrent.ConcurrentHashMap;

/** A lock that this program holds: either a {@link Lock}, or a lock of the {@code palisade} command that has started the program. */
public abstract sealed class Held permits Lock, InheritedLock {
    /** Has a guard for each wrapped pool and each fence that uses this hold, so that a further block doesn't claim again. */
    final Map<Object, Guard> guards = Collections.synchronizedMap(new WeakHashMap<>());
    /** Has an element for each open transaction that carries this hold. */
    final Set<Commit> commits = ConcurrentHashMap.newKeySet();
    private volatile String clusterId;

    Held() {}

    /**
     * Returns the lock of {@code palisade lock}, or the shard of {@code palisade shards}. That command renews and releases it.
     *
     * @throws PalisadeException if the program runs without such a command
     */
    public static Held fromEnvironment() {
        return InheritedLock.find(System.getenv(), "");
    }

    /** Works like {@link #fromEnvironment()}, but chooses one of several locks. */
    public static Held fromEnvironment(String name) {
        return InheritedLock.find(System.getenv(), Objects.requireNonNull(name, "name"));
    }

    /** Returns the name of the lock. */
    public abstract String name();

    /** Returns the fencing token. */
    public abstract long token();

    /** Returns the slot of a semaphore, or the number of a shard. */
    public abstract int slot();

    /** Returns the signed proof of the grant. It is empty if the cluster has no key. */
    public abstract String sequencer();

    /** Returns false once the lock is known to be lost or released. */
    public abstract boolean isHeld();

    /**
     * Throws unless {@link #isHeld} is true.
     *
     * @throws LockLostException if the lock is lost or released
     */
    public abstract void check();

    /** Returns the ID of the cluster that has granted the lock. If the sequencer is empty, this asks a node. */
    public String clusterId() throws InterruptedException {
        if (clusterId == null) {
            String issuer = claims().text("iss");
            clusterId = issuer.isEmpty() ? ask(Question.STATUS).text("cluster_id") : issuer.substring(issuer.indexOf(':') + 1);
        }
        return clusterId;
    }

    boolean isShared() {
        return claims().text("mode").equals("s");
    }

    /** Returns whether the previous holder has released the lock. A claim then waits longer for its commit. */
    abstract boolean isAfterRelease();

    boolean isShard() {
        return false;
    }

    /** Returns whether the program has released the lock while it was still held. */
    boolean isReleased() {
        return false;
    }

    /** Marks the lock as lost, because a store has rejected its token. */
    abstract void lose(String reason);

    /** Sends a request to the cluster that has granted the lock. */
    abstract Json ask(Question question) throws InterruptedException;

    /** Returns the claims of the sequencer without verifying them. An empty sequencer has none. */
    Json claims() {
        String[] parts = sequencer().split("\\.");
        if (parts.length < 2) {
            return new Json(Map.of());
        }
        return Json.parse(new String(Base64.getUrlDecoder().decode(parts[1]), UTF_8));
    }
}
