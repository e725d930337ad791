package shop;

import java.util.List;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.stereotype.Repository;
import org.springframework.transaction.annotation.Transactional;

@Repository
public class JdbcShopRepository implements ShopRepository {
    private final JdbcTemplate jdbc;

    public JdbcShopRepository(JdbcTemplate jdbc) {
        this.jdbc = jdbc;
    }

    @Override
    public int addOrder(String item) {
        return jdbc.queryForObject("INSERT INTO orders (item) VALUES (?) RETURNING id", Integer.class, item);
    }

    @Override
    public List<Integer> findUnbilledOrders() {
        return jdbc.queryForList("SELECT id FROM orders EXCEPT SELECT order_id FROM invoices", Integer.class);
    }

    @Override
    @Transactional
    public void addInvoices(List<Integer> orders) {
        for (int order : orders) {
            jdbc.update("INSERT INTO invoices (order_id) VALUES (?)", order);
        }
    }

    @Override
    public int countInvoices() {
        return jdbc.queryForObject("SELECT count(*) FROM invoices", Integer.class);
    }
}
