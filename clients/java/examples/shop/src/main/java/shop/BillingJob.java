package shop;

import java.util.List;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.stereotype.Component;
import palisade.*;

@Component
public class BillingJob {
    private final Palisade palisade = Palisade.connect();
    private final ShopRepository shop;
    private final double billingSeconds;

    public BillingJob(ShopRepository shop, @Value("${BILLING_SECONDS:0}") double billingSeconds) {
        this.shop = shop;
        this.billingSeconds = billingSeconds;
    }

    @Scheduled(cron = "0 0 * * * *")
    public void run() throws Exception {
        var options = LockOptions.defaults().lockDelay(java.time.Duration.ZERO);
        try (Lock lock = palisade.lock("invoices", options); Block block = ShopConfig.FENCE.attach(lock)) {
            List<Integer> orders = shop.findUnbilledOrders();
            System.out.println("billing " + orders.size() + " orders");
            Thread.sleep((long) (billingSeconds * 1_000)); // This stands for the payment provider.
            shop.addInvoices(orders);
        }
    }
}
