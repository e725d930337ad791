"""Records what clients were told in calls.jsonl, which the example `check-history` reads."""

import collections
import json
import threading
import time


def now():
    """Returns nanoseconds on the clock that the nodes use in their traces."""
    return time.clock_gettime_ns(time.CLOCK_BOOTTIME)


class History:
    """Threads can share it. `counts` has the number of calls by client and kind."""

    def __init__(self, file):
        self._file, self._mutex = file, threading.Lock()
        self.counts = collections.Counter()

    def record(self, client, start, end, kind, **fields):
        with self._mutex:
            print(json.dumps({"client": client, "start": start, "end": end, "told": {kind: fields}}), file=self._file)
            self.counts[client, kind] += 1

    def count(self, kind):
        with self._mutex:
            return sum(count for (_, other), count in self.counts.items() if other == kind)
