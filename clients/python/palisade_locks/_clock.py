"""Reads the real clocks, also while a test has frozen or moved those of the module `time`. Times are in seconds.

freezegun and mocks replace `time.monotonic` and `time.time`, also in each module that has imported them. They leave `clock_gettime`
alone, and don't look into a `partial`.
"""

import functools
import sys
import time
from collections.abc import Callable


def _reader(clock: str, fallback: Callable[[], float]) -> Callable[[], float]:
    if hasattr(time, clock):
        return functools.partial(time.clock_gettime, getattr(time, clock))
    return functools.partial(fallback)


_IS_MACOS = sys.platform == "darwin"

# This clock can stop while the machine is suspended.
monotonic = _reader("CLOCK_UPTIME_RAW" if _IS_MACOS else "CLOCK_MONOTONIC", time.monotonic)
# This one also counts that time. Some systems have only the wall clock for that.
overall = _reader("CLOCK_MONOTONIC" if _IS_MACOS else "CLOCK_BOOTTIME", time.time)
