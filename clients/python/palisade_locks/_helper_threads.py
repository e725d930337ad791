"""Starts the threads that do blocking work for the engine, and lets a fork wait for them.

A child process inherits the mutexes that such a thread holds, but not the thread that would unlock them.
"""

import _thread
import os
import threading
import time
from collections import deque
from dataclasses import dataclass, field

from ._clock import monotonic
from ._threads import Work, start_thread, unpatched, wait_until_gone

NAME = "palisade-helper"
# After this time, a helper is waiting for the network or a log handler, and holds no mutex of the C library.
BUSY_SECONDS = 0.25
REMEMBERED_MAX = 64


@dataclass
class Helper:
    # The longest time in seconds for which the master of uWSGI waits for this thread.
    patience: float
    began: float = field(default_factory=monotonic)
    pid: int = field(default_factory=os.getpid)
    # This is 0 until the thread has done its work.
    native_id: int = 0

    def wait(self, deadline: float) -> bool:
        """Returns whether the work is done by the deadline."""
        while not self.native_id and monotonic() < deadline:
            unpatched(time, "sleep")(0.001)
        return bool(self.native_id)


_latest: deque[Helper] = deque(maxlen=REMEMBERED_MAX)


def start_helper(work: Work, patience: float) -> None:
    """Runs `work` in a new thread. Raises `RuntimeError` if Python can't start one, for example while it exits."""
    helper = Helper(patience)

    def run() -> None:
        try:
            work()
        finally:
            helper.native_id = _thread.get_native_id()

    start_thread(run, NAME)
    _latest.append(helper)


def has_other_threads() -> bool:
    """Returns whether the application has more than one thread."""
    return sum(thread.name != NAME for thread in threading.enumerate()) > 1


def wait_for_helpers() -> None:
    """Waits until the system has removed all helpers, or their patience has run out. Stop the engine first."""
    while _latest:
        helper = _latest.popleft()
        if helper.pid == os.getpid() and helper.wait(helper.began + helper.patience):
            wait_until_gone(helper.native_id, monotonic() + helper.patience)


def _wait_for_busy_helpers() -> None:
    for helper in _latest.copy():
        if helper.pid == os.getpid():
            helper.wait(helper.began + BUSY_SECONDS)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_wait_for_busy_helpers)
