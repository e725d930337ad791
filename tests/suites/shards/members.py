"""Starts the members of a group, and stores their writes.

For each write, a member prints its shard and its token. It doesn't check its lease first, so only the store can stop a stale
write. With `--behavior hang`, its work ignores the request to leave. With `--behavior return`, the work ends after one write,
as does all work for a poisoned shard. With `stall`, a command then makes no progress.
"""

import collections
import contextlib
import itertools
import os
import re
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from pathlib import Path

import releases
from cluster import PROGRAM, wait_until

from palisade_locks.fence import Sequencer, SqliteFence, StaleToken

KINDS = ["command", "python", "go", "asyncio"]
# During a rolling upgrade, members of this release share a group with current ones.
RELEASE = "47f9a22"
WRITE = 'echo "$PALISADE_SLOT $PALISADE_TOKEN"'
LOOP = f'while {WRITE}; do : > "$PALISADE_PROGRESS_FILE"; sleep "$WRITE_INTERVAL"; done'
SCRIPTS = {"": LOOP, "hang": f"trap '' TERM; {LOOP}", "return": f"{WRITE}; exit 1", "stall": f"{WRITE}; exec sleep 1000"}
# The errors with which a new member fails while the cluster has no leader, or if it is frozen before it has joined.
FAILED_JOIN = re.compile("NO_QUORUM|NOT_LEADER|UNAVAILABLE|OUTCOME_UNKNOWN|did not respond|NOT_RENEWED|renewed in time")


def count_disturbances(cluster):
    """Returns a number that rises with each election, and with each pause of the leader. Both extend the leases of dead members."""
    pauses = sum(log.read_text().count("extended") for log in cluster.folder.glob("n?.log"))
    return cluster.call("get_status")["term"] + pauses


class Store:
    """A SQLite file that gets each write twice: in the table `fenced` with the token check, and in `unfenced` without it."""

    def __init__(self, cluster, lock, count):
        self._lock, self._mutex, self.rejected = lock, threading.Lock(), 0
        # The time, the shard and the token of each accepted write.
        self.accepted = []
        self._newest_tokens = {}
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
                self.accepted.append((time.time(), slot, token))
                self._newest_tokens[slot] = max(token, self._newest_tokens.get(slot, 0))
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
        return self._newest_tokens.copy()


class Group:
    def __init__(self, cluster, go_members, name, count, ttl=10, lock_delay=1, poisoned=None):
        self.cluster, self.name, self.count = cluster, name, count
        self.poisoned = poisoned
        self._go_members, self._times = go_members, ["--ttl", f"{ttl}s", "--lock-delay", f"{lock_delay}s"]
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
        script = f'[ "$PALISADE_SLOT" != {self.poisoned} ] || {{ no-such-program 2> /dev/null; exit; }}; {SCRIPTS[behavior]}'
        limits = ["--kill-after", "1s", "--progress-timeout", "1s" if behavior == "stall" else "20s"]
        own += [] if self.poisoned is None else ["--poisoned", str(self.poisoned)]
        release = releases.source(RELEASE)
        command = {
            "command": [PROGRAM, "shards", self.name, *options, *limits, "--", "sh", "-c", script],
            "python": [*python, *options, *own],
            "asyncio": [*python, "--async", *options, *own],
            "go": [self._go_members["go"], *options, *own],
            "old-python": ["env", f"PYTHONPATH={release}/clients/python", *python, *options, *own],
            "old-go": [self._go_members["old-go"], *options, *own],
        }[kind]
        self._launch(name, command)
        return name

    def _launch(self, name, command):
        # With many shards, the store couldn't keep up, and the full pipe would block the members.
        interval = max(0.25, self.count / 64)
        environment = self.cluster.environment | {"PALISADE_CONTEXT": str(self.context), "WRITE_INTERVAL": str(interval)}
        with open(self.cluster.folder / f"{self.name}-{name}.log", "wb") as log:
            process = self.members[name] = subprocess.Popen(command, env=environment, stdout=self._pipe, stderr=log)
        self._started.append((name, process))

    def restart_unjoined(self):
        """Acts as a supervisor for members that have failed at their start, for a temporary reason."""
        for name, process in list(self.members.items()):
            has_failed = process.poll() and FAILED_JOIN.search(self.log(name))
            if has_failed and all(hold["client"] != name for hold in self.history() + self.current_holds()):
                self._launch(name, process.args)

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

    def current_holds(self):
        return [slot["held"]["holders"][0] | {"slot": slot["slot"]} for slot in self.slots() if slot["held"]]

    def owners(self):
        """Returns the client and the token of each good shard that has an owner."""
        slots = [slot for slot in self.slots() if slot["held"] and slot["slot"] != self.poisoned]
        return {slot["slot"]: (slot["held"]["holders"][0]["client"], slot["held"]["token"]) for slot in slots}

    def seated(self):
        """Returns the names of the members that have a seat."""
        return [slot["held"]["holders"][0]["client"] for slot in self.cluster.lock(f"{self.name}/members")["slots"] if slot["held"]]

    def wait_for_seats(self):
        """Waits until all members have joined."""

        def are_seated():
            self.restart_unjoined()
            return set(self.members) <= set(self.seated())

        wait_until(are_seated, "all members have joined")

    def history(self):
        """Returns all ended holds of the shards, the oldest first."""
        holds = []
        while True:
            page = self.cluster.call("get_history", lock=f"{self.name}/shards", limit=1000, before=holds[-1]["id"] if holds else 0)
            holds += page["holds"]
            if not page["more"]:
                return holds[::-1]

    def settle(self, members=None, only_seated=False):
        """Waits until these members share all shards evenly and have written to each. Returns the owners."""
        members = list(members or self.members)

        def settled():
            self.restart_unjoined()
            owners = self.owners()
            counts = collections.Counter(client for client, _ in owners.values())
            present = self.seated() if only_seated else members
            shares = [counts[name] for name in members if name in present]
            written = self.store.newest_tokens()
            has_written = all(written.get(slot) == token for slot, (_, token) in owners.items())
            bad = self.poisoned is not None
            return sum(shares) == self.count - bad and max(shares) - min(shares) <= 1 + bad and has_written and owners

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
