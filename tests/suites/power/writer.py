"""Writes through the Python fence for SQLite, with its default settings. It takes the same orders as writer.rs."""

import contextlib
import sqlite3
import sys

from palisade_locks.fence import Sequencer, SqliteFence, StaleToken

adapter, folder, mode = sys.argv[1:]
fence = SqliteFence("orders", cluster="01" * 16)


def connect():
    return contextlib.closing(sqlite3.connect(f"{folder}/orders.db"))


def follow(db, order, token=None, number=None, size=None):
    if order == "list":
        records = (record.split(":") for (record,) in db.execute("SELECT record FROM orders"))
        return " ".join(f"{number}:{rest.count('x')}" for number, rest in records)
    try:
        with db:
            # Django starts the transaction before the fence sees the connection.
            if adapter == "python-sqlite-begun":
                db.execute("BEGIN")
            fence.admit(db, Sequencer("orders", int(token), 0, False, "", ""))
            if number:
                db.execute("INSERT INTO orders VALUES (?)", [f"{number}:{'x' * int(size)}"])
    except StaleToken:
        return "stale"
    return "done"


if mode == "create":
    with connect() as db:
        db.execute("CREATE TABLE orders (record TEXT)")
        fence.create(db)
print("ready", flush=True)
for line in sys.stdin:
    with connect() as db:
        print(follow(db, *line.split()), flush=True)
