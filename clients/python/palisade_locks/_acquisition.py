"""Connects the thread or task that wants a lock with the session, which runs in the engine (_engine.py)."""

import asyncio
import functools
import json
import os
import socket
import sys
from concurrent.futures import Future

from ._engine import engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import Held
from ._http import Document
from ._nodes import RESPONSE_SECONDS, Nodes
from ._request import Request
from ._session import Session

# After a timeout, the cluster has this long to confirm that the lock is busy.
CONFIRM_SECONDS = 2
# The cluster's default.
LOCK_DELAY_MS = 15_000
CLIENT_NAME_BYTES_MAX = 128


class Sessions:
    """Has the latest session of a client. Only the engine uses it."""

    def __init__(self, nodes: Nodes, client_name: str | None, held_type: type[Held] = Held) -> None:
        self._nodes, self._client_name, self._held_type = nodes, client_name, held_type
        self._latest: Session | None = None

    def current(self) -> Session:
        latest = self._latest
        if latest is None or latest.is_over or latest.engine.is_inherited:
            was_busy = latest is not None and latest.was_just_used()
            name = self._client_name or _process_name()
            latest = self._latest = Session(self._nodes, name, was_busy=was_busy, held_type=self._held_type)
        return latest

    def abandon(self, reason: LockLost) -> None:
        """Stops renewing all locks without releasing them."""
        if self._latest and not self._latest.is_over:
            self._latest.abandon(reason)


class Acquisition:
    """Acquires and releases one lock. `timeout` is in seconds: 0 doesn't wait, and `None` waits forever.

    `start` and `end` can be called from any thread, and the futures `granted` and `ended` deliver their results. The caller has
    this object before anything is sent, and calls `end` in every case. So the lock is released even if a KeyboardInterrupt or a
    cancellation arrives at the moment of the grant.
    """

    def __init__(self, sessions: Sessions, options: Document, timeout: float | None) -> None:
        self._sessions, self._options, self._timeout = sessions, options, timeout
        self._json = json.dumps(options | {"wait": timeout != 0})
        self._current: tuple[Session, Request] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_ending = False
        self.engine = engine()
        self.granted: Future[Held] = Future()
        # Completes after `end`. The result is `None`, unless the cluster says that the lock was already lost.
        self.ended: Future[LockLost | None] = Future()
        # Mark both futures as running. Otherwise canceling a task that awaits one of them would cancel the future as well.
        self.granted.set_running_or_notify_cancel()
        self.ended.set_running_or_notify_cancel()

    def start(self) -> None:
        self.engine.call(self._start)

    def end(self) -> None:
        """Leaves the queue, or releases the lock. Stop the work under the lock first: a release skips the lock-delay."""
        self.engine.call(self._end)

    def _start(self) -> None:
        if self._timeout == 0:
            self._timer = self.engine.loop.call_later(RESPONSE_SECONDS, self._give_up)
        elif self._timeout is not None:
            self._timer = self.engine.loop.call_later(self._timeout, self._time_out)
        self._send(Request(self._options, self._json, self._decide, waits=self._timeout != 0))

    def _send(self, request: Request) -> None:
        session = self._sessions.current()
        self._current = session, request
        session.add(request)

    def _decide(self, request: Request, result: Held | PalisadeError) -> None:
        if isinstance(result, LockLost):
            # The request or its session has ended before the grant, for example while this process was frozen.
            self._send(Request(self._options, self._json, self._decide, request.waits, True, request.timeout))
            return
        self._stop_timer()
        if self.granted.done():
            return
        if isinstance(result, Held):
            self.granted.set_result(result)
        else:
            self.granted.set_exception(result)

    def _time_out(self) -> None:
        # Callers take `LockTimeout` to mean that somebody else holds the lock, so the cluster must have said that.
        if self._current:
            session, request = self._current
            self._timer = self.engine.loop.call_later(CONFIRM_SECONDS, self._give_up)
            detail = f"could not acquire {request.name} within {self._timeout:g} s"
            session.time_out(request, LockTimeout("WAIT_TIMED_OUT", detail, "Try again, or wait longer."))

    def _give_up(self) -> None:
        if self._current:
            self._current[0].give_up(self._current[1])

    def _stop_timer(self) -> None:
        if self._timer:
            self._timer.cancel()

    def _end(self) -> None:
        if self._is_ending:
            return
        self._is_ending = True
        self._stop_timer()
        if not self._current:
            self.ended.set_result(None)
            return
        session, request = self._current
        self._current = None
        if not (request.held and request.held._loss):
            request.when_finished(self.ended.set_result)
            session.release(request)
            return
        # A release skips the lock-delay, but a write that the loss has interrupted may still be on its way. Usually the hold
        # has ended anyway. After the rejection by a fence, the cluster may still have it, so release it when it would be free.
        self.ended.set_result(None)
        if session.is_active(request):
            delay = session.nodes.ttl + self._options.get("lock_delay_ms", LOCK_DELAY_MS) / 1000
            self.engine.loop.call_later(delay, functools.partial(session.release, request))


def _process_name() -> str:
    program = os.path.basename(sys.argv[0]) if sys.argv else ""
    name = f"{socket.gethostname()}/{program or 'python'}/{os.getpid()}"
    return name.encode(errors="replace")[-CLIENT_NAME_BYTES_MAX:].decode(errors="ignore")
