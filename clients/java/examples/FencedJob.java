import org.sqlite.SQLiteDataSource;
import palisade.*;

/** Adds 1 to a counter. The database rejects the write if a newer holder of the lock has used it. */
public class FencedJob {
    public static void main(String[] arguments) throws Exception {
        var pool = new SQLiteDataSource();
        pool.setUrl(arguments[0]);
        Fence fence = Fence.sqlite("counters/*");
        try (var db = pool.getConnection()) {
            fence.install(db);
        }
        try (Palisade palisade = Palisade.connect();
             Lock lock = palisade.lock("counters/7");
             var db = fence.wrap(pool, lock).getConnection();
             var sql = db.createStatement()) {
            sql.execute("CREATE TABLE IF NOT EXISTS counters AS SELECT 0 AS total");
            long total;
            try (var row = sql.executeQuery("SELECT total FROM counters")) {
                row.next();
                total = row.getLong("total");
            }
            System.out.println("read " + total + " with token " + lock.token());
            Thread.sleep(3_000); // This stands for your work.
            sql.execute("UPDATE counters SET total = " + (total + 1));
            System.out.println("wrote " + (total + 1));
        }
    }
}
