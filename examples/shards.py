"""Two members share four shards of a PostgreSQL table. One of them freezes, and the database rejects its late writes.

Start `palisade dev`, and create an empty database. Then:

    pip install ./clients/python 'psycopg[binary]'
    DATABASE_URL=postgresql:///shards python examples/shards.py
"""

import os
import signal
import subprocess
import sys
import time

import psycopg

import palisade_locks
from palisade_locks.fence import PostgresFence

SHARDS = 4
# The check and the write are one statement, so a member never freezes in an open transaction. `PostgresFence.admit` would first
# look at the clock, and usually notice the loss itself.
WRITE = """
INSERT INTO batches (shard, token, member) SELECT %(shard)s, %(token)s, %(member)s
FROM palisade_admit(%(cluster)s, 'batches/shards', %(shard)s::int, %(token)s::bigint)
"""
COUNT_WRITERS = "SELECT count(DISTINCT shard) FROM batches WHERE member = %s"
COUNT_STALE = """
SELECT count(*) FROM batches AS late
WHERE EXISTS (SELECT FROM batches WHERE shard = late.shard AND id < late.id AND token > late.token)
"""


def say(text: str) -> None:
    os.write(1, f"{text}\n".encode())


def be_member(name: str) -> None:
    client = palisade_locks.connect(ttl=4, client_name=name)
    cluster = client.cluster_id()

    def work(shard: palisade_locks.Shard) -> None:
        say(f"{name}: owns shard {shard.slot}, token {shard.token}")
        with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
            while not shard.leaving:
                time.sleep(0.5)  # Your work goes here.
                try:
                    db.execute(WRITE, {"cluster": cluster, "shard": shard.slot, "token": shard.token, "member": name})
                except psycopg.Error as error:
                    if error.sqlstate != "PF412":
                        raise
                    say(f"{name}: the database rejected token {shard.token} for shard {shard.slot}")
                    return

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    # Every write is fenced, so the next owner needs no lock-delay.
    client.own_shards("batches", SHARDS, work, lock_delay=0)


def main() -> None:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        PostgresFence.create(db)
        db.execute("CREATE TABLE batches (id serial, shard int, token bigint, member text)")

        def wait_for_shards(member: str, count: int) -> None:
            while db.execute(COUNT_WRITERS, [member]).fetchall()[0][0] < count:
                if any(process.poll() is not None for process in members):
                    sys.exit("a member has failed")
                time.sleep(0.1)

        members = [subprocess.Popen([sys.executable, __file__, "a"])]
        try:
            wait_for_shards("a", SHARDS)
            members.append(subprocess.Popen([sys.executable, __file__, "b"]))
            wait_for_shards("b", SHARDS // 2)
            say("freezing a")
            members[0].send_signal(signal.SIGSTOP)
            wait_for_shards("b", SHARDS)
            say("waking a")
        finally:
            for process in members:
                process.send_signal(signal.SIGCONT)
                process.terminate()
                process.wait()
        say(f"the table has {db.execute(COUNT_STALE).fetchall()[0][0]} stale rows")


if __name__ == "__main__":
    be_member(sys.argv[1]) if sys.argv[1:] else main()
