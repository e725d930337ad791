package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNotEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import javax.sql.DataSource;
import org.junit.Test;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Covers what the wrapper does differently in MySQL. */
public class MysqlTest {
    private static final String URL = System.getenv("JDBC_URL");
    private static final String SESSION = "SELECT connection_id()";
    private static final String TIMEOUT = "SELECT 0 /*M! + @@idle_write_transaction_timeout */";

    private final Fence fence = Fence.mysql("java/*");
    private final DataSource source = fence.wrap(new DriverManagerDataSource(URL));

    @Test
    public void holdClaimsInEachCatalog() throws Exception {
        try (Lock lock = Fixture.lock("java/catalogs"); Connection db = source.getConnection()) {
            String first = db.getCatalog();
            Store.execute(db, "CREATE DATABASE java_tenant");
            db.setCatalog("java_tenant");
            fence.install(db);
            try (Block block = fence.attach(lock)) {
                assertEquals(String.valueOf(lock.token()), Store.queryText(db, "SELECT mark FROM palisade_marks"));
                db.setCatalog(first);
                db.setAutoCommit(false);
                Store.execute(db, Fixture.insert(1));
                Fixture.assertFails("REFUSED", () -> db.setCatalog("java_tenant"));
                Fixture.assertFails("REFUSED", () -> Store.execute(db, "ANALYZE TABLE orders"));
            }
        }
    }

    @Test
    public void replicaServesOnlyReadOnlyTransactions() throws Exception {
        try (Lock lock = Fixture.lock("java/replica"); Connection admin = DriverManager.getConnection(URL)) {
            String mark = "SELECT mark FROM palisade_marks WHERE lock_name = 'java/replica'";
            Store.execute(admin, "CREATE USER java_reader@'127.0.0.1'");
            Store.execute(admin, "GRANT ALL ON " + admin.getCatalog() + ".* TO java_reader@'127.0.0.1'");
            DataSource replica = fence.wrap(new DriverManagerDataSource(URL.replace("user=root", "user=java_reader")), lock);
            try (Connection db = replica.getConnection(); Cleanup restore = () -> Store.execute(admin, "SET GLOBAL read_only = OFF")) {
                Store.execute(admin, "SET GLOBAL read_only = ON");
                assertTrue(assertThrows(FenceException.class, () -> Store.execute(db, mark)).getMessage().contains("replica"));
                db.setReadOnly(true);
                db.setAutoCommit(false);
                assertNull(Store.queryText(db, mark));
                db.setAutoCommit(true);
                db.setReadOnly(false);
                Store.execute(db, "START TRANSACTION READ ONLY");
                assertNull(Store.queryText(db, mark));
                restore.close();
                assertThrows(SQLException.class, () -> Store.execute(db, Fixture.insert(3)));
                Store.execute(db, "ROLLBACK");
                assertEquals(String.valueOf(lock.token()), Store.queryText(db, mark));
            }
        }
    }

    @Test
    public void spareConnectionGetsItsOldTimeoutBack() throws Exception {
        try (var pool = new HikariDataSource(); Lock lock = Fixture.lock("java/spare")) {
            pool.setJdbcUrl(URL);
            pool.setMaximumPoolSize(2);
            try (Connection db = fence.wrap(pool).getConnection()) {
                Store.execute(db, "BEGIN");
                try (Block block = fence.attach(lock)) {
                    Store.execute(db, "SELECT 1");
                }
            }
            try (Connection first = pool.getConnection(); Connection second = pool.getConnection()) {
                assertEquals("0", Store.queryText(first, TIMEOUT));
                assertEquals("0", Store.queryText(second, TIMEOUT));
            }
        }
    }

    @Test
    public void failedRemovalOfTheTokenDiscardsTheConnection() throws Exception {
        try (var pool = new HikariDataSource(); Lock lock = Fixture.lock("java/discarded")) {
            var spoiler = new RemovalSpoiler(URL);
            pool.setDataSource(spoiler);
            pool.setMaximumPoolSize(1);
            DataSource wrapped = fence.wrap(pool);
            String first;
            try (Block block = fence.attach(lock); Connection db = wrapped.getConnection()) {
                first = Store.queryText(db, SESSION);
                spoiler.spoilNext();
            }
            try (Connection db = wrapped.getConnection()) {
                assertNotEquals(first, Store.queryText(db, SESSION));
                try (Block block = fence.attach(lock)) {
                    Store.execute(db, Fixture.insert(4));
                }
                spoiler.spoilNext();
                assertThrows(SQLException.class, () -> Store.execute(db, Fixture.insert(5)));
            }
            try (Connection db = wrapped.getConnection()) {
                assertEquals("4", Store.queryText(db, "SELECT max(id) FROM orders"));
                Store.execute(db, "DELETE FROM orders WHERE id = 4");
            }
        }
    }

    @Test
    public void failedRemovalDiscardsASpareConnection() throws Exception {
        try (var pool = new HikariDataSource(); Lock lock = Fixture.lock("java/spare discarded")) {
            var spoiler = new RemovalSpoiler(URL);
            pool.setDataSource(spoiler);
            pool.setMaximumPoolSize(2);
            try (Connection db = fence.wrap(pool).getConnection()) {
                Store.execute(db, "BEGIN");
                spoiler.spoilNext();
                try (Block block = fence.attach(lock)) {
                    Store.execute(db, "SELECT 1");
                }
                assertTrue(spoiler.spoiled.isClosed());
                Store.execute(db, "COMMIT");
            }
        }
    }

    @Test
    public void beginCommitsAPendingRun() throws Exception {
        try (Connection db = source.getConnection()) {
            Store.execute(db, "BEGIN");
            Job<Exception> job = run -> {
                try (Block block = fence.attach(run.lock())) {
                    Store.execute(db, Fixture.insert(2));
                }
            };
            Fixture.CLIENT.once("java/once", "a", job);
            assertTrue(Fixture.CLIENT.holder("java/once").isPresent());
            Store.execute(db, "BEGIN");
            assertTrue(Fixture.CLIENT.holder("java/once").isEmpty());
            Fixture.CLIENT.once("java/once", "a", job);
            assertEquals("1", Store.queryText(db, "SELECT count(*) FROM orders"));
            Store.execute(db, "ROLLBACK");
        }
    }
}
