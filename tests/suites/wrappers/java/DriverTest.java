package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertSame;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import com.zaxxer.hikari.HikariDataSource;
import java.io.Closeable;
import java.io.StringReader;
import java.io.StringWriter;
import java.sql.Connection;
import java.sql.SQLException;
import org.junit.Test;
import org.postgresql.PGConnection;
import org.postgresql.PGStatement;
import org.postgresql.copy.CopyManager;
import org.postgresql.copy.PGCopyOutputStream;
import org.postgresql.core.BaseConnection;
import org.postgresql.jdbc.PgConnection;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Uses the features of pgJDBC and HikariCP through a wrapped pool. */
public class DriverTest extends Fixture {
    private static final String COPY = "COPY orders (id) FROM STDIN";

    @Test
    public void poolUnwrapsAndClosesOutsideABlock() throws Exception {
        assertTrue(source.isWrapperFor(HikariDataSource.class));
        assertSame(pool, source.unwrap(HikariDataSource.class));
        try (Lock lock = lock(name); Connection db = source.getConnection()) {
            db.unwrap(PgConnection.class).getCopyAPI().copyIn(COPY, new StringReader("1"));
            try (Block block = fence.attach(lock)) {
                assertFails("REFUSED", () -> db.unwrap(PgConnection.class));
                assertFails("REFUSED", () -> source.unwrap(HikariDataSource.class));
            }
            ((Closeable) fence.wrap(pool, lock)).close();
            assertFalse(pool.isClosed());
        }
        ((Closeable) source).close();
        assertTrue(pool.isClosed());
    }

    @Test
    public void keptCopyManagerIsCheckedInEachTransaction() throws Exception {
        Lock lock = lock(name);
        CopyManager copies;
        try (Block block = fence.attach(lock); Connection db = source.getConnection()) {
            db.setAutoCommit(false);
            copies = db.unwrap(PGConnection.class).getCopyAPI();
            copies.copyIn(COPY, new StringReader("1"));
            db.rollback();
            copies.copyIn(COPY, new StringReader("2"));
            assertFails("REFUSED", () -> copies.copyIn("COMMIT; " + COPY));
            db.commit();
            overtake(lock);
            assertFails("STALE", () -> copies.copyIn(COPY, new StringReader("3")));
        }
        assertThrows(SQLException.class, () -> copies.copyIn(COPY, new StringReader("4")));
        assertIds(2);
    }

    @Test
    public void loneCopyCommitsOnlyAtItsEnd() throws Exception {
        try (Lock lock = lock(name); Block block = fence.attach(lock); Connection db = source.getConnection()) {
            var copies = new CopyManager(db.unwrap(BaseConnection.class));
            assertThrows(SQLException.class, () -> copies.copyIn(COPY, new StringReader("no number")));
            copies.copyIn(COPY).cancelCopy();
            try (var stream = new PGCopyOutputStream(db.unwrap(PGConnection.class), COPY)) {
                stream.write('1');
            }
            assertIds(1);
            assertEquals(1, copies.copyOut("COPY orders TO STDOUT", new StringWriter()));
            copies.copyIn(COPY).writeToCopy(new byte[] {'2', '\n'}, 0, 2);
        }
        assertIds(1);
    }

    @Test
    public void castToTheDriversInterfaceStaysFenced() throws Exception {
        Lock lock = lock(name);
        overtake(lock);
        try (Connection db = fence.wrap(new DriverManagerDataSource(pool.getJdbcUrl())).getConnection()) {
            ((PGStatement) db.createStatement()).setPrepareThreshold(1);
            CopyManager copies = ((PGConnection) db).getCopyAPI();
            copies.copyIn(COPY, new StringReader("1"));
            try (Block block = fence.attach(lock)) {
                assertFails("STALE", () -> copies.copyIn(COPY, new StringReader("2")));
            }
        }
        assertIds(1);
    }

    @Test
    public void largeObjectsWorkForACurrentHolder() throws Exception {
        Lock lock = lock(name);
        try (Block block = fence.attach(lock); Connection db = source.getConnection()) {
            db.setAutoCommit(false);
            var objects = db.unwrap(PGConnection.class).getLargeObjectAPI();
            long id = objects.createLO();
            var row = db.createStatement().executeQuery("SELECT " + id + "::oid");
            row.next();
            try (var stream = row.getBlob(1).setBinaryStream(1)) {
                stream.write('a');
            }
            db.commit();
            overtake(lock);
            assertFails("STALE", () -> objects.delete(id));
            assertEquals("\\x61", direct.queryForObject("SELECT lo_get(" + id + ")::text", String.class));
        }
    }

    @Test
    public void plainCallsWorkInAnotherSchema() throws Exception {
        try (Lock lock = lock(name); Connection db = pool.getConnection()) {
            db.setSchema("information_schema");
            fence.claim(db, lock);
            db.setAutoCommit(false);
            fence.share(db, lock);
            fence.admit(db, lock);
        }
    }
}
