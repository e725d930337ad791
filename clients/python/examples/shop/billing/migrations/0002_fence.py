from django.db import migrations

from palisade_locks.fence import PostgresFence


class Migration(migrations.Migration):
    dependencies = [("billing", "0001_initial")]
    install = migrations.RunPython(lambda apps, editor: PostgresFence.install(editor))
    protect = migrations.RunPython(lambda apps, editor: PostgresFence("invoices").protect_tables(editor, "invoices"))
    operations = [install, protect]
