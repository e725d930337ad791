"""Acquires, renews and releases one lock in the engine's loop.

The caller creates an `Acquisition` first, and calls `end` in every case. So an interrupt at the moment of the grant leaves no lock
behind.
"""

import asyncio
import contextlib
import secrets
from concurrent.futures import Future

from ._engine import engine, log
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import STOP, Held
from ._http import Document
from ._nodes import REFUSED_SECONDS, RESPONSE_SECONDS, Call, Nodes, Response
from ._rules import Lease, Moment, renewal_due

RETRY_SECONDS = 0.1


class Acquisition:
    def __init__(self, nodes: Nodes, request: Document, timeout: float | None) -> None:
        self._nodes, self._request, self._timeout = nodes, request, timeout
        self._task: asyncio.Task[None] | None = None
        self._held: Held | None = None
        self._is_ending = False
        self._draw_key()
        self.engine = engine()
        self.granted: Future[Held] = Future()
        # The result is a loss that only the response to `unlock` has revealed.
        self.ended: Future[LockLost | None] = Future()
        # A running future can't be canceled by a task that waits for it.
        self.granted.set_running_or_notify_cancel()
        self.ended.set_running_or_notify_cancel()

    def start(self) -> None:
        self.engine.loop.call_soon_threadsafe(self._start)

    def end(self) -> None:
        """Leaves the queue, or releases the lock. The work must have stopped, because a release skips the lock-delay."""
        self.engine.loop.call_soon_threadsafe(self._end)

    def _start(self) -> None:
        self.engine.waits.add(self._end)
        self._task = asyncio.create_task(self._run())

    def _end(self) -> None:
        self.engine.waits.discard(self._end)
        if self._task:
            self._task.cancel()
        if not self._is_ending:
            self._is_ending = True
            self.engine.finish_before_exit(self._finish())

    def _draw_key(self) -> None:
        self._key = secrets.token_hex(16)
        # The client measures the timeout itself, so that it also holds while all nodes hang.
        waits = self._timeout != 0
        self._call = Call(self._nodes, "lock", {**self._request, "key": self._key, "wait": waits, "poll": waits})

    async def _run(self) -> None:
        try:
            grant = await self._acquire()
            self._held = Held(self._request, grant.document, _lease_of(grant))
        except Exception as error:
            self.granted.set_exception(error)
            return
        self.engine.waits.discard(self._end)
        self.granted.set_result(self._held)
        renewing = asyncio.create_task(self._renew(self._held, grant))
        try:
            # `remaining` reports the loss. The steps are short, because timers stop while the machine is suspended.
            while remaining := self._held.remaining:
                await asyncio.sleep(min(remaining, 1))
        finally:
            renewing.cancel()

    async def _acquire(self) -> Response:
        try:
            async with asyncio.timeout(RESPONSE_SECONDS if self._timeout == 0 else self._timeout):
                response = await self._poll()
        except TimeoutError:
            # A job that skips its work after `LockTimeout` must not mistake a broken connection for another holder.
            could_not_connect = not self._call.was_sent and (self._timeout or 0) >= REFUSED_SECONDS
            if self._timeout == 0 or could_not_connect or self._call.has_failed_everywhere():
                raise self._call.failure() from None
            detail = f"could not acquire {self._request['lock']} within {self._timeout:g} s"
            raise LockTimeout("WAIT_TIMED_OUT", detail, "Try again, or wait longer.") from None
        if response.action != "done":
            raise response.error()
        return response

    async def _poll(self) -> Response:
        while True:
            response = await self._call.send()
            if response.action == "lost":
                # The session has ended in the queue, for example while this process was frozen.
                self.engine.finish_before_exit(self._discard(self._key))
                self._draw_key()
                await asyncio.sleep(RETRY_SECONDS)
            elif response.action == "done":
                # If the grant is too old, the next call renews it or finds that it has expired.
                if _lease_of(response).remaining(Moment.now()):
                    return response
            elif response.action != "same call again":
                return response

    async def _renew(self, held: Held, last: Response) -> None:
        while True:
            due = Lease(last.sent, renewal_due(last.document))
            while pause := due.remaining(Moment.now()):
                await asyncio.sleep(min(pause, 1))
            if not held.remaining:
                return
            try:
                response = await Call(self._nodes, "renew", {"key": self._key}).send()
                if response.action == "lost":
                    held._lose(self._loss_in(response))
                    return
                if response.action != "done":
                    raise response.error()
                held._extend(_lease_of(response))
                last = response
            except PalisadeError as error:
                held._renewal_error = f" ({error.name}: {error.detail})"
                await asyncio.sleep(RETRY_SECONDS)

    async def _finish(self) -> None:
        loss = None
        try:
            if self._held:
                loss = await self._release(self._held)
            elif self._call.was_sent:
                await self._discard(self._key)
        finally:
            self.ended.set_result(loss)

    async def _release(self, held: Held) -> LockLost | None:
        if held._loss:
            # An aborted write may still be on its way. So a lost lock must expire, and its lock-delay must pass.
            return None
        call = Call(self._nodes, "unlock", {"key": self._key})
        try:
            async with asyncio.timeout(RESPONSE_SECONDS):
                response = await call.send()
            if response.action == "done":
                return None
            if response.action == "lost":
                # The work has ended within its local lease. So a lease that expired during this call did no harm.
                return None if response.error().name == "SESSION_EXPIRED" else self._loss_in(response)
            error = response.error()
        except (TimeoutError, PalisadeError):
            error = call.failure()
        log.warning("could not release %s, so it stays locked until its lease and lock-delay have passed: %s", held.name, error)
        return None

    async def _discard(self, key: str) -> None:
        """Makes a key unusable. Otherwise a delayed copy of its call could still get the lock."""
        with contextlib.suppress(PalisadeError):
            await self._nodes.ask("unlock", {"key": key})

    def _loss_in(self, response: Response) -> LockLost:
        error = response.error()
        return LockLost(error.name, f"lost {self._request['lock']}: {error.detail}", error.advice or STOP)


def _lease_of(response: Response) -> Lease:
    return Lease(response.sent, response.document["safe_ms"] / 1000)
