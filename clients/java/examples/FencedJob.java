import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import palisade.Lock;
import palisade.Palisade;

/** Adds 1 to a counter. The database rejects the write if a newer holder of the lock has stored its token. */
public class FencedJob {
    public static void main(String[] arguments) throws Exception {
        try (Palisade palisade = Palisade.connect();
             Connection database = DriverManager.getConnection(arguments[0]);
             var sql = database.createStatement()) {
            sql.execute("CREATE TABLE IF NOT EXISTS counters (id int PRIMARY KEY, total bigint NOT NULL, token bigint NOT NULL)");
            sql.execute("INSERT INTO counters VALUES (7, 0, 0) ON CONFLICT DO NOTHING");

            try (Lock lock = palisade.lock("counters/7")) {
                long token = lock.token();
                // Claim the row before you read it. From now on, the database rejects all earlier holders.
                update(database, "UPDATE counters SET token = ? WHERE id = 7 AND token <= ?", token, token);
                long total;
                try (var row = sql.executeQuery("SELECT total FROM counters WHERE id = 7")) {
                    row.next();
                    total = row.getLong("total");
                }
                System.out.println("read " + total + " with token " + token);
                Thread.sleep(3_000); // This stands for your work.
                update(database, "UPDATE counters SET total = ? WHERE id = 7 AND token = ?", total + 1, token);
                System.out.println("wrote " + (total + 1));
            }
        }
    }

    static void update(Connection database, String sql, long value, long token) throws SQLException {
        try (var statement = database.prepareStatement(sql)) {
            statement.setLong(1, value);
            statement.setLong(2, token);
            if (statement.executeUpdate() == 0) {
                throw new IllegalStateException("the database rejected token " + token + ", because there is a newer holder");
            }
        }
    }
}
