import time

from django.conf import settings
from django.core.management.base import BaseCommand
from django.db import connection, transaction

from palisade_locks import connect, fence

from ...models import Invoice, Order


class Command(BaseCommand):
    help = "Writes an invoice for each order that has none. Let cron run it every minute."

    def handle(self, *args: object, **options: object) -> None:
        with connect().lock("invoices", lock_delay=0) as held, fence.PostgresFence("invoices").attach(connection, held):
            self.bill()

    def bill(self) -> None:
        orders = list(Order.objects.filter(invoice__isnull=True))
        self.stdout.write(f"billing {len(orders)} orders")
        self.stdout.flush()
        time.sleep(settings.BILLING_SECONDS)
        with transaction.atomic():
            for order in orders:
                Invoice.objects.create(order=order)
