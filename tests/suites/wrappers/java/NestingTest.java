package palisade;

import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.sql.Connection;
import org.junit.Test;
import org.springframework.jdbc.core.JdbcTemplate;

/** Covers the kinds of nesting that the shared scenarios can't express. */
public class NestingTest extends Fixture {
    @Test
    public void boundPoolChecksTheEnclosingScope() throws Exception {
        Lock outer = lock(name);
        try (Lock inner = lock(name + "/2"); Block block = fence.attach(outer)) {
            var bound = new JdbcTemplate(fence.wrap(pool, inner));
            bound.update(insert(1));
            overtake(outer);
            assertFails("STALE", () -> bound.update(insert(2)));
            assertTrue(inner.isHeld());
        }
        assertIds(1);
    }

    @Test
    public void transactionOfABoundPoolMaySpanSiblingScopes() throws Exception {
        try (Lock own = lock(name); Lock first = lock(name + "/1"); Lock second = lock(name + "/2");
             Connection db = fence.wrap(pool, own).getConnection()) {
            db.setAutoCommit(false);
            for (Lock sibling : new Lock[] {first, second}) {
                try (Block block = fence.attach(sibling)) {
                    Store.execute(db, insert(1));
                }
            }
            db.commit();
        }
        assertIds(1, 1);
    }

    @Test
    public void outerSharedHoldIsCheckedButCannotWriteAlone() throws Exception {
        Lock shared = CLIENT.lock(name, LockOptions.defaults().shared());
        try (Lock exclusive = lock(name + "/2"); Block outer = fence.sharedWriters().attach(shared)) {
            try (Block inner = fence.attach(exclusive)) {
                jdbc.update(insert(1));
            }
            assertFails("WRONG_MODE", () -> jdbc.update(insert(2)));
            overtake(shared);
            try (Block inner = fence.attach(exclusive)) {
                assertFails("STALE", () -> jdbc.update(insert(3)));
            }
        }
        assertIds(1);
    }

    @Test
    public void eachNestedSlotOfASemaphoreIsChecked() throws Exception {
        LockOptions options = LockOptions.defaults().capacity(2);
        Lock first = CLIENT.lock(name, options);
        try (Palisade other = Palisade.connect(); Lock second = other.lock(name, options);
             Block outer = fence.attach(first); Block inner = fence.attach(second)) {
            jdbc.update(insert(1));
            overtake(first);
            assertFails("STALE", () -> jdbc.execute("VACUUM orders"));
            assertFalse(first.isHeld());
        }
    }

    @Test
    public void outerHoldMayBeReleasedInAnOpenTransaction() throws Exception {
        Lock first = lock(name);
        try (Lock second = lock(name + "/2"); Block outer = fence.attach(first); Block inner = fence.attach(second)) {
            var transaction = manager.getTransaction(null);
            jdbc.update(insert(1));
            first.close();
            jdbc.update(insert(2));
            manager.commit(transaction);
        }
        assertIds(1, 2);
    }

    @Test
    public void siblingsInsideAnOuterScopeAreRefused() throws Exception {
        try (Lock own = lock(name); Lock first = lock(name + "/1"); Lock second = lock(name + "/2"); Block outer = fence.attach(own)) {
            var transaction = manager.getTransaction(null);
            try (Block block = fence.attach(first)) {
                jdbc.update(insert(1));
            }
            try (Block block = fence.attach(second)) {
                assertFails("REFUSED", () -> jdbc.update(insert(2)));
            }
            manager.rollback(transaction);
        }
    }

    @Test
    public void commitFailsInTheScopeOfALostInnerHold() throws Exception {
        Lock lost = lock(name + "/2");
        try (Lock own = lock(name); Block outer = fence.attach(own); Connection db = source.getConnection()) {
            db.setAutoCommit(false);
            Store.execute(db, insert(1));
            lost.lose("the test says so");
            try (Block inner = fence.attach(lost)) {
                assertThrows(LockLostException.class, db::commit);
            }
        }
        assertIds();
    }
}
