"""Sends the acquire and release requests of a session. One batch is under way at a time, and the next collects meanwhile."""

import asyncio
import json
from collections import deque
from typing import NamedTuple

from ._errors import LockLost, PalisadeError
from ._http import Document
from ._log import log
from ._nodes import RESPONSE_SECONDS, Call, Response
from ._request import Owner, Request

# These keep a batch within the limits of a node.
ACQUIRES_MAX = 256
RELEASES_MAX = 512
BATCH_BYTES_MAX = 128 << 10
# The time between a failure and the next batch.
RETRY_SECONDS = 0.05


class Batch(NamedTuple):
    acquires: list[Request]
    releases: list[Request]


class Outbox:
    def __init__(self, session: Owner) -> None:
        self._session = session
        self._acquires: deque[Request] = deque()
        self._releases: deque[Request] = deque()
        self._is_sending = False
        # The number of acquire requests that are sent one at a time, because one of them made a batch invalid.
        self._suspects = 0
        self._call = Call(session.nodes, "batch", "")

    def acquire(self, request: Request) -> None:
        self._acquires.append(request)
        self.flush()

    def release(self, request: Request) -> None:
        if request.was_sent:
            self._releases.append(request)
        else:
            request.finish()
        self.flush()

    def flush(self) -> None:
        """Starts to send if there is something to do."""
        if not self._is_sending and (self._acquires or self._releases or self._session.should_close()):
            self._is_sending = True
            self._session.engine.finish_before_exit(self._send())

    def failure(self) -> PalisadeError:
        """Returns why a request has no response yet."""
        return self._session.lease.failure or self._call.failure()

    async def _send(self) -> None:
        session = self._session
        try:
            while True:
                count = min(len(self._releases), RELEASES_MAX)
                batch = Batch(self._take_acquires(), [self._releases.popleft() for _ in range(count)])
                if closes := not self._releases and session.should_close():
                    session.stop()
                elif not batch.acquires and not batch.releases:
                    return
                retry = await self._exchange(batch, self._write(batch, closes=closes))
                self._acquires.extendleft(reversed(retry.acquires))
                self._releases.extendleft(reversed(retry.releases))
                # Even without a pause, this lets the engine take the requests that have arrived meanwhile.
                await asyncio.sleep(RETRY_SECONDS if any(retry) and not self._suspects else 0)
        finally:
            self._is_sending = False

    def _take_acquires(self) -> list[Request]:
        taken: list[Request] = []
        size, count = 0, 1 if self._suspects else ACQUIRES_MAX
        self._suspects = max(0, self._suspects - 1)
        while self._acquires and len(taken) < count and size < BATCH_BYTES_MAX:
            request = self._acquires.popleft()
            if request.number in self._session.requests:
                request.was_sent, size = True, size + len(request.json)
                taken.append(request)
        return taken

    def _write(self, batch: Batch, *, closes: bool) -> str:
        session = self._session
        fields: Document = {
            "key": session.key,
            "close": closes,
            "release": [{"number": each.number, "token": each.held.token if each.held else 0} for each in batch.releases],
            "first_incomplete": next((each.number for each in batch.acquires if not each.index), 0),
        }
        if not session.is_open and not session.is_over:
            fields |= {"ttl_ms": round(session.nodes.ttl * 1000), "client": session.client_name}
        items = ",".join([f'{{"number":{each.number},{each.json[1:]}' for each in batch.acquires])
        return f'{{"acquire":[{items}],{json.dumps(fields, default=str)[1:]}'

    async def _exchange(self, batch: Batch, body: str) -> Batch:
        """Sends a batch, and returns the requests that must be sent again."""
        self._call = Call(self._session.nodes, "batch", body)
        try:
            async with asyncio.timeout(RESPONSE_SECONDS):
                response = await self._call.send()
        except TimeoutError:
            return self._fail(batch, self._call.failure(), has_timed_out=True)
        except PalisadeError as error:
            return self._fail(batch, error)
        if response.action == "done":
            return self._apply(batch, response)
        if response.action == "lost":
            self._abandon(batch, response.error())
            return Batch([], [])
        is_invalid = response.status in (400, 413)
        if is_invalid and len(batch.acquires) > 1:
            self._suspects = len(batch.acquires)
            return batch
        if is_invalid and batch.acquires:
            self._session.fail(batch.acquires[0], response.error())
            return Batch([], batch.releases)
        return self._fail(batch, response.error())

    def _apply(self, batch: Batch, response: Response) -> Batch:
        session, retry = self._session, Batch([], [])
        session.apply(response)
        failures = {each["number"]: Response(response.sent, each["status"], each) for each in response.document.get("failed", ())}
        for request in batch.acquires:
            if (failure := failures.get(request.number)) and failure.status == 429:
                session.lease.failure = failure.error()
                retry.acquires.append(request)
            elif failure:
                session.fail(request, failure.error())
        for request in batch.releases:
            if (failure := failures.get(request.number)) and failure.action == "lost":
                request.finish(request.loss(failure.error()))
            elif not failure or session.is_over:
                request.finish()
            else:
                retry.releases.append(request)
        return retry

    def _abandon(self, batch: Batch, error: PalisadeError) -> None:
        self._session.abandon(LockLost(*error.args))
        # The work has ended within its local lease. So it did no harm if the session has expired or was closed since.
        is_harmless = error.name in ("SESSION_EXPIRED", "SESSION_CLOSED")
        for request in batch.releases:
            request.finish(None if is_harmless else request.loss(error))

    def _fail(self, batch: Batch, error: PalisadeError, *, has_timed_out: bool = False) -> Batch:
        # A session that is still renewed would keep its locks forever, so their releases are sent again.
        retry = Batch([], [] if self._session.is_over else batch.releases)
        for request in batch.acquires:
            if request.waits and (has_timed_out or (request.is_patient and error.name == "UNAVAILABLE")):
                request.is_patient = True
                retry.acquires.append(request)
            else:
                self._session.fail(request, error)
        for request in batch.releases:
            if request.held and not request.is_finished:
                log.warning("could not release %s, so it may stay locked for its lease and lock-delay: %s", request.name, error)
            request.finish()
        return retry
