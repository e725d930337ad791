"""Shows how SQLite rejects the late write of a holder that has lost its lock without noticing it."""

import sqlite3

import palisade_locks
from palisade_locks.fence import Reporter, Sequencer, SqliteFence, StaleToken

client = palisade_locks.connect()
fence = SqliteFence("reports/7", cluster=client.cluster_id(), reporter=Reporter(client, "reports-db"))

db = sqlite3.connect(":memory:")
db.execute("CREATE TABLE reports (body TEXT)")
fence.create(db)


def save(held: palisade_locks.Held | Sequencer, body: str) -> None:
    with fence.transaction(db, held):
        db.execute("INSERT INTO reports VALUES (?)", [body])
    print("written under token", held.token)


with client.lock("reports/7") as first:
    # This stands for a request that is delayed on its way to the database.
    delayed = Sequencer(first.name, first.token, first.slot, first.shared, first.client, first.sequencer)

with client.lock("reports/7") as second:
    save(second, "the new report")

try:
    save(delayed, "the old report")
except StaleToken as stale:
    print("refused:", stale)
