package shop;

import org.springframework.http.HttpStatus;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestParam;
import org.springframework.web.bind.annotation.ResponseStatus;
import org.springframework.web.bind.annotation.RestController;

@RestController
public class ShopController {
    private final ShopRepository shop;

    public ShopController(ShopRepository shop) {
        this.shop = shop;
    }

    @PostMapping("/orders")
    @ResponseStatus(HttpStatus.CREATED)
    public void addOrder(@RequestParam("item") String item) {
        shop.addOrder(item);
    }

    @GetMapping("/invoices")
    public String countInvoices() {
        return String.valueOf(shop.countInvoices());
    }
}
