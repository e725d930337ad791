package shop;

import java.util.List;

public interface ShopRepository {
    int addOrder(String item);

    List<Integer> findUnbilledOrders();

    void addInvoices(List<Integer> orders);

    int countInvoices();
}
