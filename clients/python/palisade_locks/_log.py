"""Passes the client's log records to their handlers on a thread of its own, which ends when it has nothing to do.

A handler can block, for example on a full pipe. The engine must not wait for that, because it renews all leases of the process.
"""

import contextlib
import logging
import os
import sys
import warnings
from collections import deque

from ._clock import monotonic
from ._helper_threads import start_helper
from ._outcome import Outcome
from ._threads import Work, new_mutex

# If this many records are waiting, further ones are dropped.
RECORDS_MAX = 1000
# An exiting process waits at most this long for the handlers.
EXIT_SECONDS = 1


class Worker:
    """Runs functions in order. It belongs to one process, because its thread doesn't survive a fork."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.is_running = False
        self._mutex = new_mutex()
        self._waiting: deque[Work] = deque()

    def add(self, work: Work) -> None:
        with self._mutex:
            if len(self._waiting) < RECORDS_MAX:
                self._waiting.append(work)
            if self.is_running:
                return
            try:
                self.is_running = True
                self._start()
            except BaseException:
                self.is_running = False
                raise

    def _start(self) -> None:
        try:
            start_helper(self._run, EXIT_SECONDS)
        except RuntimeError:
            # Python can't start threads while it exits.
            self._run()

    def _run(self) -> None:
        while work := self._take():
            # A handler that fails must not end the thread.
            with contextlib.suppress(Exception):
                work()

    def _take(self) -> Work | None:
        with self._mutex:
            self.is_running = bool(self._waiting)
            return self._waiting.popleft() if self._waiting else None


class BackgroundLog:
    def __init__(self) -> None:
        self._logger = logging.getLogger("palisade_locks")
        self._worker = Worker()

    def warning(self, message: str, *values: object) -> None:
        self._add(logging.WARNING, message, values)

    def error(self, message: str, *values: object) -> None:
        self._add(logging.ERROR, message, values)

    def leak(self, message: str) -> None:
        """Warns as Python does about a forgotten file. It also logs, because such warnings are hidden by default."""
        self._add(logging.WARNING, "%s", (message,))
        self._own_worker().add(lambda: warnings.warn(message, ResourceWarning, stacklevel=1))

    def flush(self) -> None:
        """Waits until the handlers have all earlier records, but at most for EXIT_SECONDS."""
        worker = self._own_worker()
        if worker.is_running:
            done: Outcome[None] = Outcome()
            worker.add(lambda: done.succeed(None))
            done.wait(monotonic() + EXIT_SECONDS)

    def _own_worker(self) -> Worker:
        if self._worker.pid != os.getpid():
            self._worker = Worker()
        return self._worker

    def _add(self, level: int, message: str, values: tuple[object, ...]) -> None:
        caller = sys._getframe(2)
        code = caller.f_code
        line = caller.f_lineno

        def handle() -> None:
            logger = self._logger
            if logger.isEnabledFor(level):
                logger.handle(logger.makeRecord(logger.name, level, code.co_filename, line, message, values, None, code.co_name))

        self._own_worker().add(handle)


log = BackgroundLog()
