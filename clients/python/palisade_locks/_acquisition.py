"""Connects the thread or task that wants a lock with the session, which runs in the engine (_engine.py)."""

import asyncio
import functools
import json
import math
import os
import socket
import sys
import weakref
from collections.abc import Callable

from ._clock import monotonic
from ._engine import Watch, engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import Held
from ._http import Document
from ._log import log
from ._nodes import RESPONSE_SECONDS, Link
from ._outcome import Outcome
from ._request import Request, describe
from ._session import Session

# After a timeout, the cluster has this long to confirm that the lock is busy.
CONFIRM_SECONDS = 1.8
# A request that doesn't queue has as long as any other call, so that it can try several nodes.
TRY_SECONDS = RESPONSE_SECONDS
# The caller stops waiting this long after those times, whatever the engine does. The README promises 2 s after a timeout.
OVERTIME_SECONDS = 0.1
# The cluster's default.
LOCK_DELAY_MS = 15_000
CLIENT_NAME_BYTES_MAX = 128


class Sessions:
    """Has the latest session of a client. Only the engine uses it."""

    def __init__(self, link: Link, client_name: str | None, held_type: type[Held] = Held) -> None:
        self.link, self._client_name, self._held_type = link, client_name, held_type
        self._latest: Session | None = None

    def current(self) -> Session:
        latest = self._latest
        if latest is None or latest.is_over or latest.engine.is_inherited or latest.nodes is not self.link.nodes:
            was_busy = latest is not None and latest.was_just_used()
            name = self._client_name or _process_name()
            latest = self._latest = Session(self.link.nodes, name, was_busy=was_busy, held_type=self._held_type)
        return latest

    def abandon(self, reason: LockLost) -> None:
        """Stops renewing all locks without releasing them."""
        if self._latest and not self._latest.is_over:
            self._latest.abandon(reason)


class Anchor:
    """The lock object and the application's `Held` refer to this. Once it is garbage, nobody can release the lock."""


class Acquisition:
    """Acquires and releases the locks of one request. `timeout` is in seconds: 0 doesn't wait, and `None` waits forever.

    `start` and `end` can be called from any thread, and `granted` and `ended` deliver their results. The caller has this object
    before anything is sent, and calls `end` in every case. Where it can't, the engine ends the acquisition: see `watch` and `loop`.
    """

    def __init__(self, sessions: Sessions, options: Document, timeout: float | None) -> None:
        self.sessions, self.options, self.timeout = sessions, options, timeout
        self._json = json.dumps(options | {"wait": timeout != 0})
        self._current: tuple[Session, Request] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._watch: Watch | None = None
        self._is_ending = False
        self.began = monotonic()
        self._give_up_at = math.inf if timeout is None else self.began + (timeout + CONFIRM_SECONDS if timeout else TRY_SECONDS)
        self.deadline = self._give_up_at + OVERTIME_SECONDS
        self.engine = engine()
        # The event loop without which the caller can't continue. Set it before `start`.
        self.loop: asyncio.AbstractEventLoop | None = None
        # A scheduler doesn't repeat a tick, so a job with a timeout waits through an outage.
        self.is_job = False
        # These run in the engine when the request starts.
        self.on_start: list[Callable[[], None]] = []
        # The owner has been warned that it waits for this hold.
        self.was_requested_again = False
        # The application has the lock, so work under it may run.
        self.is_delivered = False
        # The caller has called `end`.
        self.has_ended = False
        self.granted: Outcome[Held] = Outcome()
        # Completes after `end`. The result is `None`, unless the cluster says that the lock was already lost.
        self.ended: Outcome[LockLost | None] = Outcome()

    @property
    def is_over(self) -> bool:
        """Returns whether the application no longer uses the lock, or never has in this process."""
        watch = self._watch
        return self.has_ended or self._is_ending or (watch is not None and watch() is None) or self.engine.is_inherited

    @property
    def was_queued(self) -> bool:
        """Returns whether the cluster has accepted the request. Only the engine may ask."""
        return self._current is not None and self._current[1].index > 0

    @property
    def awaits_release(self) -> bool:
        """Returns whether the caller should wait for `ended`. After a loss, only the rest of a broken set is released."""
        return not self.granted.get()._loss or "locks" in self.options

    def watch(self, guard: weakref.ref[object] | None) -> Anchor | None:
        """Ends the acquisition with the guard of a `with` statement. Without a guard, it ends with the returned anchor."""
        anchor = None if guard else Anchor()
        watch = Watch(guard() if guard else anchor, self.engine.dropped.append)
        watch.work = self._end if guard else functools.partial(self._forget, "its lock object became garbage")
        self._watch = watch
        return anchor

    def start(self) -> None:
        self.engine.call(self._start)

    def end(self) -> None:
        """Leaves the queue, or releases the lock. Stop the work under the lock first: a release skips the lock-delay."""
        # A child process that was forked inside the block must not release the lock of its parent.
        if not self.engine.is_inherited:
            self.engine.call(self._end)
        self.has_ended = True

    async def save_checkpoint(self, checkpoint: str, revision: int, patience: float = 0) -> None:
        """With `patience`, this continues after the local lease, because the cluster may have kept the hold."""
        if not self._current or not self._current[1].held:
            raise LockLost("RELEASED", f"{self.options['lock']} is no longer held")
        session, request = self._current
        assert request.held
        hold = {"key": session.key, "number": request.number, "token": request.held.token, "lock": request.name, "slot": 0}
        await session.nodes.ask("set_checkpoint", hold | {"checkpoint": checkpoint, "revision": revision}, patience=patience)

    def _start(self) -> None:
        if self._is_ending:
            return
        while self.on_start:
            self.on_start.pop()()
        if self.timeout == 0:
            self._timer = self.engine.loop.call_at(self._give_up_at, self._give_up)
        elif self.timeout is not None:
            self._timer = self.engine.loop.call_at(self.began + self.timeout, self._time_out, self.timeout)
        if self.loop:
            self.engine.checks.add(self._check_loop)
        self._send(Request(self.options, self._json, self._decide, waits=self.timeout != 0))

    def _send(self, request: Request) -> None:
        request.is_job = self.is_job
        if self.is_job and self.timeout:
            request.is_patient = True
        session = self.sessions.current()
        self._current = session, request
        session.add(request)

    def _decide(self, request: Request, result: Held | PalisadeError) -> None:
        if isinstance(result, LockLost):
            # The request or its session has ended before the grant, for example while this process was frozen.
            self._send(Request(self.options, self._json, self._decide, request.waits, True, request.timeout))
            return
        self._stop_timer()
        if isinstance(result, Held):
            self.granted.succeed(result)
        else:
            # Several requests can fail with one error. Its traceback would keep the frames of all their callers.
            self.granted.fail(type(result)(*result.args))

    def _time_out(self, timeout: float) -> None:
        # Callers take `LockTimeout` to mean that somebody else holds the lock, so the cluster must have said that.
        if self._current:
            session, request = self._current
            self._timer = self.engine.loop.call_at(self._give_up_at, self._give_up)
            detail = f"could not acquire {request.name} within {timeout:g} s"
            session.time_out(request, LockTimeout("WAIT_TIMED_OUT", detail, "Try again, or wait longer."))

    def _give_up(self) -> None:
        if self._current:
            self._current[0].give_up(self._current[1])

    def _stop_timer(self) -> None:
        if self._timer:
            self._timer.cancel()

    def _check_loop(self) -> None:
        loop = self.loop
        if loop and loop.is_closed():
            self._forget("its event loop was closed")

    def _forget(self, why: str) -> None:
        """Ends an acquisition that nobody can end. Work may still run under the lock, so it stays for its lock-delay."""
        held = self._current[1].held if self._current else None
        if held and self.is_delivered and not self.has_ended and held.remaining:
            detail = f"stopped holding {describe(self.options)}, because {why} before the release"
            log.leak(f"{detail}; use a `with` statement, or keep the lock object and call `release`")
            held._lose(LockLost("LOCK_LOST", detail))
            self._end(lease=0)
        elif held and self.is_delivered and not self.has_ended:
            self._end(has_work_stopped=False)
        else:
            self._end()

    def _end(self, lease: float | None = None, *, has_work_stopped: bool = True) -> None:
        if self._is_ending:
            return
        self._is_ending = True
        self._watch = self.loop = None
        self._stop_timer()
        self.engine.checks.discard(self._check_loop)
        if not self._current:
            self.ended.succeed(None)
            return
        session, request = self._current
        self._current = None
        if request.held:
            request.held._release()
        has_unbroken_locks = request.is_partly_broken and session.is_active(request)
        if not (request.held and request.held._loss) or (has_unbroken_locks and has_work_stopped):
            request.when_finished(functools.partial(self._finish, request))
            session.release(request)
            return
        # A release skips the lock-delay, but a write that the loss has interrupted may still be on its way. Usually the hold
        # has ended anyway. After the rejection by a fence, the cluster may still have it, so release it when it would be free.
        self.ended.succeed(None)
        if session.is_active(request):
            delay = (session.nodes.ttl if lease is None else lease) + self.options.get("lock_delay_ms", LOCK_DELAY_MS) / 1000
            self.engine.loop.call_later(delay, session.release, request)

    def _finish(self, request: Request, loss: LockLost | None) -> None:
        if request.held:
            request.held._finish_release(loss, is_confirmed=request.is_release_confirmed)
        self.ended.succeed(loss)


def _process_name() -> str:
    program = os.path.basename(sys.argv[0]) if sys.argv else ""
    name = f"{socket.gethostname()}/{program or 'python'}/{os.getpid()}"
    return name.encode(errors="replace")[-CLIENT_NAME_BYTES_MAX:].decode(errors="ignore")
