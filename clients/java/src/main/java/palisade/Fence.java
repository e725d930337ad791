package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import javax.sql.DataSource;

/**
 * Makes a database reject the writes of a holder once a newer holder has used it. A fence is immutable, so threads can share it.
 *
 * <pre>{@code
 * try (Lock lock = palisade.lock("orders")) {
 *     DataSource db = Fence.postgres("orders").wrap(pool, lock);
 *     new JdbcTemplate(db).update("UPDATE orders SET state = 'sent'");
 * }
 * }</pre>
 *
 * <p>A rejection throws {@link StaleTokenException}, marks the lock as lost, and is reported to the cluster. With a lock that is
 * known to be lost, each check throws {@link LockLostException} before it reaches the database.
 */
public final class Fence {
    private final Store store;
    private final List<String> patterns;
    /** Is empty if each holder brings the ID of its cluster. */
    private final String cluster;
    private final int capacity;
    private final boolean allowsSharedWriters;
    private final String resource;

    private Fence(Store store, List<String> patterns, String cluster, int capacity, boolean allowsSharedWriters, String resource) {
        this.store = store;
        this.patterns = patterns;
        this.cluster = cluster;
        this.capacity = capacity;
        this.allowsSharedWriters = allowsSharedWriters;
        this.resource = resource;
    }

    /** Returns a fence for PostgreSQL 13 or newer. Each pattern is the name of a lock or of a group of shards, or {@code prefix/*}. */
    public static Fence postgres(String... patterns) {
        return of(new PostgresStore(), patterns);
    }

    /** Works like {@link #postgres}, for MySQL 8.0.29 and MariaDB 10.11 or newer. */
    public static Fence mysql(String... patterns) {
        return of(new MysqlStore(), patterns);
    }

    /** Works like {@link #postgres}, for SQLite 3.37 or newer. */
    public static Fence sqlite(String... patterns) {
        return of(new SqliteStore(), patterns);
    }

    /** Returns a fence that accepts only the holders of this cluster. By default, each cluster has its own high-water marks. */
    public Fence cluster(String id) {
        if (!isClusterId(id)) {
            throw new IllegalArgumentException("the cluster ID must be 32 hex digits in lower case, but is " + id);
        }
        return new Fence(store, patterns, id, capacity, allowsSharedWriters, resource);
    }

    /** Returns a fence that accepts only the slots below this number. By default, it accepts each slot of a semaphore. */
    public Fence capacity(int slots) {
        if (slots < 1) {
            throw new IllegalArgumentException("the capacity must be at least 1, but is " + slots);
        }
        return new Fence(store, patterns, cluster, slots, allowsSharedWriters, resource);
    }

    /** Returns a fence that lets shared holders write. By default, they can only claim. */
    public Fence sharedWriters() {
        return new Fence(store, patterns, cluster, capacity, true, resource);
    }

    /** Returns a fence that has this name in {@code palisade incidents}. The default is the kind of the database. */
    public Fence resource(String name) {
        return new Fence(store, patterns, cluster, capacity, allowsSharedWriters, Objects.requireNonNull(name, "name"));
    }

    /** Returns the SQL that {@link #install} runs, for your migration tool. */
    public String schema() {
        return Store.readSql(store.dialect.label);
    }

    /** Creates or upgrades the SQL of the fence, and keeps the high-water marks. Commit afterwards, unless autocommit is on. */
    public void install(Connection db) throws SQLException {
        store.install(db, schema());
    }

    /**
     * Returns a view of the pool that checks the token in each transaction. It claims before its first statement, and puts a lone
     * statement into a transaction. It refuses what it can't check. The pool itself stays unfenced, and can serve other holds.
     *
     * @throws FenceException if the fence doesn't accept this lock
     */
    public DataSource wrap(DataSource pool, Held held) throws SQLException {
        return new FencedDataSource(Objects.requireNonNull(pool, "pool"), bind(held, true));
    }

    /** Raises the high-water mark to the token, so that earlier holders can't write. Commit this before you read. */
    public void claim(Connection db, Held held) throws SQLException {
        bind(held, false).call(db, Store.Check.CLAIM);
    }

    /** Checks the token at the start of a transaction. It needs an earlier {@link #claim}, and fails outside a transaction. */
    public void share(Connection db, Held held) throws SQLException {
        checkInTransaction(db, held, Store.Check.SHARE);
    }

    /** Works like {@link #share}, but needs no claim. The transactions of the holder then run one after the other. */
    public void admit(Connection db, Held held) throws SQLException {
        checkInTransaction(db, held, Store.Check.ADMIT);
    }

    private void checkInTransaction(Connection db, Held held, Store.Check check) throws SQLException {
        Guard guard = bind(held, true);
        guard.requireHeld();
        store.requireTransaction(db);
        guard.call(db, check);
        store.warnAboutGaps(db);
    }

    private static Fence of(Store store, String... patterns) {
        if (patterns.length == 0) {
            throw new IllegalArgumentException("a fence needs the name of at least one lock");
        }
        return new Fence(store, List.of(patterns), "", Integer.MAX_VALUE, false, store.dialect.label);
    }

    private Guard bind(Held held, boolean writes) throws SQLException {
        if (patterns.stream().noneMatch(pattern -> matches(pattern, held))) {
            String message = held.name() + " does not protect this resource; acquire " + String.join(" or ", patterns);
            throw FenceException.outOfScope("WRONG_LOCK", message);
        }
        if (held.slot() >= capacity) {
            String message = "slot " + held.slot() + " of " + held.name() + " does not exist here, because the capacity is " + capacity;
            throw FenceException.outOfScope("WRONG_SLOT", message);
        }
        if (writes && held.isShared() && !allowsSharedWriters) {
            throw FenceException.outOfScope("WRONG_MODE", held.name() + " is held in shared mode; acquire it exclusively to write");
        }
        return new Guard(store, findCluster(held), resource, held);
    }

    private String findCluster(Held held) throws SQLException {
        // An empty sequencer has no issuer to compare.
        if (!cluster.isEmpty() && held.sequencer().isEmpty()) {
            return cluster;
        }
        try {
            String granting = held.clusterId();
            if (!isClusterId(granting) || !cluster.isEmpty() && !cluster.equals(granting)) {
                String message = "the lock was granted by the cluster " + granting + ", which this resource does not belong to";
                throw FenceException.outOfScope("WRONG_CLUSTER", message);
            }
            return granting;
        } catch (InterruptedException interrupted) {
            Thread.currentThread().interrupt();
            throw FenceException.undecided("the thread was interrupted while it asked for the cluster ID", interrupted);
        }
    }

    private static boolean isClusterId(String text) {
        return text.matches("[0-9a-f]{32}");
    }

    private static boolean matches(String pattern, Held held) {
        if (pattern.equals("*") || pattern.endsWith("/*")) {
            return held.name().startsWith(pattern.substring(0, pattern.length() - 1));
        }
        return held.name().equals(pattern) || held.isShard() && held.name().equals(pattern + "/shards");
    }
}
