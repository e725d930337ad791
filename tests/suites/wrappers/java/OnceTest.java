package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.sql.Connection;
import org.junit.Test;
import org.springframework.dao.DataAccessException;
import org.springframework.transaction.TransactionException;

/** Runs {@code once} inside a transaction, as a method with {@code @Transactional} does. */
public class OnceTest extends Fixture {
    @Test
    public void commitRecordsAllRunsOfItsTransaction() throws Exception {
        var transaction = manager.getTransaction(null);
        assertTrue(run("a", insert(1)));
        assertFalse(run("a", insert(2)));
        assertTrue(run("b", insert(3)));
        assertTrue(CLIENT.holder(name).isPresent());
        assertThrows(PalisadeException.class, () -> CLIENT.lock(name));
        manager.commit(transaction);
        assertRecorded("a", true);
        assertRecorded("b", true);
        assertIds(1, 3);
    }

    @Test
    public void nextLockTakesOverFromAPendingRun() throws Exception {
        var transaction = manager.getTransaction(null);
        run("a", insert(1));
        try (Lock lock = lock(name + "/2"); Block block = fence.attach(lock)) {
            jdbc.update(insert(2));
        }
        manager.commit(transaction);
        assertRecorded("a", true);
        assertIds(1, 2);
    }

    @Test
    public void rollbackRecordsNothing() throws Exception {
        direct.execute("CREATE FUNCTION add_order() RETURNS void LANGUAGE sql AS '" + insert(1) + "'");
        var transaction = manager.getTransaction(null);
        run("a", "SELECT add_order()");
        manager.rollback(transaction);
        assertRecorded("a", false);
    }

    @Test
    public void failedCommitRecordsNothing() throws Exception {
        direct.execute("CREATE TABLE bills (id int UNIQUE DEFERRABLE INITIALLY DEFERRED)");
        var transaction = manager.getTransaction(null);
        run("a", "INSERT INTO bills VALUES (1), (1)");
        assertThrows(TransactionException.class, () -> manager.commit(transaction));
        assertRecorded("a", false);
    }

    @Test
    public void commitOfAFailedTransactionRecordsNothing() throws Exception {
        var transaction = manager.getTransaction(null);
        run("a", insert(1));
        assertThrows(DataAccessException.class, () -> jdbc.execute("SELECT 1 / 0"));
        manager.commit(transaction);
        assertRecorded("a", false);
    }

    @Test
    public void savepointUndoesOnlyLaterRuns() throws Exception {
        var transaction = manager.getTransaction(null);
        run("a", insert(1));
        Object savepoint = transaction.createSavepoint();
        run("b", insert(2));
        transaction.rollbackToSavepoint(savepoint);
        manager.commit(transaction);
        assertRecorded("a", true);
        assertRecorded("b", false);
    }

    @Test
    public void closeRecordsNothing() throws Exception {
        try (Connection db = source.getConnection()) {
            db.setAutoCommit(false);
            CLIENT.once(name, "a", run -> {
                try (Block block = fence.attach(run.lock())) {
                    Store.execute(db, insert(1));
                }
            });
        }
        assertRecorded("a", false);
    }

    @Test
    public void runWaitsForTheWritesThatAnOrmHasNotSentYet() throws Exception {
        var transaction = manager.getTransaction(null);
        jdbc.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ");
        run("a", "SELECT count(*) FROM orders");
        manager.rollback(transaction);
        assertRecorded("a", false);
    }

    @Test
    public void blockWithoutStatementsJoinsTheOpenTransaction() throws Exception {
        for (boolean commits : new boolean[] {false, true}) {
            var transaction = manager.getTransaction(null);
            assertTrue(CLIENT.once(name, "a", run -> fence.attach(run.lock()).close()));
            assertTrue(jdbc.queryForObject("SELECT current_setting('palisade.shared', true) LIKE '_%'", Boolean.class));
            if (!commits) {
                transaction.setRollbackOnly();
            }
            manager.commit(transaction);
        }
        assertRecorded("a", true);
    }

    private boolean run(String key, String sql) throws Exception {
        return CLIENT.once(name, key, run -> {
            try (Block block = fence.attach(run.lock())) {
                jdbc.execute(sql);
            }
        });
    }

    private void assertRecorded(String key, boolean isRecorded) throws InterruptedException {
        assertTrue(CLIENT.holder(name).isEmpty());
        assertEquals(isRecorded, !CLIENT.once(name, key, run -> {}));
    }
}
