"""The threads that use locks during a run. Each method `step_…` is repeated until the run ends."""

import collections
import contextlib
import http.client
import json
import queue
import time

import shared_set
from history import now

# Large entries fill the segments of the log sooner.
BALLAST = "x" * 4_000
LONG_LOCKS = ["long/0", "long/1", "long/2", "long/3"]
# These locks are exclusive and have one slot, so a read has at most one holder.
READ_LOCKS = [shared_set.LOCK, shared_set.LOCK, *LONG_LOCKS]
# A pause after each step keeps a history short enough for the checker, also on a fast machine.
PAUSE_SECONDS = 0.1


class Workload:
    def __init__(self, history, store, stopping):
        self._history, self._store, self._stopping = history, store, stopping
        # The latest exclusive grants. Most of them have ended.
        self._recent = collections.deque(maxlen=8)

    def step_set(self, client, chance):
        """Adds an element to the shared set, as a careful program does: it checks its lock right before it writes."""
        if not (grant := client.lock(shared_set.LOCK, lock_delay_ms=chance.choice([0, 200]))):
            return
        self._recent.append(grant)
        if read := self._store.read(grant):
            elements, writes = read
            time.sleep(chance.uniform(0, 0.02))
            if client.check(grant):
                with contextlib.suppress(queue.Empty):
                    client.interruptions.get_nowait()(grant, lambda: len(self._store.added) > writes)
                self._store.add(grant, elements)
                client.check(grant)
        client.unlock(grant)

    def step_short(self, client, chance):
        """Holds a shared lock, an exclusive one or a slot of a semaphore for a moment, and sometimes reads a holder."""
        name, options = chance.choice(
            [("table", {"shared": True}), ("table", {"shared": True}), ("table", {}), ("pool", {"capacity": 3})]
            + [(f"row/{number}", {}) for number in range(6)]
        )
        if grant := client.lock(name, metadata=BALLAST, lock_delay_ms=chance.choice([0, 200]), **options):
            self._keep(grant, chance.uniform(0, 0.03))
        if chance.random() < 0.3:
            client.read_holder(chance.choice(READ_LOCKS))

    def step_long(self, client, chance):
        """Holds a lock through renewals and faults. It has no lock-delay, so only the lease keeps the next holder away."""
        if grant := client.lock(chance.choice(LONG_LOCKS), lock_delay_ms=0):
            self._recent.append(grant)
            self._keep(grant, chance.uniform(0.2, 5))

    def step_observe(self, observer, chance):
        """Reads from one particular node. Clients would leave a node that is cut off, and so never see its stale answers."""
        name, start = chance.choice(READ_LOCKS), now()
        if answer := observer.ask("get_lock", lock=name):
            tokens = [holder["token"] for slot in answer["lock"]["slots"] if slot["held"] for holder in slot["held"]["holders"]]
            self._history.record(observer.name, start, now(), "holders", lock=name, tokens=tokens)
        if not self._recent:
            return
        grant, start = chance.choice([self._recent[-1], chance.choice(self._recent)]), now()
        if answer := observer.ask("check", items=[{"sequencer": grant.sequencer}]):
            state = answer["results"][0]["state"]
            assert state in ("current", "superseded", "ended"), f"{observer.name} has checked {grant.hold}: {answer}"
            self._history.record(observer.name, start, now(), "checked", hold=grant.hold, is_current=state == "current")

    def step_ballast(self, observer, chance):
        """Writes large entries, so that a release build fills and reuses its log segments, whose size a test can't change."""
        key = chance.randbytes(16).hex()
        locks = [{"number": number, "lock": f"ballast/{key}/{number}", "metadata": BALLAST} for number in range(1, 21)]
        observer.ask("batch", key=key, ttl_ms=2000, acquire=locks, close=True)

    def _keep(self, grant, seconds):
        deadline = time.monotonic() + seconds
        while grant.client.check(grant) and (rest := deadline - time.monotonic()) > 0 and not self._stopping.is_set():
            time.sleep(min(rest, 0.1))
        grant.client.unlock(grant)


class Observer:
    """One connection to the HTTP API of one node, for one thread."""

    def __init__(self, nodes, node):
        self.name, self._headers, self._connection = f"http-n{node + 1}", nodes.headers(), nodes.connect(node)
        self._connection.timeout = 3

    def ask(self, operation, **fields):
        """Returns the response, or `None` after an error."""
        try:
            self._connection.request("POST", f"/v1/{operation}", json.dumps(fields), self._headers)
            response = self._connection.getresponse()
            document = json.load(response)
        except (OSError, http.client.HTTPException):
            return self.close()
        return document if response.status == 200 else None

    def close(self):
        self._connection.close()
