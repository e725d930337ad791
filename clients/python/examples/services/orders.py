"""Checks its own transactions with claim, share and admit. The three services use these functions."""

import os

import psycopg

import palisade_locks
from palisade_locks.fence import PostgresFence, Reporter, Sequencer

client = palisade_locks.connect()
fence = PostgresFence("orders/shard-7", cluster=client.cluster_id(), reporter=Reporter(client, "order-book"))


def claim(held: palisade_locks.Held | Sequencer) -> None:
    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        fence.claim(db, held)


def append(held: palisade_locks.Held | Sequencer, line: str) -> None:
    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        fence.share(db, held)
        db.execute("INSERT INTO orders VALUES (%s)", [line])


def append_in_turn(held: palisade_locks.Held | Sequencer, line: str) -> None:
    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        fence.admit(db, held)
        db.execute("INSERT INTO orders VALUES (%s)", [line])


def read() -> list[str]:
    with psycopg.connect(os.environ["DATABASE_URL"]) as db:
        return [line for (line,) in db.execute("SELECT line FROM orders")]


if __name__ == "__main__":
    with client.lock("orders/shard-7") as held:
        claim(held)
        append(held, f"order {len(read()) + 1}")
