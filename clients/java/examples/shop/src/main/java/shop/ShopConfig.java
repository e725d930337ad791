package shop;

import com.zaxxer.hikari.HikariDataSource;
import javax.sql.DataSource;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.stereotype.Component;
import org.springframework.transaction.PlatformTransactionManager;
import palisade.Fence;

/** Isn't a {@code @Configuration}, because Debian's Spring can't create the subclass for that. */
@Component
public class ShopConfig {
    static final Fence FENCE = Fence.postgres("invoices");

    @Bean
    public DataSource dataSource(Environment environment) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(environment.resolveRequiredPlaceholders("jdbc:postgresql://${PGHOST}:${PGPORT}/${PGDATABASE}"));
        pool.setUsername(environment.getRequiredProperty("PGUSER"));
        pool.setMinimumIdle(1);
        return FENCE.wrap(pool);
    }

    @Bean
    public JdbcTemplate jdbcTemplate(DataSource dataSource) {
        return new JdbcTemplate(dataSource);
    }

    @Bean
    public PlatformTransactionManager transactionManager(DataSource dataSource) {
        return new DataSourceTransactionManager(dataSource);
    }
}
