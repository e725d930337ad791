"""A job with SQLAlchemy for `palisade drill`. The PG* variables name its database."""

import sys

from sqlalchemy import create_engine, text

import palisade_locks
from palisade_locks.fence import PostgresFence

engine = create_engine("postgresql+psycopg://")
fence = PostgresFence(sys.argv[1])

with palisade_locks.connect(ttl=3).lock(sys.argv[1], lock_delay=0) as held:
    with fence.attach(engine, held):
        with engine.begin() as db:
            run = db.scalar(text("SELECT nextval('runs')"))
        print("ready", flush=True)
        # The next holder would end the session of a frozen transaction that can write.
        with engine.execution_options(postgresql_readonly=True).begin() as db:
            db.execute(text("SELECT wait_for_second_run()"))
        with engine.begin() as db:
            db.execute(text("UPDATE orders SET run = :run"), {"run": run})
