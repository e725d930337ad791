"""Renews the lease of a session, and waits for its later grants. Both use the call `poll`."""

import asyncio
import contextlib
import json

from ._errors import LockLost, PalisadeError
from ._http import Document
from ._nodes import Call
from ._request import Owner
from ._rules import poll_wait
from ._standby import STANDBY_TTL_MAX, keep_standby

PAUSE_REPORT_SECONDS = 2


class Poller:
    def __init__(self, session: Owner) -> None:
        self._session = session
        # The log entry up to which the session has all news.
        self._after = 0
        self._renewing: asyncio.Task[None] | None = None
        self._waiting: asyncio.Task[None] | None = None
        self._standby: asyncio.Task[None] | None = None

    def renew(self) -> None:
        """Starts a renewal, unless one is under way."""
        if not self._renewing or self._renewing.done():
            self._renewing = asyncio.create_task(self._renew())

    def await_grants(self) -> None:
        """Keeps one poll open while the session has waiters."""
        if not self._waiting or self._waiting.done():
            self._waiting = asyncio.create_task(self._wait())

    def stop(self) -> None:
        for task in (self._renewing, self._waiting, self._standby):
            if task:
                task.cancel()

    async def report_pause(self) -> None:
        """Tells the cluster about the pause that has cost the session's locks. With `wait_ms`, the poll renews nothing."""
        session = self._session
        report = {"key": session.key, "wait_ms": 1, "remaining_ms": 0, "pause_ms": round(session.lease.pause * 1000)}
        # The usual response is that the session has expired.
        with contextlib.suppress(PalisadeError):
            await session.nodes.ask("poll", report, patience=PAUSE_REPORT_SECONDS)

    async def _renew(self) -> None:
        lease = self._session.lease
        remaining, pause = lease.remaining(), lease.pause
        if await self._poll({"pause_ms": round(pause * 1000), "remaining_ms": round(remaining * 1000)}):
            lease.forget_pause(pause)
            self._keep_standby()

    def _keep_standby(self) -> None:
        nodes = self._session.nodes
        if nodes.ttl <= STANDBY_TTL_MAX and not self._session.is_over and (endpoint := nodes.members.due_standby()):
            self._standby = asyncio.create_task(keep_standby(nodes, endpoint))

    async def _wait(self) -> None:
        while self._session.waiters:
            await self._poll({"wait_ms": round(poll_wait(self._session.nodes.ttl) * 1000)})

    async def _poll(self, fields: Document) -> bool:
        """Makes one call, applies its result, and returns whether it has succeeded."""
        session = self._session

        def note(failure: PalisadeError) -> None:
            session.lease.failure = failure

        body = json.dumps({"key": session.key, "after": self._after} | fields)
        try:
            is_poll, waiter = "wait_ms" in fields, session.first_waiter
            call = Call(session.nodes, "poll", body, is_poll=is_poll, outlasts_outages=True, on_failure=note, waiter=waiter)
            response = await call.send()
            if response.action != "done":
                raise response.error()
        except LockLost as loss:
            session.check()
            session.abandon(loss)
            return False
        except PalisadeError as error:
            # The nodes refuse this client. Its holders keep their locks for the rest of the lease.
            note(error)
            for request in [request for request in session.requests.values() if request.index]:
                session.fail(request, error)
            return False
        # A response that arrives after the end of the local lease must not bring the locks back.
        session.check()
        if not session.is_over:
            self._after = max(self._after, response.document.get("index", 0))
            session.apply(response)
        return True
