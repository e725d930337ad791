"""Notes what earlier holders have written, and then writes with eight connections until a write fails."""

import os
import random
import sys
import threading
import time

import psycopg

token = int(os.environ["PALISADE_TOKEN"])
STATEMENTS = [
    "INSERT INTO writes VALUES ({token})",
    "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1; SAVEPOINT a; INSERT INTO writes VALUES ({token})",
    "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM orders",
    "BEGIN ISOLATION LEVEL SERIALIZABLE; INSERT INTO writes VALUES ({token})",
    "BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT count(*) FROM orders",
    "BEGIN; INSERT INTO writes VALUES ({token})",
    "BEGIN; SELECT count(*) FROM orders",
]


def write():
    with psycopg.connect(autocommit=True) as db:
        while True:
            db.execute(random.choice(STATEMENTS).format(token=token))
            time.sleep(random.uniform(0, 0.05))
            db.execute(f"INSERT INTO writes VALUES ({token})")
            db.commit()


def note_failure(failure):
    with psycopg.connect(autocommit=True) as db:
        db.execute("INSERT INTO failures VALUES (%s)", [failure.exc_value.sqlstate or "ended"])


with psycopg.connect(autocommit=True) as db:
    note = "INSERT INTO holders SELECT %s, count(*), %s, %s FROM writes WHERE token < %s"
    db.execute(note, [token, int(sys.argv[1]), os.getpid(), token])
threading.excepthook = note_failure
for _ in range(8):
    threading.Thread(target=write).start()
