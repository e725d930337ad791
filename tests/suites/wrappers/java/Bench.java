package palisade;

import java.sql.Connection;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.atomic.LongAdder;
import javax.sql.DataSource;

/** Runs the actor's operation {@code bench}. */
final class Bench {
    interface Blocks {
        /** Returns null if no hold has this label. */
        Block attach(String label) throws SQLException;
    }

    private final DataSource pool;
    private final Json call;
    private final Blocks blocks;
    private final LongAdder transactions = new LongAdder();
    private final LongAdder errors = new LongAdder();

    Bench(DataSource pool, Json call, Blocks blocks) {
        this.pool = pool;
        this.call = call;
        this.blocks = blocks;
    }

    Map<String, Object> run() throws Exception {
        var labels = (List<?>) call.fields().get("holds");
        double seconds = ((Number) call.fields().get("seconds")).doubleValue();
        long end = System.nanoTime() + (long) (seconds * 1e9);
        var workers = new ArrayList<Callable<Void>>();
        for (int index = 0; index < call.number("connections"); index++) {
            String label = Objects.toString(labels.get(index % labels.size()), "none");
            workers.add(() -> repeat(label, end));
        }
        var threads = Executors.newCachedThreadPool();
        try {
            for (var result : threads.invokeAll(workers)) {
                result.get();
            }
        } finally {
            threads.shutdown();
        }
        return Map.of("transactions", transactions.sum(), "errors", errors.sum());
    }

    @SuppressWarnings("try")
    private Void repeat(String label, long endNanos) throws SQLException, InterruptedException {
        List<String> texts = call.list("sql", String.class).stream().map(text -> text.replace("{hold}", label)).toList();
        try (Block block = blocks.attach(label)) {
            while (System.nanoTime() - endNanos < 0) {
                try {
                    runRound(texts);
                    transactions.increment();
                } catch (SQLException | LockLostException error) {
                    errors.increment();
                    Thread.sleep(10);
                }
            }
        }
        return null;
    }

    private void runRound(List<String> texts) throws SQLException {
        String random = String.valueOf(ThreadLocalRandom.current().nextInt(1, 100_001));
        boolean isLone = PoolActor.isSet(call, "lone");
        try (Connection db = pool.getConnection()) {
            if (!isLone) {
                db.setAutoCommit(false);
            }
            for (String text : texts) {
                PoolActor.execute(db, text.replace("{random}", random));
            }
            if (!isLone) {
                db.commit();
            }
        }
    }
}
