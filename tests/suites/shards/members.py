"""Starts the members of a group, and stores their writes.

For each write, a member prints its shard and its token. It doesn't check its lease first, so only the store can stop a stale
write. With `--behavior hang`, its work ignores the request to leave. With `--behavior return`, the work ends after one write.
"""

import collections
import contextlib
import itertools
import os
import signal
import sqlite3
import subprocess
import sys
import threading
from pathlib import Path

from cluster import PROGRAM, wait_until

from palisade_locks.fence import Sequencer, SqliteFence, StaleToken

KINDS = ["command", "python", "go", "asyncio"]
LOOP = 'while echo "$PALISADE_SLOT $PALISADE_TOKEN"; do sleep 0.25; done'
SCRIPTS = {"": LOOP, "hang": f"trap '' TERM; {LOOP}", "return": 'echo "$PALISADE_SLOT $PALISADE_TOKEN"; exit 1'}


class Store:
    """A SQLite file that gets each write twice: in the table `fenced` with the token check, and in `unfenced` without it."""

    def __init__(self, cluster, lock, count):
        self._lock, self._mutex, self.rejected = lock, threading.Lock(), 0
        self._fence = SqliteFence(lock, cluster=cluster.call("get_status")["cluster_id"], capacity=count)
        self._db = sqlite3.connect(cluster.data / f"{lock.replace('/', '-')}.db", check_same_thread=False)
        self._db.executescript("PRAGMA journal_mode = wal; CREATE TABLE fenced (slot, token); CREATE TABLE unfenced (slot, token)")
        self._fence.create(self._db)

    def write(self, slot, token):
        with self._mutex:
            try:
                with self._db:
                    self._fence.admit(self._db, Sequencer(self._lock, token, slot, False, "", ""))
                    self._db.execute("INSERT INTO fenced VALUES (?, ?)", (slot, token))
            except StaleToken:
                self.rejected += 1
            with self._db:
                self._db.execute("INSERT INTO unfenced VALUES (?, ?)", (slot, token))

    def _ask(self, query):
        with self._mutex:
            return self._db.execute(query).fetchall()

    def stale_writes(self, table):
        earlier = "max(token) OVER (PARTITION BY slot ORDER BY rowid)"
        return self._ask(f"SELECT count(*) FROM (SELECT token, {earlier} AS highest FROM {table}) WHERE token < highest")[0][0]

    def writes(self):
        return self._ask("SELECT count(*) FROM fenced")[0][0]

    def newest_tokens(self):
        return dict(self._ask("SELECT slot, max(token) FROM fenced GROUP BY slot"))


class Group:
    def __init__(self, cluster, go_member, name, count, ttl=10, lock_delay=1):
        self.cluster, self.name, self.count = cluster, name, count
        self._go_member, self._times = go_member, ["--ttl", f"{ttl}s", "--lock-delay", f"{lock_delay}s"]
        self._numbers, self._started = itertools.count(), []
        self.store, self.members = Store(cluster, f"{name}/shards", count), {}
        self.context = cluster.add_principal(name, f"acquire {name}/*")
        # All members share one pipe, so that the store gets their writes in the order in which they were made.
        reading, self._pipe = os.pipe()
        self._reader = threading.Thread(target=self._store_writes, args=[reading], daemon=True)
        self._reader.start()

    def start(self, kind, behavior="", count=None):
        """Starts a member, and returns its name."""
        name = f"{kind}-{next(self._numbers)}"
        options = ["--client-name", name, "--count", str(count or self.count), *self._times]
        python, own = [sys.executable, Path(__file__).with_name("member.py")], ["--group", self.name, "--behavior", behavior]
        command = {
            "command": [PROGRAM, "shards", self.name, *options, "--kill-after", "1s", "--", "sh", "-c", SCRIPTS[behavior]],
            "python": [*python, *options, *own],
            "asyncio": [*python, "--async", *options, *own],
            "go": [self._go_member, *options, *own],
        }[kind]
        environment = self.cluster.environment | {"PALISADE_CONTEXT": str(self.context)}
        with open(self.cluster.folder / f"{self.name}-{name}.log", "wb") as log:
            process = self.members[name] = subprocess.Popen(command, env=environment, stdout=self._pipe, stderr=log)
        self._started.append((name, process))
        return name

    def _store_writes(self, reading):
        with open(reading) as lines:
            for line in lines:
                self.store.write(*map(int, line.split()))

    def log(self, name):
        return (self.cluster.folder / f"{self.name}-{name}.log").read_text()

    def end(self, name, number=signal.SIGTERM):
        """Sends a signal to a member, and returns its exit code."""
        self.members[name].send_signal(number)
        return self.members.pop(name).wait(120)

    def slots(self):
        return self.cluster.lock(f"{self.name}/shards")["slots"]

    def owners(self):
        """Returns the client and the token of each shard that has an owner."""
        return {
            slot["slot"]: (slot["held"]["holders"][0]["client"], slot["held"]["token"]) for slot in self.slots() if slot["held"]
        }

    def settle(self, members=None):
        """Waits until these members share all shards evenly and have written to each. Returns the owners."""
        members = list(members or self.members)

        def settled():
            owners = self.owners()
            counts = collections.Counter(client for client, _ in owners.values())
            shares = [counts[name] for name in members]
            has_written = self.store.newest_tokens() == {slot: token for slot, (_, token) in owners.items()}
            return sum(shares) == self.count and max(shares) - min(shares) <= 1 and has_written and owners

        return wait_until(settled, f"{members} share all shards", 120)

    def close(self):
        for name, process in self._started:
            process.kill()
            process.wait()
            print(f"--- {name}", *self.log(name).splitlines()[-8:], sep="\n")
        os.close(self._pipe)
        self._reader.join(60)

    @contextlib.contextmanager
    def frozen(self, name):
        os.kill(self.members[name].pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.members[name].pid, signal.SIGCONT)
