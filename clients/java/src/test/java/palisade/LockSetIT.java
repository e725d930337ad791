package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.lang.ref.WeakReference;
import java.sql.Connection;
import java.sql.SQLException;
import java.time.Duration;
import java.util.List;
import java.util.stream.IntStream;
import javax.sql.DataSource;
import org.junit.After;
import org.junit.Rule;
import org.junit.Test;
import org.junit.function.ThrowingRunnable;
import org.junit.rules.TemporaryFolder;
import org.junit.rules.Timeout;
import org.sqlite.SQLiteDataSource;

/** Checks what is specific to Java in requests for several locks. The conformance suite covers their protocol. */
@SuppressWarnings("try")
public class LockSetIT {
    private static final LockOptions NO_DELAY = LockOptions.defaults().lockDelay(Duration.ZERO);

    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    private final Palisade client = Palisade.builder().ttl(Duration.ofMinutes(10)).connect();

    @After
    public void closeClient() {
        client.close();
    }

    @Test
    public void closingOneLockReleasesAll() throws Exception {
        LockSet locks = client.lockAll(List.of("together/b", "together/a"));
        assertEquals(List.of("together/b", "together/a"), locks.locks().stream().map(Lock::name).toList());
        assertRefused("together/c is not among the locks [together/b, together/a]", () -> locks.get("together/c"));
        assertTrue(client.tryLockAll(List.of("together/c", "together/a")).isEmpty());
        locks.get("together/a").close();
        assertFalse(locks.isHeld() || locks.get("together/b").isHeld());
        assertTrue(assertThrows(LockLostException.class, locks::check).detail().contains("[together/b, together/a]"));
        client.tryLockAll(List.of("together/a", "together/b")).orElseThrow().close();
        locks.close();
    }

    @Test
    public void eachLockHasItsOwnMode() throws Exception {
        try (LockSet mixed = client.lockAll(List.of("mode/a"), NO_DELAY.sharedLocks("mode/b"));
             LockSet shared = client.lockAll(List.of("mode/c", "mode/b"), NO_DELAY.shared())) {
            assertEquals(List.of(false, true), mixed.locks().stream().map(Lock::isShared).toList());
            assertEquals(List.of(true, true), shared.locks().stream().map(Lock::isShared).toList());
            assertEquals(mixed.get("mode/b").token(), shared.get("mode/b").token());
        }
    }

    /** The client is closed, so any request that it tried to send would fail with another error. */
    @Test
    public void invalidRequestsFailBeforeTheyAreSent() {
        client.close();
        assertRefused("but got 0", () -> client.lockAll(List.of()));
        assertRefused("but got 65", () -> client.lockAll(IntStream.range(0, 65).mapToObj(String::valueOf).toList()));
        assertRefused("lists a twice", () -> client.lockAll(List.of("a", "b", "a")));
        assertRefused("lists a twice", () -> client.lockAll(List.of("a"), NO_DELAY.sharedLocks("a")));
        assertRefused("remove `capacity`", () -> client.lockAll(List.of("a"), NO_DELAY.capacity(2)));
        assertRefused("only to `lockAll`", () -> client.lock("a", NO_DELAY.sharedLocks("b")));
    }

    @Test
    public void setIsForgottenOnlyWithItsLastLock() throws Exception {
        Lock anchor = client.lock("garbage/anchor");
        Lock[] kept = {client.lockAll(List.of("garbage/a", "garbage/b"), NO_DELAY).get("garbage/b")};
        // Once the client has noticed this later lock, it would have noticed the set too.
        client.lock("garbage/control", NO_DELAY);
        awaitGarbageIsFree("garbage/control");
        assertTrue(kept[0].isHeld());
        var last = new WeakReference<>(kept[0]);
        kept[0] = null;
        awaitGarbageIsFree("garbage/a");
        assertTrue(last.refersTo(null));
        anchor.close();
    }

    @Test
    public void threadThatWaitsForItsOwnLockIsWarned() throws Exception {
        try (var warnings = new Warnings("requests own/");
             LockSet locks = client.lockAll(List.of("own/a", "own/b"));
             Lock reader = client.lock("own/c", NO_DELAY.shared())) {
            assertTrue(TestCluster.start(() -> client.tryLockAll(List.of("own/a", "own/c"))).get().isEmpty());
            assertEquals(List.of(), warnings.all());
            assertTrue(client.tryLock("own/b").isEmpty());
            assertTrue(warnings.await(1).contains("requests own/b, which it has acquired itself"));
            assertTrue(client.tryLockAll(List.of("own/d", "own/c"), Duration.ofSeconds(2)).isEmpty());
            assertTrue(warnings.await(2).contains("requests own/c, which it has acquired itself"));
        }
    }

    @Test
    public void lockOfAPendingRunIsRefused() throws Exception {
        Fence fence = Fence.sqlite("pending/*");
        try (Connection db = openDatabase(fence).getConnection()) {
            db.setAutoCommit(false);
            client.once("pending/job", "1", run -> {
                try (Block block = fence.attach(run.lock())) {
                    Store.execute(db, "INSERT INTO orders VALUES (1)");
                }
            });
            assertRefused("this thread holds pending/job", () -> client.lockAll(List.of("pending/other", "pending/job")));
        }
    }

    /** With its long TTL, the client doesn't learn of the break, so only the database can stop the write. */
    @Test
    public void fencedWriteIsRejectedOnceASuccessorHasClaimed() throws Exception {
        Fence fence = Fence.sqlite("fenced/*");
        DataSource source = openDatabase(fence);
        LockSet locks = client.lockAll(List.of("fenced/a", "fenced/b"), NO_DELAY);
        insert(fence, source, locks.get("fenced/b"));
        TestCluster.breakLock("fenced/b");
        try (Palisade other = Palisade.connect(); Lock successor = other.lock("fenced/b")) {
            insert(fence, source, successor);
        }
        assertThrows(StaleTokenException.class, () -> insert(fence, source, locks.get("fenced/b")));
        assertThrows(LockLostException.class, () -> insert(fence, source, locks.get("fenced/a")));
        assertThrows(LockLostException.class, locks::close);
        try (Connection db = source.getConnection()) {
            assertEquals("2", Store.queryText(db, "SELECT count(*) FROM orders"));
        }
    }

    private DataSource openDatabase(Fence fence) throws Exception {
        var pool = new SQLiteDataSource();
        pool.setUrl("jdbc:sqlite:" + folder.newFile());
        try (Connection db = pool.getConnection()) {
            fence.install(db);
            Store.execute(db, "CREATE TABLE orders (id int)");
        }
        return fence.wrap(pool);
    }

    private static void insert(Fence fence, DataSource source, Lock lock) throws SQLException {
        try (Block block = fence.attach(lock); Connection db = source.getConnection()) {
            Store.execute(db, "INSERT INTO orders VALUES (1)");
        }
    }

    private static void awaitGarbageIsFree(String name) throws Exception {
        TestCluster.await(name + " is free", () -> {
            System.gc();
            return TestCluster.readLock(name).number("token") == 0;
        });
    }

    private static void assertRefused(String text, ThrowingRunnable call) {
        PalisadeException error = assertThrows(PalisadeException.class, call);
        assertEquals("BAD_ARGUMENT", error.name());
        assertTrue(error.detail(), error.detail().contains(text));
    }
}
