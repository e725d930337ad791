package palisade;

import java.sql.SQLException;
import java.util.List;
import java.util.Optional;
import javax.sql.DataSource;

/** Asks the usual pools whether they have lent all their connections. JDBC has no interface for that. */
final class PoolSize {
    /** The getters of HikariCP, DBCP, Tomcat, Druid and c3p0. */
    private static final List<String> LENT = List.of("getActiveConnections", "getNumActive", "getActiveCount", "getNumBusyConnections");
    private static final List<String> LIMIT = List.of("getMaximumPoolSize", "getMaxTotal", "getMaxActive", "getMaxPoolSize");

    private PoolSize() {}

    /** Returns false for an unknown pool. */
    static boolean isReached(DataSource pool) {
        int limit = firstNumber(pool, LIMIT);
        return limit > 0 && firstNumber(get(pool, "getHikariPoolMXBean").orElse(pool), LENT) >= limit;
    }

    private static int firstNumber(Object target, List<String> getters) {
        for (String getter : getters) {
            if (get(target, getter).orElse(null) instanceof Integer number) {
                return number;
            }
        }
        return 0;
    }

    private static Optional<Object> get(Object target, String getter) {
        try {
            return Optional.ofNullable(Proxies.call(target, getter));
        } catch (SQLException | RuntimeException missing) {
            return Optional.empty();
        }
    }
}
