"""Takes its own lock. The arguments say how: `slow` to start, `try` without waiting, `unfenced`, or with `report`s."""

import os
import sys
import time

import psycopg

import palisade_locks
from palisade_locks.fence import PostgresFence, Reporter

lock, *traits = sys.argv[1:]
if "slow" in traits:
    time.sleep(2)
client = palisade_locks.connect(ttl=2)
reporter = Reporter(client, "shop") if "report" in traits else None
fence = PostgresFence(lock, cluster=client.cluster_id(), reporter=reporter)
db = psycopg.connect(autocommit=True)

with client.lock(lock, lock_delay=0.5, timeout=0 if "try" in traits else None) as held:
    fence.claim(db, held)
    run = 1 if os.environ["PALISADE_DRILL"] == "first" else 2
    print("ready", flush=True)
    while run == 1 and db.execute("SELECT mark FROM palisade_marks").fetchone() == (held.token,):
        time.sleep(0.1)
    with db.transaction():
        if "unfenced" not in traits:
            fence.share(db, held)
        db.execute("UPDATE orders SET run = %s", [run])
