from django.core.management import call_command
from django.test import TestCase, TransactionTestCase

from .models import Invoice, Order


def add_test_data() -> None:
    Invoice.objects.create(order=Order.objects.create(item="tea"))
    Order.objects.create(item="coffee")


class ShopTests(TestCase):
    @classmethod
    def setUpTestData(cls) -> None:
        add_test_data()

    def test_handler_adds_an_order(self) -> None:
        self.assertEqual(self.client.post("/orders", {"item": "milk"}).status_code, 201)
        self.assertTrue(Order.objects.filter(item="milk").exists())

    def test_job_bills_the_open_order(self) -> None:
        call_command("bill")
        self.assertEqual(self.client.get("/invoices").content, b"2")

    def test_second_run_bills_nothing(self) -> None:
        call_command("bill")
        call_command("bill")
        self.assertEqual(Invoice.objects.count(), 2)


class CommittedTests(TransactionTestCase):
    def test_second_run_bills_only_new_orders(self) -> None:
        add_test_data()
        call_command("bill")
        add_test_data()
        call_command("bill")
        self.assertEqual(Invoice.objects.count(), 4)
