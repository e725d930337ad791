"""Acquires, renews and releases one lock, with the HTTP calls `lock`, `renew` and `unlock` (docs/use/http.md).

A random session key identifies the acquisition in all three calls. The calls run in the client's background event loop
(_engine.py). `start` and `end` can be called from any thread, and the futures `granted` and `ended` deliver their results.

The caller (_lock.py) has the `Acquisition` before anything is sent, and calls `end` in every case. So the lock is released even
if a KeyboardInterrupt or a cancellation arrives at the moment of the grant.
"""

import asyncio
import contextlib
import secrets
from concurrent.futures import Future

from ._engine import engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import STOP_ADVICE, Held
from ._http import Document
from ._log import log
from ._nodes import REFUSED_SECONDS, RESPONSE_SECONDS, Call, Nodes, Response
from ._rules import Lease, Moment, renewal_due

RETRY_SECONDS = 0.1
# After a timeout, the cluster has this long to confirm that the lock is busy.
CONFIRM_SECONDS = 2


class Acquisition:
    """`request` has the fields of the `lock` call. `timeout` is in seconds: 0 doesn't wait, and `None` waits forever."""

    def __init__(self, nodes: Nodes, request: Document, timeout: float | None) -> None:
        self._nodes, self._request, self._timeout = nodes, request, timeout
        self._task: asyncio.Task[None] | None = None
        self._held: Held | None = None
        self._is_ending = False
        self._was_queued = False
        self._choose_new_key()
        self.engine = engine()
        self.granted: Future[Held] = Future()
        # Completes after `end`. The result is `None`, unless the response to `unlock` says that the lock was already lost.
        self.ended: Future[LockLost | None] = Future()
        # Mark both futures as running. Otherwise canceling a task that awaits one of them would cancel the future as well.
        self.granted.set_running_or_notify_cancel()
        self.ended.set_running_or_notify_cancel()

    def start(self) -> None:
        self.engine.loop.call_soon_threadsafe(self._start)

    def end(self) -> None:
        """Leaves the queue, or releases the lock. Stop the work under the lock first: a release skips the lock-delay."""
        self.engine.loop.call_soon_threadsafe(self._end)

    def _start(self) -> None:
        self.engine.wait_cancelers.add(self._end)
        self._task = asyncio.create_task(self._run())

    def _end(self) -> None:
        self.engine.wait_cancelers.discard(self._end)
        if self._task:
            self._task.cancel()
        if not self._is_ending:
            self._is_ending = True
            self.engine.finish_before_exit(self._finish())

    def _choose_new_key(self) -> None:
        """Chooses a session key, and prepares the `lock` call with it."""
        self._key = secrets.token_hex(16)
        # The request has no timeout. The client measures the timeout itself, so that the wait also ends if all nodes hang.
        waits = self._timeout != 0
        self._call = Call(self._nodes, "lock", {**self._request, "key": self._key, "wait": waits, "poll": waits})

    async def _run(self) -> None:
        try:
            grant = await self._acquire()
            self._held = Held(self._request, grant.document, _lease_of(grant))
        except Exception as error:
            self.granted.set_exception(error)
            return
        self.engine.wait_cancelers.discard(self._end)
        self.granted.set_result(self._held)
        renewing = asyncio.create_task(self._renew(self._held, grant))
        try:
            # Reading `remaining` marks the lock as lost and calls the listeners once the local lease has ended. Read it at least
            # every second, because one long timer would fire too late after the machine was suspended.
            while remaining := self._held.remaining:
                await asyncio.sleep(min(remaining, 1))
        finally:
            renewing.cancel()

    async def _acquire(self) -> Response:
        try:
            async with asyncio.timeout(RESPONSE_SECONDS if self._timeout == 0 else self._timeout):
                response = await self._poll()
        except TimeoutError:
            # Callers take `LockTimeout` to mean that somebody else holds the lock, and may skip their work. So raise another
            # error if the cluster was unreachable. With a timeout of 0, a working cluster would have answered by now.
            could_not_connect = not self._call.was_sent and (self._timeout or 0) >= REFUSED_SECONDS
            if self._timeout == 0 or could_not_connect or self._call.has_failed_everywhere():
                raise self._call.failure() from None
            if not self._was_queued and not await self._is_busy():
                raise self._call.failure() from None
            detail = f"could not acquire {self._request['lock']} within {self._timeout:g} s"
            raise LockTimeout("WAIT_TIMED_OUT", detail, "Try again, or wait longer.") from None
        if response.action != "done":
            raise response.error()
        return response

    async def _is_busy(self) -> bool:
        """Asks whether the lock is busy. A wait can end before the first response, which takes a third of the TTL."""
        try:
            async with asyncio.timeout(CONFIRM_SECONDS):
                lock = (await self._nodes.ask("get_lock", {"lock": self._request["lock"]}))["lock"]
        except (TimeoutError, PalisadeError):
            return False
        return bool(lock["queue"]) or any(slot["held"] or slot["lock_delay"] for slot in lock["slots"])

    async def _poll(self) -> Response:
        """Repeats the `lock` call until it returns a usable grant or an error."""
        while True:
            response = await self._call.send()
            if response.action == "lost":
                # The session has ended during the wait, for example while this process was frozen. Queue again with a new key.
                self.engine.finish_before_exit(self._discard(self._key))
                self._choose_new_key()
                await asyncio.sleep(RETRY_SECONDS)
            elif response.action == "done":
                # The grant may arrive after its local lease has ended. Then repeat the call, which renews the lease or finds
                # that the session has expired.
                if _lease_of(response).remaining(Moment.now()):
                    return response
            elif response.action == "same call again":
                self._was_queued = True
            else:
                return response

    async def _renew(self, held: Held, last: Response) -> None:
        """Renews the lease until the lock is lost or the task is canceled. `last` is the last successful response."""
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
            # Don't send `unlock` for a lost lock, because a release skips the lock-delay. A write that was interrupted by the
            # loss may still be on its way to the resource, and the lock-delay gives it time to arrive.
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
        """Calls `unlock`, which makes the session key unusable. Otherwise a delayed `lock` request could still get the lock."""
        with contextlib.suppress(PalisadeError):
            await self._nodes.ask("unlock", {"key": key})

    def _loss_in(self, response: Response) -> LockLost:
        error = response.error()
        return LockLost(error.name, f"lost {self._request['lock']}: {error.detail}", error.advice or STOP_ADVICE)


def _lease_of(response: Response) -> Lease:
    return Lease(response.sent, response.document["safe_ms"] / 1000)
