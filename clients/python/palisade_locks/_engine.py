"""Runs one event loop per process in a daemon thread. It does all I/O, so a blocked caller doesn't delay renewals."""

import asyncio
import atexit
import contextlib
import logging
import os
import selectors
import threading
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

from ._http import Pool

T = TypeVar("T")

# An exiting process waits at most this long for unlocks and reports that are on their way.
EXIT_SECONDS = 5

log = logging.getLogger("palisade_locks")


class Engine:
    def __init__(self) -> None:
        # With epoll, a forked child would share the list of watched sockets with its parent.
        self.loop = asyncio.SelectorEventLoop(getattr(selectors, "PollSelector", selectors.SelectSelector)())
        self.pool = Pool()
        # These functions end the waits for locks when the process exits.
        self.waits: set[Callable[[], None]] = set()
        self._unfinished: set[asyncio.Task[None]] = set()
        threading.Thread(target=self.loop.run_forever, name="palisade", daemon=True).start()

    @property
    def is_inherited(self) -> bool:
        """Returns whether this engine belongs to the process that has forked this one."""
        return self is not _current

    def submit(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        return asyncio.run_coroutine_threadsafe(work, self.loop)

    def finish_before_exit(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs `work` in the background. Call this inside the loop."""
        task = self.loop.create_task(work)
        self._unfinished.add(task)
        task.add_done_callback(self._unfinished.discard)

    async def drain(self) -> None:
        # Held locks stay held. A daemon thread may still be working, and a release would skip the lock-delay.
        for end in list(self.waits):
            end()
        if self._unfinished:
            await asyncio.wait(self._unfinished)


_mutex = threading.Lock()
_current: Engine | None = None
# A child keeps the engines of its parents. Otherwise the garbage collector would run the cleanup code of their tasks.
_inherited: list[Engine] = []


def engine() -> Engine:
    """Returns the engine of this process, and starts it if necessary."""
    global _current
    with _mutex:
        if _current is None:
            _current = Engine()
        return _current


def _reset_in_child() -> None:
    global _mutex, _current
    # Other threads don't survive a fork, and one of them may have held the mutex.
    parent, _current, _mutex = _current, None, threading.Lock()
    if parent:
        _inherited.append(parent)
        parent.loop.set_exception_handler(lambda *_: None)
        parent.pool.close_in_child()


@atexit.register
def _drain() -> None:
    if _current:
        with contextlib.suppress(TimeoutError):
            _current.submit(_current.drain()).result(EXIT_SECONDS)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_in_child)
