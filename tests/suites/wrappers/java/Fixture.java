package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import com.zaxxer.hikari.HikariDataSource;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import javax.sql.DataSource;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.function.ThrowingRunnable;
import org.junit.rules.Timeout;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;

/** The beans of a Spring application on PostgreSQL, with a new lock name for each test. */
public abstract class Fixture {
    static final Palisade CLIENT = Palisade.connect();

    @Rule
    public final Timeout timeout = Timeout.seconds(60);

    final String name = UUID.randomUUID().toString();
    final Fence fence = Fence.postgres(name, name + "/*");
    final HikariDataSource pool = new HikariDataSource();
    final DataSource source = fence.wrap(pool);
    final JdbcTemplate jdbc = new JdbcTemplate(source);
    final JdbcTemplate direct = new JdbcTemplate(pool);
    final DataSourceTransactionManager manager = new DataSourceTransactionManager(source);

    @Before
    public void open() {
        pool.setJdbcUrl(url("PGPORT", System.getenv("PGDATABASE")));
        pool.setMinimumIdle(0);
        direct.execute("DELETE FROM orders");
    }

    @After
    public void close() {
        pool.close();
    }

    static String url(String portVariable, String database) {
        return "jdbc:postgresql://127.0.0.1:" + System.getenv(portVariable) + "/" + database + "?user=postgres&sslmode=disable";
    }

    static Lock lock(String name) throws InterruptedException {
        return CLIENT.lock(name, LockOptions.defaults().lockDelay(Duration.ZERO));
    }

    static String insert(int id) {
        return "INSERT INTO orders (id) VALUES (" + id + ")";
    }

    /** Claims with a higher token. The holder doesn't know, as if it had been frozen. */
    void overtake(Lock lock) throws InterruptedException {
        direct.queryForList("SELECT palisade_claim(?, ?, 0, ?)", lock.clusterId(), lock.name(), lock.token() + 1_000);
    }

    void assertIds(Integer... ids) {
        assertEquals(List.of(ids), direct.queryForList("SELECT id FROM orders ORDER BY id", Integer.class));
    }

    static void assertFails(String name, ThrowingRunnable action) {
        Exception error = assertThrows(Exception.class, action);
        if (!((error instanceof FenceException ? error : error.getCause()) instanceof FenceException cause && cause.name().equals(name))) {
            throw new AssertionError("expected " + name, error);
        }
    }
}
