import os

import django
from django.conf import settings
from django.db import connection, models, transaction

settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}})
django.setup()


class Order(models.Model):
    run = models.IntegerField(primary_key=True)

    class Meta:
        app_label = "shop"
        db_table = "orders"


with connection.cursor() as cursor:
    cursor.execute("SELECT nextval('runs')")
    [run] = cursor.fetchone()
    print("ready", flush=True)
    cursor.execute("SELECT wait_for_second_run()")
with transaction.atomic():
    Order.objects.update(run=run)
