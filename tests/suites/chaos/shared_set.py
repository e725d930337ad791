"""A set in SQLite that holders update in two steps: they read all of it, and later write it back with one more element.

So a stale holder overwrites the updates of newer holders, unless the fence rejects it.
"""

import json
import sqlite3
import threading

from history import now

from palisade_locks.fence import Sequencer, SqliteFence, StaleToken

LOCK = "set"


class SharedSet:
    """Threads can share it. `added` has the elements whose write was confirmed, and `rejected` counts the stale writes."""

    def __init__(self, path, history, cluster_id, *, has_fence):
        self._history, self._fence = history, SqliteFence(LOCK, cluster=cluster_id) if has_fence else None
        # The history must have the decisions in their order, so one mutex covers both a transaction and its record.
        self._mutex = threading.Lock()
        self._db = sqlite3.connect(path, check_same_thread=False)
        self._db.executescript("CREATE TABLE shared (elements TEXT); INSERT INTO shared VALUES ('[]')")
        SqliteFence.create(self._db)
        self.added, self.rejected = [], 0

    def read(self, grant):
        """Claims the set, and returns its elements and the number of writes so far. Returns `None` to a stale holder."""
        with self._mutex:
            return (self._elements(), len(self.added)) if self._decide(grant, None) else None

    def add(self, grant, elements):
        """Replaces the set with `elements` and the holder's token."""
        with self._mutex:
            if self._decide(grant, [*elements, grant.token]):
                self.added.append(grant.token)
            else:
                self.rejected += 1

    def find_lost(self):
        with self._mutex:
            return sorted(set(self.added) - set(self._elements()))

    def close(self):
        self._db.close()

    def _elements(self):
        return json.loads(self._db.execute("SELECT elements FROM shared").fetchone()[0])

    def _decide(self, grant, elements):
        """Writes `elements`, or only claims if that is `None`. A claim raises the high-water mark, so it is recorded as a write."""
        start, is_accepted = now(), True
        try:
            with self._db:
                if self._fence:
                    step = self._fence.claim if elements is None else self._fence.admit
                    step(self._db, Sequencer(LOCK, grant.token, grant.slot, False, grant.client.name, grant.sequencer))
                if elements is not None:
                    self._db.execute("UPDATE shared SET elements = ?", [json.dumps(elements)])
        except StaleToken:
            is_accepted = False
        if self._fence:
            self._history.record(grant.client.name, start, now(), "wrote", hold=grant.hold, accepted=is_accepted)
        return is_accepted
