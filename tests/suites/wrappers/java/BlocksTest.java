package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertThrows;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import javax.sql.DataSource;
import org.junit.Test;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.SingleConnectionDataSource;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;

/** Checks which hold a statement gets, and where that hold claims. */
public class BlocksTest extends Fixture {
    @Test
    public void allBlocksOfTheThreadCount() throws Exception {
        try (Lock first = lock(name); Lock second = lock(name + "/2"); Block outer = fence.attach(first)) {
            try (Block inner = Fence.postgres(name + "/*", name).attach(second)) {
                assertHolds(source, first, second);
                CompletableFuture.runAsync(() -> assertHolds(source)).join();
            }
            assertHolds(source, first);
        }
        assertHolds(source);
    }

    @Test
    public void poolThatIsFullForAMomentIsWaitedFor() throws Exception {
        pool.setMaximumPoolSize(2);
        for (int id : List.of(1, 2)) {
            try (Connection outer = source.getConnection(); Lock lock = lock(name)) {
                outer.setAutoCommit(false);
                Store.execute(outer, "SELECT 1");
                closeSoon(pool.getConnection());
                try (Block block = fence.attach(lock)) {
                    Store.execute(outer, insert(0));
                    jdbc.update(insert(id));
                }
                outer.rollback();
            }
        }
        assertIds(1, 2);
    }

    private static void closeSoon(Connection db) {
        CompletableFuture.delayedExecutor(100, TimeUnit.MILLISECONDS).execute(() -> {
            try {
                db.close();
            } catch (SQLException error) {
                throw new IllegalStateException(error);
            }
        });
    }

    @Test
    public void poolChecksTheBlocksOfAllItsFences() throws Exception {
        Fence other = Fence.postgres(name + "x");
        try (Lock first = lock(name); Lock second = lock(name + "x");
             Block outer = Fence.postgres(name).attach(first); Block inner = other.attach(second)) {
            assertHolds(other.wrap(source), first, second);
            assertHolds(other.wrap(source, second), first, second);
            assertHolds(source, first);
        }
    }

    @Test
    public void statementFromBeforeTheBlockIsFenced() throws Exception {
        Lock lock = lock(name);
        overtake(lock);
        try (Connection db = source.getConnection(); var prepared = db.prepareStatement(insert(1)); var batch = db.createStatement()) {
            batch.addBatch("COMMIT");
            batch.addBatch(insert(2));
            try (Block block = fence.attach(lock)) {
                assertFails("REFUSED", batch::executeBatch);
                assertFails("STALE", prepared::execute);
            }
            assertEquals(0, batch.executeBatch().length);
        }
        assertIds();
    }

    @Test
    public void rejectedClaimFailsOnlyWorkAndCommit() throws Exception {
        Lock lock = lock(name);
        overtake(lock);
        try (Block block = fence.attach(lock); Connection db = source.getConnection()) {
            Store.execute(db, "BEGIN");
            assertFails("STALE", () -> Store.execute(db, insert(1)));
            Store.execute(db, "ROLLBACK");
            manager.rollback(manager.getTransaction(null));
            assertThrows(LockLostException.class, () -> manager.commit(manager.getTransaction(null)));
        }
        assertEquals(0, pool.getHikariPoolMXBean().getActiveConnections());
    }

    @Test
    public void rollbackSucceedsInAnEndedSession() throws Exception {
        Lock lock = lock(name);
        try (Block block = fence.attach(lock); Connection db = source.getConnection()) {
            Store.execute(db, "BEGIN");
            Store.execute(db, insert(1));
            var transaction = manager.getTransaction(null);
            jdbc.update(insert(2));
            overtake(lock);
            manager.rollback(transaction);
            Store.execute(db, "ROLLBACK");
        }
        assertIds();
    }

    @Test
    public void savepointSavesAFailedTransaction() throws Exception {
        try (Lock lock = lock(name); Block block = fence.attach(lock); Connection db = source.getConnection()) {
            db.setAutoCommit(false);
            var savepoint = db.setSavepoint();
            assertThrows(SQLException.class, () -> Store.execute(db, "SELECT 1 / 0"));
            assertThrows(SQLException.class, () -> Store.execute(db, insert(1)));
            db.rollback(savepoint);
            Store.execute(db, insert(2));
            db.commit();
        }
        assertIds(2);
    }

    @Test
    public void claimOnTheOnlyConnectionCommitsNothing() throws Exception {
        try (Lock lock = lock(name); Connection db = fence.wrap(new SingleConnectionDataSource(pool.getJdbcUrl(), false)).getConnection()) {
            db.setAutoCommit(false);
            Store.execute(db, insert(1));
            var savepoint = db.setSavepoint();
            try (Block block = fence.attach(lock)) {
                Store.execute(db, insert(2));
                db.rollback(savepoint);
                Store.execute(db, insert(3));
            }
            assertIds();
            db.commit();
        }
        assertIds(1, 3);
    }

    @Test
    public void threadNeverWaitsForItsOwnClaim() throws Exception {
        try (Connection db = source.getConnection()) {
            db.setAutoCommit(false);
            try (Lock lock = lock(name); Block block = fence.attach(lock)) {
                Store.execute(db, insert(1));
            }
            try (Lock lock = lock(name); Block block = fence.attach(lock)) {
                Store.execute(db, insert(2));
                assertFails("REFUSED", () -> jdbc.update(insert(3)));
                db.commit();
                jdbc.update(insert(4));
            }
        }
        assertIds(1, 2, 4);
    }

    @Test
    public void isolationLevelFromBeforeTheBlockWorks() throws Exception {
        var transaction = manager.getTransaction(null);
        jdbc.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE");
        try (Lock lock = lock(name); Block block = fence.attach(lock)) {
            jdbc.update(insert(1));
        }
        manager.commit(transaction);
        assertIds(1);
    }

    @Test
    public void holdClaimsInEachDatabaseOfARouter() throws Exception {
        direct.execute("CREATE DATABASE java_tenant");
        var tenant = new ThreadLocal<String>();
        var router = new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
                return tenant.get();
            }
        };
        router.setDefaultTargetDataSource(pool);
        router.setTargetDataSources(Map.of("other", new DriverManagerDataSource(url("PGPORT", "java_tenant"))));
        router.afterPropertiesSet();
        DataSource routed = fence.wrap(router);
        try (Lock lock = lock(name); Block block = fence.attach(lock)) {
            assertHolds(routed, lock);
            tenant.set("other");
            new JdbcTemplate(router).execute(fence.schema());
            assertHolds(routed, lock);
        }
    }

    @Test
    public void checkIsNotPreparedBehindPgBouncer() throws Exception {
        var pooled = new DriverManagerDataSource(url("PGBOUNCER_PORT", System.getenv("PGDATABASE")));
        try (Lock lock = lock(name); Connection db = fence.wrap(pooled, lock).getConnection()) {
            for (int round = 0; round < 10; round++) {
                assertNull(Store.queryText(db, "SELECT statement FROM pg_prepared_statements"));
            }
        }
    }

    @Test
    public void protectionCanBeLimitedToARole() throws Exception {
        direct.execute("CREATE ROLE \"java's\"; CREATE TABLE \"it's\" (id int); GRANT ALL ON \"it's\" TO PUBLIC");
        try (Connection db = source.getConnection()) {
            fence.protect(db, List.of("it's"), List.of("java's"));
            Store.execute(db, "DELETE FROM \"it's\"");
            Store.execute(db, "SET SESSION AUTHORIZATION \"java's\"");
            assertEquals("PF428", assertThrows(SQLException.class, () -> Store.execute(db, "DELETE FROM \"it's\"")).getSQLState());
        }
    }

    private static void assertHolds(DataSource source, Lock... locks) {
        String checked = "SELECT lock FROM palisade.palisade_holds(current_setting('palisade.shared', true)) ORDER BY 1";
        assertEquals(Stream.of(locks).map(Lock::name).toList(), new JdbcTemplate(source).queryForList(checked, String.class));
    }
}
