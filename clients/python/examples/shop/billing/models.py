from django.db import models


class Order(models.Model):
    item = models.TextField()

    class Meta:
        db_table = "orders"


class Invoice(models.Model):
    order = models.ForeignKey(Order, on_delete=models.PROTECT)

    class Meta:
        db_table = "invoices"
