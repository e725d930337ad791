"""One line fences the queries of a SQLAlchemy engine. For PostgreSQL, change the URL and use `PostgresFence`."""

from sqlalchemy import create_engine, text

import palisade_locks
from palisade_locks.fence import SqliteFence

engine = create_engine("sqlite://")
with engine.begin() as db:  # This part belongs in a migration.
    db.execute(text("CREATE TABLE orders (line text)"))
    SqliteFence.install(db)

client = palisade_locks.connect()
with client.lock("orders") as held, SqliteFence("orders").attach(engine, held), engine.begin() as db:
    count = db.scalar(text("SELECT count(*) FROM orders"))
    db.execute(text("INSERT INTO orders VALUES (:line)"), {"line": f"order {count + 1}"})
    print("fenced with the mark", db.scalar(text("SELECT mark FROM palisade_marks")))
