package palisade;

import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.time.Instant;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import javax.sql.DataSource;
import org.junit.Test;
import org.springframework.jdbc.datasource.DriverManagerDataSource;

/** Checks which open transactions of a released hold get the grace period, in PostgreSQL and MySQL. */
public class GraceTest {
    /** The grace period is 30 s. */
    private static final Duration WAIT_MAX = Duration.ofSeconds(25);
    /** Without a grace period, a claim ends a session after 1 s. */
    private static final long WORK_MILLIS = 2_500;

    private final String url = System.getenv("JDBC_URL");
    private final String name = UUID.randomUUID().toString();
    private final Fence fence = url.startsWith("jdbc:postgresql") ? Fence.postgres(name) : Fence.mysql(name);
    private final DataSource source = fence.wrap(new DriverManagerDataSource(url));

    @Test
    public void threadDoesNotWaitForItsOwnTransaction() throws Exception {
        try (Connection own = source.getConnection()) {
            try (Lock lock = Fixture.lock(name)) {
                beginIn(lock, own);
            }
            claimSoon();
            Future<?> other;
            try (Lock lock = Fixture.lock(name)) {
                other = commitLater(lock);
            }
            // The first transaction has been ended, so it is no reason to cut the grace period again.
            claimSoon();
            other.get();
            assertThrows(SQLException.class, own::commit);
        }
    }

    @Test
    public void otherThreadKeepsItsGraceBesideTheCallersOwn() throws Exception {
        try (Connection own = source.getConnection()) {
            Future<?> other;
            try (Lock lock = Fixture.lock(name)) {
                beginIn(lock, own);
                other = commitLater(lock);
            }
            claimSoon();
            other.get();
            assertThrows(SQLException.class, own::commit);
        }
    }

    private void beginIn(Lock lock, Connection db) throws SQLException {
        try (Block block = fence.attach(lock)) {
            db.setAutoCommit(false);
            Store.execute(db, "SELECT count(*) FROM orders");
        }
    }

    private Future<?> commitLater(Lock lock) throws InterruptedException {
        var begun = new CountDownLatch(1);
        Callable<Object> work = () -> {
            try (Connection db = source.getConnection()) {
                beginIn(lock, db);
                begun.countDown();
                Thread.sleep(WORK_MILLIS);
                db.commit();
            } finally {
                begun.countDown();
            }
            return null;
        };
        var task = new FutureTask<>(work);
        new Thread(task).start();
        begun.await();
        return task;
    }

    private void claimSoon() throws Exception {
        Instant deadline = Instant.now().plus(WAIT_MAX);
        try (Lock lock = Fixture.lock(name); Block block = fence.attach(lock); Connection db = source.getConnection()) {
            Store.execute(db, "SELECT 1");
        }
        assertTrue("the claim has waited for its own thread", Instant.now().isBefore(deadline));
    }
}
