package shop;

import java.sql.SQLException;
import javax.sql.DataSource;
import org.springframework.core.io.ClassPathResource;
import org.springframework.jdbc.datasource.init.ScriptUtils;
import org.springframework.stereotype.Component;

@Component
public class Migration {
    private final DataSource dataSource;

    public Migration(DataSource dataSource) {
        this.dataSource = dataSource;
    }

    public void run() throws SQLException {
        try (var db = dataSource.getConnection()) {
            ScriptUtils.executeSqlScript(db, new ClassPathResource("schema.sql"));
            ShopConfig.FENCE.install(db);
            ShopConfig.FENCE.protect(db, "invoices");
        }
    }
}
