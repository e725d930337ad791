"""Saves the tables of the database as models in its first run. Later runs print what Alembic would migrate."""

import pickle
import sys
from pathlib import Path

import sqlalchemy
from alembic import autogenerate, migration

saved = Path(sys.argv[1])
with sqlalchemy.create_engine("postgresql+psycopg://").connect() as db:
    if not saved.exists():
        models = sqlalchemy.MetaData()
        models.reflect(db)
        saved.write_bytes(pickle.dumps(models))
    print(autogenerate.compare_metadata(migration.MigrationContext.configure(db), pickle.loads(saved.read_bytes())))
