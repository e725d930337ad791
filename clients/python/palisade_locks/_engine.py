"""Runs the engine: one asyncio event loop per process, in a daemon thread, that all clients share.

The engine does all network I/O, so a caller that blocks its own thread or event loop doesn't delay renewals. The thread doesn't
survive a fork, so a child process starts its own engine.
"""

import asyncio
import atexit
import contextlib
import os
import selectors
import threading
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

from ._http import Pool
from ._log import log

T = TypeVar("T")

# An exiting process waits at most this long for its unlock requests, and for the reports that fences send to the cluster.
EXIT_SECONDS = 5


class Engine:
    def __init__(self) -> None:
        # With epoll, a forked child would share the list of watched sockets with its parent.
        self.loop = asyncio.SelectorEventLoop(getattr(selectors, "PollSelector", selectors.SelectSelector)())
        self.pool = Pool()
        # One function for each session. `drain` calls them at exit, so that the waiters leave their queues.
        self.wait_cancelers: set[Callable[[], None]] = set()
        self._unfinished: set[asyncio.Task[None]] = set()
        self._inbox: deque[Callable[[], None]] = deque()
        self._is_woken = False
        threading.Thread(target=self.loop.run_forever, name="palisade", daemon=True).start()

    @property
    def is_inherited(self) -> bool:
        """Returns whether this engine was inherited through a fork, so that it doesn't run in this process."""
        return self is not _current

    def call(self, work: Callable[[], None]) -> None:
        """Runs `work` in the loop. Calls from many threads share one wakeup, which is a system call."""
        self._inbox.append(work)
        if not self._is_woken:
            try:
                self._is_woken = True
                self.loop.call_soon_threadsafe(self._run_inbox)
            except BaseException:
                # Otherwise a KeyboardInterrupt at this moment would leave all later work in the inbox.
                self.loop.call_soon_threadsafe(self._run_inbox)
                raise

    def _run_inbox(self) -> None:
        self._is_woken = False
        try:
            for _ in range(len(self._inbox)):
                self._inbox.popleft()()
        finally:
            if self._inbox:
                self.loop.call_soon(self._run_inbox)

    def submit(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        return asyncio.run_coroutine_threadsafe(work, self.loop)

    def finish_before_exit(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs `work` in the background. An exiting process waits up to EXIT_SECONDS for it. Call this inside the loop."""
        task = self.loop.create_task(work)
        self._unfinished.add(task)
        task.add_done_callback(self._unfinished.discard)

    async def drain(self) -> None:
        """Ends all waits for locks, and waits for the work of `finish_before_exit`. This runs when the process exits."""
        # Held locks stay held. A daemon thread may still be working, and a release would skip the lock-delay.
        for end in list(self.wait_cancelers):
            end()
        if self._unfinished:
            await asyncio.wait(self._unfinished)


_mutex = threading.Lock()
_current: Engine | None = None
# A forked child keeps a reference to each inherited engine. Otherwise the garbage collector would run the cleanup code of the
# parent's tasks in the child.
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
    log.flush()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_in_child)
