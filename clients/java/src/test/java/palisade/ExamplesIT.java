package palisade;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.OutputStream;
import java.io.PrintStream;
import java.sql.DriverManager;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.After;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;
import org.junit.rules.Timeout;

/** Runs the examples and the code of the README, which clients/java/check has compiled. */
public class ExamplesIT {
    @Rule
    public final Timeout timeout = Timeout.seconds(120);

    @Rule
    public final TemporaryFolder folder = new TemporaryFolder();

    private final PrintStream output = System.out;

    @After
    public void restoreOutput() {
        System.setOut(output);
    }

    @Test
    public void readmeAndFirstLockRun() throws Exception {
        start("Readme").get();
        start("FirstLock").get();
        assertTrue(TestCluster.readLock("scheduler").has("previous"));
    }

    @Test
    public void pausedJobCannotWrite() throws Exception {
        String url = "jdbc:sqlite:" + folder.newFile();
        var paused = new CompletableFuture<Void>();
        var resumed = new CompletableFuture<Void>();
        // The job prints a line between its read and its write, so the test can pause it exactly there. Only the first job
        // is paused, because complete() returns true only once.
        System.setOut(new PrintStream(OutputStream.nullOutputStream()) {
            @Override
            public void println(String line) {
                if (line.startsWith("read") && paused.complete(null)) {
                    resumed.join();
                }
            }
        });
        var stale = start("FencedJob", url);
        paused.get();
        TestCluster.breakLock("counters/7");
        start("FencedJob", url).get();
        resumed.complete(null);

        // The FutureTask and reflection each wrap the job's exception.
        Throwable error = assertThrows(ExecutionException.class, stale::get).getCause().getCause();
        assertTrue(error.toString(), error instanceof StaleTokenException || error instanceof LockLostException);
        try (var database = DriverManager.getConnection(url);
             var row = database.createStatement().executeQuery("SELECT total FROM counters")) {
            assertTrue(row.next());
            assertEquals(1, row.getLong("total"));
        }
    }

    @Test
    public void clientAndLockKnowTheirCluster() throws Exception {
        try (Palisade palisade = Palisade.connect(); Lock lock = palisade.lock("examples/cluster")) {
            assertEquals(32, palisade.clusterId().length());
            assertEquals(palisade.clusterId(), lock.clusterId());
        }
    }

    @Test
    public void leaderQueuesAgainAfterALoss() throws Exception {
        String name = "examples/leader";
        var leader = start("Leader", "10.0.0.7:8080");
        try {
            TestCluster.await("there is a leader", () -> TestCluster.readLock(name).number("token") > 0);
            long first = TestCluster.readLock(name).number("token");
            TestCluster.breakLock(name);
            TestCluster.await("it leads again", () -> TestCluster.readLock(name).number("token") > first);
        } finally {
            leader.cancel(true);
        }
    }

    @Test
    public void followerNamesTheLeader() throws Exception {
        try (Palisade other = Palisade.connect(); Lock lock = other.lock("examples/leader", LockOptions.defaults().metadata("other"))) {
            var lines = new LinkedBlockingQueue<String>();
            System.setOut(new PrintStream(OutputStream.nullOutputStream()) {
                @Override
                public void println(String line) {
                    lines.add(line);
                }
            });
            var follower = start("Leader", "10.0.0.8:8080");
            try {
                TestCluster.await("it names the leader", () -> lines.contains("following other"));
            } finally {
                follower.cancel(true);
            }
            TestCluster.awaitQueue(lock.name(), 0);
        }
    }

    /** Uses reflection, because the examples have no package and can't be imported. */
    private static FutureTask<Object> start(String example, String... arguments) {
        var task = new FutureTask<>(() -> Class.forName(example).getMethod("main", String[].class).invoke(null, (Object) arguments));
        new Thread(task).start();
        return task;
    }
}
