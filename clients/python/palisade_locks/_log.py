"""Passes the client's log records to their handlers on a thread of its own.

A handler can block, for example on a full pipe. The engine must not wait for that, because it renews all leases of the process.
"""

import contextlib
import logging
import os
import queue
import threading

# If this many records are waiting, further ones are dropped.
RECORDS_MAX = 1000
# An exiting process waits at most this long for the handlers.
EXIT_SECONDS = 1


class BackgroundLog:
    def __init__(self) -> None:
        self._logger = logging.getLogger("palisade_locks")
        self.reset()

    def reset(self) -> None:
        """Forgets the thread and its records. A forked child has no such thread."""
        self._mutex = threading.Lock()
        self._waiting: queue.Queue[logging.LogRecord | threading.Event] = queue.Queue(RECORDS_MAX)
        self._is_started = False

    def warning(self, message: str, *values: object) -> None:
        self._add(logging.WARNING, message, values)

    def error(self, message: str, *values: object) -> None:
        self._add(logging.ERROR, message, values)

    def flush(self) -> None:
        """Waits until the handlers have all earlier records, but at most for EXIT_SECONDS."""
        if self._is_started:
            done = threading.Event()
            with contextlib.suppress(queue.Full):
                self._waiting.put_nowait(done)
                done.wait(EXIT_SECONDS)

    def _add(self, level: int, message: str, values: tuple[object, ...]) -> None:
        if not self._logger.isEnabledFor(level):
            return
        path, line, function, _ = self._logger.findCaller(stacklevel=3)
        record = self._logger.makeRecord(self._logger.name, level, path, line, message, values, None, function)
        with contextlib.suppress(queue.Full):
            self._waiting.put_nowait(record)
        with self._mutex:
            if self._is_started:
                return
            try:
                threading.Thread(target=self._handle_all, name="palisade-log", daemon=True).start()
                self._is_started = True
                return
            except RuntimeError:
                # An exiting interpreter starts no threads.
                pass
        self._handle(self._waiting.get())

    def _handle_all(self) -> None:
        while True:
            self._handle(self._waiting.get())

    def _handle(self, item: logging.LogRecord | threading.Event) -> None:
        if isinstance(item, threading.Event):
            item.set()
            return
        # A handler that fails must not end the thread.
        with contextlib.suppress(Exception):
            self._logger.handle(item)


log = BackgroundLog()

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=log.reset)
