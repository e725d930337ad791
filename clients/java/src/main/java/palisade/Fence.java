package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import javax.sql.DataSource;

/**
 * Makes a database reject the writes of a holder once a newer holder has used it. A fence is immutable, so threads can share it.
 *
 * <pre>{@code
 * Fence fence = Fence.postgres("orders");
 * JdbcTemplate jdbc = new JdbcTemplate(fence.wrap(pool));
 *
 * try (Lock lock = palisade.lock("orders"); Block block = fence.attach(lock)) {
 *     jdbc.update("UPDATE orders SET state = 'sent'");
 * }
 * }</pre>
 *
 * <p>A rejection throws {@link StaleTokenException}, marks the lock as lost, and is reported to the cluster. With a lock that is
 * known to be lost, each check throws {@link LockLostException} before it reaches the database.
 */
public final class Fence {
    final Store store;
    /** Is equal for all fences of the same locks. */
    final Set<String> key;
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
        key = Set.copyOf(patterns);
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
     * The step before {@link #protect(Connection, List, List)}, for PostgreSQL: the tables reject stale tokens, but only count the writes
     * without one. {@code palisade fence status} shows the counts. A table that enforces its rule stays so, until {@link #unprotect}.
     */
    public void report(Connection db, List<String> tables, List<String> roles) throws SQLException {
        store.report(db, tables, ruleFor(roles));
    }

    /** Undoes {@link #report} and {@code protect} in PostgreSQL, for example to reverse a migration. The high-water marks stay. */
    public void unprotect(Connection db, List<String> tables) throws SQLException {
        store.unprotect(db, tables);
    }

    /** Protects tables against all roles, as {@link #protect(Connection, List, List)} does. */
    public void protect(Connection db, String... tables) throws SQLException {
        protect(db, List.of(tables), List.of());
    }

    /**
     * Makes tables refuse each write without a current token of this fence's locks. Call it in a migration, after {@link #install}.
     * Repeating it is harmless. Unless you have set {@link #cluster}, it asks the cluster of {@link Palisade#connect} for its ID.
     *
     * <p>MySQL needs a fence with the whole name of one lock, has no roles, and commits. SQLite can't protect tables.
     *
     * @param roles the roles that need a token; if there are none, all do
     */
    public void protect(Connection db, List<String> tables, List<String> roles) throws SQLException {
        store.protect(db, tables, ruleFor(roles));
    }

    /**
     * Returns the data source for your whole application. Inside a block of {@link #attach}, it checks the token in each transaction,
     * puts a lone statement into a transaction, and refuses what it can't check. Outside, it behaves as the pool does.
     *
     * <p>The result is {@link java.io.Closeable}, and closes the pool.
     */
    public DataSource wrap(DataSource pool) {
        return FencedDataSource.of(Objects.requireNonNull(pool, "pool"), this, null);
    }

    /**
     * Returns a view of the pool that always uses this hold, in all threads. The pool itself stays unfenced, and can serve other holds.
     * Inside a block of {@link #attach}, the view also checks the block's hold if this fence covers it.
     *
     * @throws FenceException if the fence doesn't accept this lock
     */
    public DataSource wrap(DataSource pool, Held held) throws SQLException {
        return FencedDataSource.of(Objects.requireNonNull(pool, "pool"), this, requireWriter(bind(held)));
    }

    /**
     * Fences the calling thread's statements with this hold, until the block is closed. This applies to each pool that is
     * {@linkplain #wrap(DataSource) wrapped} for this lock and kind of database. Each other thread needs its own block.
     *
     * <p>Blocks can be nested, and every enclosing hold is checked too. An enclosing hold stops counting once you have released it
     * without losing it, or if an inner block has a newer hold of the same lock and slot.
     *
     * @throws FenceException if the fence doesn't accept this lock
     */
    public Block attach(Held held) throws SQLException {
        guardOf(held, this);
        return new Block(this, held);
    }

    /** Raises the high-water mark to the token, so that earlier holders can't write. Commit this before you read. */
    public void claim(Connection db, Held held) throws SQLException {
        Guard guard = bind(held);
        guard.requireHeld();
        if (!guard.call(db, Store.Check.CLAIM)) {
            throw FenceException.onReplica("claim " + held.name(), "claim on the primary");
        }
    }

    /** Checks the token at the start of a transaction. It needs an earlier {@link #claim}, and fails outside a transaction. */
    public void share(Connection db, Held held) throws SQLException {
        checkInTransaction(db, held, Store.Check.SHARE);
    }

    /** Works like {@link #share}, but needs no claim. The transactions of the holder then run one after the other. */
    public void admit(Connection db, Held held) throws SQLException {
        checkInTransaction(db, held, Store.Check.ADMIT);
    }

    boolean covers(Block block) {
        return block.fence == this || block.fence.store.dialect == store.dialect && accepts(block.held);
    }

    /** Returns the guard for the writes of a hold. It stays the same for each {@code user}. */
    Guard guardOf(Held held, Object user) throws SQLException {
        return requireWriter(findGuard(held, user));
    }

    /** Works like {@link #guardOf} for a hold around the writing one. It may be shared. Returns null for another slot or cluster. */
    Guard guardOfEnclosing(Held held, Object user) throws SQLException {
        try {
            return findGuard(held, user);
        } catch (FenceException error) {
            if (FenceException.OUT_OF_SCOPE.equals(error.getSQLState())) {
                return null;
            }
            throw error;
        }
    }

    static boolean isPattern(String lock) {
        return lock.equals("*") || lock.endsWith("/*");
    }

    private Guard findGuard(Held held, Object user) throws SQLException {
        Guard known = held.guards.get(user);
        if (known != null) {
            return known;
        }
        Guard created = bind(held);
        return held.guards.computeIfAbsent(user, absent -> created);
    }

    private Guard requireWriter(Guard guard) throws FenceException {
        if (guard.isShared && !allowsSharedWriters) {
            throw FenceException.outOfScope("WRONG_MODE", guard.held.name() + " is held in shared mode; acquire it exclusively to write");
        }
        return guard;
    }

    private Store.Rule ruleFor(List<String> roles) throws SQLException {
        return new Store.Rule(cluster.isEmpty() ? askForCluster() : cluster, key.stream().sorted().toList(), roles);
    }

    private boolean accepts(Held held) {
        return patterns.stream().anyMatch(pattern -> matches(pattern, held));
    }

    private void checkInTransaction(Connection db, Held held, Store.Check check) throws SQLException {
        Guard guard = guardOf(held, this);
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

    private Guard bind(Held held) throws SQLException {
        if (!accepts(held)) {
            String message = held.name() + " does not protect this resource; acquire " + String.join(" or ", patterns);
            throw FenceException.outOfScope("WRONG_LOCK", message);
        }
        if (held.slot() >= capacity) {
            String message = "slot " + held.slot() + " of " + held.name() + " does not exist here, because the capacity is " + capacity;
            throw FenceException.outOfScope("WRONG_SLOT", message);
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
            throw keepInterrupt(interrupted);
        }
    }

    private static String askForCluster() throws SQLException {
        try (Palisade client = Palisade.connect()) {
            String id = client.clusterId();
            if (!isClusterId(id)) {
                throw FenceException.undecided("the cluster has sent the invalid ID " + id, null);
            }
            return id;
        } catch (PalisadeException error) {
            throw new PalisadeException(error.name(), "protecting a table needs the cluster's ID, but " + error.detail(),
                    "Run tests with `palisade dev -- COMMAND`. Otherwise choose a context, or give the fence a cluster.");
        } catch (InterruptedException interrupted) {
            throw keepInterrupt(interrupted);
        }
    }

    private static FenceException keepInterrupt(InterruptedException interrupted) {
        Thread.currentThread().interrupt();
        return FenceException.undecided("the thread was interrupted while it asked for the cluster ID", interrupted);
    }

    private static boolean isClusterId(String text) {
        return text.matches("[0-9a-f]{32}");
    }

    private static boolean matches(String pattern, Held held) {
        if (isPattern(pattern)) {
            return held.name().startsWith(pattern.substring(0, pattern.length() - 1));
        }
        return held.name().equals(pattern) || held.isShard() && held.name().equals(pattern + "/shards");
    }
}
