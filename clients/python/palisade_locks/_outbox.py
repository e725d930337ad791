"""Sends the requests of a session. One batch is under way at a time, and the next collects meanwhile.

_decisions.py says what happens to each request afterwards, and this module carries that out.
"""

import asyncio
import itertools
import json
from collections import deque
from typing import NamedTuple

from ._clock import monotonic
from ._decisions import Kind, Result, decide, is_stuck
from ._errors import LockLost, PalisadeError
from ._held import STOP_ADVICE
from ._http import Document
from ._log import log
from ._nodes import RESPONSE_SECONDS, Call
from ._request import Owner, Request
from ._response import Response

# These keep a batch within the limits of a node.
REQUESTS_MAX = 768
ACQUIRES_MAX = 256
RELEASES_MAX = 512
BATCH_BYTES_MAX = 128 << 10
# The time between the failure of a request and its next attempt.
RETRY_SECONDS = 0.05


class Batch(NamedTuple):
    releases: list[Request]
    starts: list[Request]
    acquires: list[Request]

    @property
    def size(self) -> int:
        return len(self.releases) + len(self.starts) + len(self.acquires)


class Failure(NamedTuple):
    result: Result
    error: PalisadeError


class Outbox:
    def __init__(self, session: Owner) -> None:
        self._session = session
        self._acquires: deque[Request] = deque()
        self._starts: deque[Request] = deque()
        self._releases: deque[Request] = deque()
        # The releases that have failed. Other requests pass them until `_resting_until`.
        self._resting: list[Request] = []
        self._resting_until = 0.0
        self._is_sending = self._must_close = False
        self._limit = REQUESTS_MAX
        self._call = Call(session.nodes, "batch", "")
        self._sender: asyncio.Task[None] | None = None
        # Whether a batch before the current one may have reached a node.
        self._has_sent = False

    def acquire(self, request: Request) -> None:
        self._acquires.append(request)
        self.flush()

    def start(self, request: Request) -> None:
        self._starts.append(request)
        self.flush()

    def release(self, request: Request) -> None:
        if request.was_sent:
            self._releases.append(request)
        else:
            request.finish()
        self.flush()

    def flush(self) -> None:
        """Starts to send if there is something to do."""
        if not self._is_sending and (self._acquires or self._starts or self._releases or self._session.should_close()):
            self._is_sending = True
            self._sender = self._session.engine.finish_before_exit(self._send())

    def hurry(self) -> None:
        """Asks other nodes sooner, because a caller's timeout has passed before any response."""
        self._call.is_urgent = True

    def abort_if_unsent(self) -> bool:
        """Stops sending if no node can know of the session, in which case nothing needs canceling. Returns whether it has."""
        if self._has_sent or self._call.may_have_arrived:
            return False
        self._call.abandon()
        if self._sender:
            self._sender.cancel()
        return True

    def failure(self) -> PalisadeError:
        """Returns why a request has no response yet."""
        return self._session.lease.failure or self._call.failure()

    async def _send(self) -> None:
        try:
            while True:
                batch = self._take()
                closes = self._closes()
                if batch.size or closes:
                    pause = await self._exchange(batch, closes=closes)
                elif self._resting:
                    pause = RETRY_SECONDS
                else:
                    return
                # Even without a pause, this lets the engine take the requests that have arrived meanwhile.
                await asyncio.sleep(pause)
        finally:
            self._is_sending = False

    def _take(self) -> Batch:
        if self._resting and monotonic() >= self._resting_until:
            self._releases.extend(self._resting)
            self._resting.clear()
        count = min(len(self._releases), RELEASES_MAX, self._limit)
        releases = [self._releases.popleft() for _ in range(count)]
        starts = self._take_active(self._starts, self._limit - count)
        acquires = self._take_active(self._acquires, min(ACQUIRES_MAX, self._limit - count - len(starts)))
        return Batch(releases, starts, acquires)

    def _take_active(self, queue: deque[Request], count: int) -> list[Request]:
        # A multi-lock request can be in the queue several times, once for each poll that has asked for a repeat.
        taken: dict[int, Request] = {}
        size = 0
        while queue and len(taken) < count and size < BATCH_BYTES_MAX:
            request = queue.popleft()
            if request.number in self._session.requests:
                request.was_sent = True
                size += len(request.json)
                taken[request.number] = request
        return list(taken.values())

    def _closes(self) -> bool:
        """Stops an unused session, and returns whether the batch that was just taken closes it."""
        if self._releases or self._resting:
            return False
        if self._session.should_close():
            self._session.stop()
            self._must_close = not self._session.must_expire
        return self._must_close

    def _write(self, batch: Batch, *, closes: bool) -> str:
        session = self._session
        fields: Document = {
            "key": session.key,
            "close": closes,
            "start": [each.start() for each in batch.starts],
            "release": [{"number": each.number, "token": each.release_token} for each in batch.releases],
            "first_incomplete": self._first_incomplete(batch),
        }
        if not session.is_open and not session.is_over:
            fields |= {"ttl_ms": round(session.nodes.ttl * 1000), "client": session.client_name}
        items = ",".join([f'{{"number":{each.number},{each.json[1:]}' for each in batch.acquires])
        return f'{{"acquire":[{items}],{json.dumps(fields, default=str)[1:]}'

    def _first_incomplete(self, batch: Batch) -> int:
        session = self._session
        # The requests without a response stay in the order of their numbers.
        for request in itertools.chain(batch.acquires, self._acquires):
            if not request.index and request.number in session.requests:
                return request.number
        return session.last_number

    async def _exchange(self, batch: Batch, *, closes: bool) -> float:
        """Sends a batch, acts on its result, and returns the pause before the next batch."""
        response = await self._post(self._write(batch, closes=closes), alone=batch.size <= 1)
        if isinstance(response, Failure) and decide("release", response.result) == "split":
            self._limit = (batch.size + 1) // 2
            self._put_back(batch)
            return 0
        self._limit = min(self._limit * 2, REQUESTS_MAX)
        self._must_close = self._must_close and not closes
        failures = self._apply(batch, response)
        for request in batch.releases:
            self._settle_release(request, failures.get(request.number))
        if not failures:
            starts, acquires = [], []
        else:
            starts = [each for each in batch.starts if self._repeats(each, "patient", failures.get(each.number))]
            acquires = [each for each in batch.acquires if self._repeats(each, each.kind, failures.get(each.number))]
        self._session.confirm_starts([each for each in batch.starts if each.number not in failures])
        self._put_back(Batch([], starts, acquires))
        return RETRY_SECONDS if starts or acquires else 0

    async def _post(self, body: str, *, alone: bool) -> Response | Failure:
        self._has_sent = self._has_sent or self._call.may_have_arrived
        self._call = Call(self._session.nodes, "batch", body, waiter=self._session.first_waiter)
        try:
            async with asyncio.timeout(RESPONSE_SECONDS):
                response = await self._call.send()
        except TimeoutError:
            last = self._call.failure()
            return Failure(Result("call", 0, last.name, timed_out=True, alone=alone), last)
        except PalisadeError as error:
            return Failure(Result("call", 0, error.name, alone=alone), PalisadeError(*error.args))
        if response.action == "done":
            return response
        refusal = response.error()
        return Failure(Result("call", response.status, refusal.name, alone=alone), refusal)

    def _apply(self, batch: Batch, response: Response | Failure) -> dict[int, Failure]:
        """Tells the session what concerns it as a whole, and returns the failures by the numbers of their requests."""
        if isinstance(response, Failure):
            if isinstance(response.error, LockLost):
                self._session.abandon(response.error)
            return {request.number: response for request in itertools.chain(*batch)}
        self._session.apply(response)
        failures = {}
        for each in response.document.get("failed", ()):
            error = Response(response.sent, each["status"], each).error()
            failures[each["number"]] = Failure(Result("request", each["status"], error.name), error)
        return failures

    def _put_back(self, batch: Batch) -> None:
        self._releases.extendleft(reversed(batch.releases))
        self._starts.extendleft(reversed(batch.starts))
        self._acquires.extendleft(reversed(batch.acquires))

    def _repeats(self, request: Request, kind: Kind, failure: Failure | None) -> bool:
        """Returns whether an acquire request or a start must be sent again. Otherwise it ends a request that has failed."""
        if not failure:
            return False
        if decide(kind, failure.result) != "repeat":
            # After `LockLost`, the acquisition restarts.
            self._session.refuse(request, failure.error)
            return False
        if failure.result.scope == "request":
            self._session.lease.failure = failure.error
        elif not request.held:
            self._session.nodes.warn_of_outage(request.waiter, failure.error)
        request.is_patient = request.is_patient or failure.result.timed_out
        return True

    def _settle_release(self, request: Request, failure: Failure | None) -> None:
        if not failure:
            request.is_release_confirmed = True
            request.finish()
            return
        session = self._session
        request.failing_since = request.failing_since or monotonic()
        stuck = is_stuck(session.nodes.ttl, request.failing_since, session.renewal.sent.monotonic)
        decision = decide("release", failure.result, session_over=session.is_over, stuck=stuck)
        if decision in ("report", "fail", "give up") and request.held and not request.is_finished:
            log.warning("could not release %s, so it may stay locked for its lease and lock-delay: %s", request.name, failure.error)
        if decision != "repeat":
            request.finish(request.loss(failure.error) if decision == "lost" else None)
        if decision in ("repeat", "report"):
            self._rest(request)
        if decision == "give up":
            detail = (
                f"gave up the session, because it could not release {request.name} ({failure.error.name}: {failure.error.detail})"
            )
            log.warning("%s", detail)
            session.abandon(LockLost("LOCK_LOST", detail, STOP_ADVICE))

    def _rest(self, request: Request) -> None:
        if not self._resting:
            self._resting_until = monotonic() + RETRY_SECONDS
        self._resting.append(request)
