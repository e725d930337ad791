package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.sql.Connection;
import javax.sql.DataSource;
import org.junit.Test;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Covers what the wrapper does differently in MySQL. */
public class MysqlTest {
    private final Fence fence = Fence.mysql("java/*");
    private final DataSource source = fence.wrap(new DriverManagerDataSource(System.getenv("JDBC_URL")));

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
