package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.sql.Connection;
import java.util.List;
import java.util.Map;
import javax.sql.DataSource;
import org.junit.Test;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.DriverManagerDataSource;
import org.springframework.jdbc.datasource.LazyConnectionDataSourceProxy;
import org.springframework.jdbc.datasource.lookup.AbstractRoutingDataSource;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;

/** Sends reads to a hot standby of PostgreSQL. */
public class StandbyTest extends Fixture {
    private static final String IS_STANDBY = "SELECT pg_is_in_recovery()";
    private static final String MARKS = "SELECT mark FROM palisade_marks WHERE lock = ?";

    private final String standbyUrl = url("STANDBY_PORT", System.getenv("PGDATABASE"));

    @Test
    public void routedReadPostponesTheClaimUntilThePrimary() throws Exception {
        DataSource routed = fence.wrap(new LazyConnectionDataSourceProxy(routeReadsToStandby()));
        var queries = new JdbcTemplate(routed);
        var reading = new TransactionTemplate(new DataSourceTransactionManager(routed));
        reading.setReadOnly(true);
        try (Lock lock = lock(name); Block block = fence.attach(lock)) {
            assertTrue(reading.execute(status -> queries.queryForObject(IS_STANDBY, Boolean.class)));
            assertEquals(List.of(), direct.queryForList(MARKS, Long.class, name));
            assertEquals(List.of(lock.token()), queries.queryForList(MARKS, Long.class, name));
            queries.update(insert(1));
            assertTrue(reading.execute(status -> queries.queryForObject(IS_STANDBY, Boolean.class)));
        }
        assertIds(1);
    }

    @Test
    public void scopeCanBeginInATransactionOnAStandby() throws Exception {
        try (Lock lock = lock(name); Connection db = fence.wrap(new DriverManagerDataSource(standbyUrl)).getConnection()) {
            Store.execute(db, "BEGIN ISOLATION LEVEL REPEATABLE READ");
            Store.execute(db, "SELECT count(*) FROM orders");
            try (Block block = fence.attach(lock)) {
                assertEquals("t", Store.queryText(db, IS_STANDBY));
                Store.execute(db, "COMMIT");
                assertFails("CANNOT_DECIDE", () -> Store.execute(db, "VACUUM orders"));
            }
        }
    }

    @Test
    public void primaryThatIsReadOnlyByDefaultGetsTheClaim() throws Exception {
        var readOnly = new DriverManagerDataSource(pool.getJdbcUrl() + "&options=-c%20default_transaction_read_only=on");
        try (Lock lock = lock(name); Block block = fence.attach(lock)) {
            assertEquals(List.of(lock.token()), new JdbcTemplate(fence.wrap(readOnly)).queryForList(MARKS, Long.class, name));
        }
    }

    private DataSource routeReadsToStandby() {
        var router = new AbstractRoutingDataSource() {
            @Override
            protected Object determineCurrentLookupKey() {
                return TransactionSynchronizationManager.isCurrentTransactionReadOnly();
            }
        };
        router.setTargetDataSources(Map.of(false, pool, true, new DriverManagerDataSource(standbyUrl)));
        router.afterPropertiesSet();
        return router;
    }
}
