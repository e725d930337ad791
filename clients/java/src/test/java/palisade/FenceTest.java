package palisade;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertSame;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.File;
import java.nio.file.Files;
import java.nio.file.Path;
import java.sql.Connection;
import java.sql.SQLException;
import java.util.Base64;
import java.util.HashMap;
import java.util.Map;
import org.junit.Before;
import org.junit.Rule;
import org.junit.Test;
import org.junit.function.ThrowingRunnable;
import org.junit.rules.TemporaryFolder;
import org.sqlite.SQLiteConnection;
import org.sqlite.SQLiteDataSource;

/** Tests the fence on SQLite, with holds from an environment. tests/suites/wrappers covers the other stores and the reports. */
public class FenceTest {
    private static final String CLUSTER = "a".repeat(32);

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    private final Fence fence = Fence.sqlite("orders");
    private final SQLiteDataSource pool = new SQLiteDataSource();

    @Before
    public void install() throws Exception {
        pool.setUrl("jdbc:sqlite:" + folder.newFile());
        try (Connection db = pool.getConnection()) {
            fence.install(db);
            Store.execute(db, "CREATE TABLE orders (id int NOT NULL)");
        }
    }

    @Test
    public void rejectionLosesTheHoldAndDoomsTheCommit() throws Exception {
        Held old = hold(5);
        try (Connection db = connect(old)) {
            Store.execute(db, "INSERT INTO orders VALUES (1)");
            claim(hold(6));
            db.setAutoCommit(false);
            var stale = assertThrows(StaleTokenException.class, () -> Store.execute(db, "DELETE FROM orders"));
            assertEquals("PF412 5 6", stale.getSQLState() + " " + stale.presented() + " " + stale.lowestAccepted());
            assertFalse(old.isHeld());
            assertThrows(LockLostException.class, () -> Store.execute(db, "DELETE FROM orders"));
            assertSame(stale, assertThrows(SQLException.class, () -> db.setAutoCommit(true)));
            db.setAutoCommit(true);
        }
        assertEquals("1", read("SELECT count(*) FROM orders"));
    }

    @Test
    public void secondInstallKeepsTheMarks() throws Exception {
        claim(hold(6));
        try (Connection db = pool.getConnection()) {
            fence.install(db);
            assertThrows(StaleTokenException.class, () -> fence.claim(db, hold(5)));
        }
    }

    @Test
    public void loneReturningCommitsAfterItsLastRow() throws Exception {
        try (Connection db = connect(hold(5))) {
            var rows = db.createStatement().executeQuery("INSERT INTO orders VALUES (1), (2) RETURNING id");
            assertTrue(rows.next() && rows.next());
            assertFalse(rows.next());
            assertEquals("2", read("SELECT count(*) FROM orders"));
        }
    }

    @Test
    public void silentRollbackFailsUntilTheTransactionEnds() throws Exception {
        try (Connection db = connect(hold(5))) {
            db.setAutoCommit(false);
            assertThrows(SQLException.class, () -> Store.execute(db, "INSERT OR ROLLBACK INTO orders VALUES (NULL)"));
            assertFails("CANNOT_DECIDE", () -> Store.execute(db, "INSERT INTO orders VALUES (1)"));
            db.rollback();
            Store.execute(db, "INSERT INTO orders VALUES (2)");
            db.commit();
        }
        assertEquals("2", read("SELECT group_concat(id) FROM orders"));
    }

    @Test
    public void readOnlyTransactionReads() throws Exception {
        pool.getConfig().setExplicitReadOnly(true);
        try (Connection db = connect(hold(5))) {
            db.setReadOnly(true);
            db.setAutoCommit(false);
            assertEquals("5", Store.queryText(db, "SELECT mark FROM palisade_marks"));
            assertThrows(SQLException.class, () -> Store.execute(db, "INSERT INTO orders VALUES (1)"));
        }
    }

    @Test
    @SuppressWarnings("try")
    public void releaseOfTheOutermostSavepointEndsTheCheck() throws Exception {
        try (Connection db = fence.wrap(pool).getConnection()) {
            Store.execute(db, "SAVEPOINT a");
            try (Block block = fence.attach(hold(5))) {
                Store.execute(db, "INSERT INTO orders VALUES (1)");
                Store.execute(db, "RELEASE a");
                claim(hold(6));
                assertFails("STALE", () -> Store.execute(db, "DELETE FROM orders"));
            }
        }
        assertEquals("1", read("SELECT count(*) FROM orders"));
    }

    @Test
    public void noObjectLeadsToTheDriver() throws Exception {
        try (Connection db = connect(hold(5))) {
            assertSame(db, db.createStatement().executeQuery("SELECT 1").getStatement().getConnection());
            assertSame(db, db.getMetaData().getTableTypes().getStatement().getConnection());
            assertFails("REFUSED", () -> db.unwrap(SQLiteConnection.class));
        }
    }

    @Test
    public void plainChecksNeedATransaction() throws Exception {
        try (Connection db = pool.getConnection()) {
            assertFails("CANNOT_DECIDE", () -> fence.admit(db, hold(5)));
            db.setAutoCommit(false);
            fence.admit(db, hold(5));
            db.commit();
        }
        assertEquals("5", read("SELECT mark FROM palisade_marks"));
    }

    @Test
    public void unsafeOrEmptyDatabaseIsRefused() throws Exception {
        pool.setSynchronous("OFF");
        assertFails("CANNOT_DECIDE", () -> claim(hold(5)));
        pool.setUrl("jdbc:sqlite::memory:");
        assertTrue(assertThrows(FenceException.class, () -> claim(hold(5))).getMessage().contains("`install`"));
    }

    @Test
    public void holderOutsideTheScopeIsRefused() throws Exception {
        Held shared = hold(5, "PALISADE_SEQUENCER", sequencer("s"));
        assertFails("WRONG_MODE", () -> fence.wrap(pool, shared));
        fence.sharedWriters().wrap(pool, shared);
        assertFails("WRONG_CLUSTER", () -> fence.cluster("b".repeat(32)).wrap(pool, hold(5)));
        assertFails("WRONG_SLOT", () -> fence.capacity(2).wrap(pool, hold(5, "PALISADE_SLOT", "2")));
        assertFails("WRONG_LOCK", () -> fence.wrap(pool, hold(5, "PALISADE_LOCK", "orders/shards")));
        fence.wrap(pool, hold(5, "PALISADE_LOCK", "orders/shards", "PALISADE_SHARD_COUNT", "4"));
    }

    @Test
    public void holdEndsWithItsSequencerFile() throws Exception {
        File file = folder.newFile();
        Held held = hold(5, "PALISADE_SEQUENCER_FILE", file.getPath());
        held.check();
        assertTrue(file.delete());
        assertThrows(LockLostException.class, held::check);
    }

    @Test
    public void holdTakesANewSequencerFromItsFile() throws Exception {
        Path file = Files.writeString(folder.newFile().toPath(), "new.other.new\n");
        Held held = hold(5, "PALISADE_SEQUENCER", "old.e30.old", "PALISADE_SEQUENCER_FILE", file.toString());
        assertEquals("old.e30.old", held.sequencer());
        Files.writeString(file, "new.e30.new\n");
        assertEquals("new.e30.new", held.sequencer());
    }

    @Test
    public void environmentHasSeveralLocksOrNone() {
        String all = "[{\"lock\":\"b\",\"slot\":1,\"token\":7,\"sequencer\":\"\"}]";
        var environment = Map.of("PALISADE_LOCK", "a", "PALISADE_TOKEN", "5", "PALISADE_HELD", all);
        assertEquals(7, InheritedLock.find(environment, "b").token());
        assertThrows(PalisadeException.class, () -> InheritedLock.find(environment, "c"));
        assertThrows(PalisadeException.class, () -> InheritedLock.find(Map.of(), ""));
        assertThrows(PalisadeException.class, () -> hold(5, "PALISADE_TOKEN", "five"));
    }

    private Connection connect(Held held) throws SQLException {
        return fence.wrap(pool, held).getConnection();
    }

    private void claim(Held held) throws SQLException {
        try (Connection db = pool.getConnection()) {
            fence.claim(db, held);
        }
    }

    private String read(String sql) throws SQLException {
        try (Connection db = pool.getConnection()) {
            return Store.queryText(db, sql);
        }
    }

    /** The context is missing, so a report fails at once and reaches no node. */
    private Held hold(long token, String... namesAndValues) {
        var environment = new HashMap<>(Map.of("PALISADE_LOCK", "orders", "PALISADE_TOKEN", String.valueOf(token),
                "PALISADE_SEQUENCER", sequencer("x"), "PALISADE_CONTEXT", folder.getRoot() + "/missing.json"));
        for (int index = 0; index < namesAndValues.length; index += 2) {
            environment.put(namesAndValues[index], namesAndValues[index + 1]);
        }
        return InheritedLock.find(environment, "");
    }

    private static String sequencer(String mode) {
        String claims = Json.write(Map.of("iss", "palisade:" + CLUSTER, "mode", mode));
        return "header." + Base64.getUrlEncoder().withoutPadding().encodeToString(claims.getBytes(UTF_8)) + ".signature";
    }

    private static void assertFails(String name, ThrowingRunnable action) {
        assertEquals(name, assertThrows(FenceException.class, action).name());
    }
}
