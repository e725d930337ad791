import com.zaxxer.hikari.HikariDataSource;
import org.springframework.jdbc.core.JdbcTemplate;
import palisade.*;

public class Orders {
    public static void main(String[] arguments) throws Exception {
        try (var pool = new HikariDataSource(); Palisade palisade = Palisade.connect();
             Lock lock = palisade.lock(arguments[0], LockOptions.defaults().lockDelay(java.time.Duration.ZERO))) {
            var env = System.getenv();
            pool.setJdbcUrl("jdbc:postgresql://" + env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE"));
            pool.setUsername(env.get("PGUSER"));
            var jdbc = new JdbcTemplate(pool);
            jdbc.setDataSource(Fence.postgres(arguments[0]).wrap(pool, lock));
            long run = jdbc.queryForObject("SELECT nextval('runs')", Long.class);
            System.out.println("ready");
            jdbc.execute("SELECT wait_for_second_run()"); // This stands for your work.
            jdbc.update("UPDATE orders SET run = ?", run);
        }
    }
}
