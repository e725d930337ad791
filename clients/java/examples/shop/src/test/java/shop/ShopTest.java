package shop;

import static org.junit.Assert.assertEquals;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.get;
import static org.springframework.test.web.servlet.request.MockMvcRequestBuilders.post;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.content;
import static org.springframework.test.web.servlet.result.MockMvcResultMatchers.status;

import java.util.List;
import org.junit.Test;
import org.junit.runner.RunWith;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.test.context.ContextConfiguration;
import org.springframework.test.context.junit4.SpringRunner;
import org.springframework.test.context.transaction.AfterTransaction;
import org.springframework.test.context.transaction.BeforeTransaction;
import org.springframework.test.web.servlet.setup.MockMvcBuilders;
import org.springframework.transaction.annotation.Transactional;

/** Spring runs each test in a transaction, and rolls it back. */
@RunWith(SpringRunner.class)
@ContextConfiguration("/application.xml")
@Transactional
public class ShopTest implements DatabaseTest {
    @Autowired
    private Migration migration;
    @Autowired
    private ShopRepository shop;
    @Autowired
    private ShopController controller;
    @Autowired
    private BillingJob job;

    @Override
    @BeforeTransaction
    public void migrate() throws Exception {
        migration.run();
    }

    @AfterTransaction
    public void nothingIsLeft() {
        assertEquals(0, shop.countInvoices());
        assertEquals(List.of(), shop.findUnbilledOrders());
    }

    @Test
    public void handlerAddsAnOrder() throws Exception {
        var web = MockMvcBuilders.standaloneSetup(controller).build();
        web.perform(post("/orders").param("item", "tea")).andExpect(status().isCreated());
        web.perform(get("/invoices")).andExpect(content().string("0"));
        assertEquals(1, shop.findUnbilledOrders().size());
    }

    @Test
    public void jobBillsOnlyNewOrders() throws Exception {
        shop.addInvoices(List.of(shop.addOrder("tea")));
        shop.addOrder("milk");
        job.run();
        assertEquals(2, shop.countInvoices());
    }

    @Test
    public void twoRunsBillEachOrderOnce() throws Exception {
        shop.addOrder("tea");
        job.run();
        shop.addOrder("milk");
        job.run();
        assertEquals(2, shop.countInvoices());
    }
}
