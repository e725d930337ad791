from django.db.migrations import RunPython, migration

from palisade_locks.fence import PostgresFence


class Migration(migration.Migration):
    dependencies = [("billing", "0001_initial")]
    install = RunPython(lambda _, db: PostgresFence.install(db), lambda _, db: PostgresFence.unprotect_tables(db, "invoices"))
    protect = RunPython(lambda _, db: PostgresFence("invoices").protect_tables(db, "invoices"), RunPython.noop)
    operations = [install, protect]
