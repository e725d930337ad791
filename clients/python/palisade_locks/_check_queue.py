"""Sends concurrent checks in batches. docs/internals/checks.md explains the rules, which all HTTP clients share."""

import asyncio
import copy
import json
from collections import OrderedDict

from ._clock import monotonic
from ._engine import Engine
from ._errors import PalisadeError
from ._http import PERMITS_MAX, Document
from ._nodes import RESPONSE_SECONDS, Call, Nodes
from ._outcome import Outcome
from ._slow_node import SlowNodeDetector

# A batch stays within a node's default limits.
ITEMS_MAX, BYTES_MAX = 256, 128 << 10
ADVICE = "Check that the nodes are running and that the endpoints are right."


class Check:
    __slots__ = ("deadline", "outcome", "request")

    def __init__(self, request: Document, outcome: Outcome[Document]) -> None:
        self.request, self.outcome = request, outcome
        self.deadline = monotonic() + RESPONSE_SECONDS


class CheckQueue:
    """Any thread can call the public methods. The others run in the engine's loop."""

    def __init__(self, engine: Engine, nodes: Nodes) -> None:
        self.engine, self._nodes = engine, nodes
        # The checks whose callers are still waiting, and the unsent ones among them. The oldest come first.
        self._open: OrderedDict[Check, None] = OrderedDict()
        self._unsent: OrderedDict[Check, None] = OrderedDict()
        self._senders = 0
        # Limits the connections of all clients in this process. Only the engine's thread may get it from the pool.
        self._permits: asyncio.Semaphore | None = None
        # Shrinks when a node or a proxy refuses a batch.
        self._items_max = ITEMS_MAX
        self._has_timer = False
        self._slow_node = SlowNodeDetector(nodes)
        # Explains a timeout. It is `None` if nothing has failed since the last response.
        self._failure: PalisadeError | None = None

    def submit(self, request: Document) -> Check:
        check = Check(request, Outcome())
        self.engine.call(lambda: self._add(check))
        return check

    def withdraw(self, check: Check) -> None:
        """Forgets a check whose caller has stopped waiting."""
        if not check.outcome.is_done:
            self.engine.call(lambda: self._remove(check))
            self.engine.withdraw(check.outcome)

    def timeout_error(self) -> PalisadeError:
        return copy.copy(self._failure) or PalisadeError("UNAVAILABLE", "no node answered the check in time", ADVICE)

    def _add(self, check: Check) -> None:
        self._open[check] = self._unsent[check] = None
        self.engine.awaited.add(self)
        if not self._has_timer:
            self._expire()
        if self._senders < PERMITS_MAX:
            self._senders += 1
            self.engine.start(self._send_all())

    def _remove(self, check: Check) -> None:
        self._open.pop(check, None)
        self._unsent.pop(check, None)
        if not self._open:
            self.engine.awaited.discard(self)

    def _expire(self) -> None:
        """Fails the checks whose time is up. All have the same timeout, so one timer for the oldest is enough."""
        self._has_timer = False
        while check := next(iter(self._open), None):
            if monotonic() < check.deadline:
                self.engine.loop.call_at(check.deadline, self._expire)
                self._has_timer = True
                return
            self._fail([check], self.timeout_error())

    def _note(self, failure: PalisadeError) -> None:
        self._failure = failure

    def _fail(self, checks: list[Check], error: Exception) -> None:
        for check in checks:
            self._remove(check)
            # Raising an error adds to its traceback, so callers can't share one.
            check.outcome.fail(copy.copy(error))

    async def _send_all(self) -> None:
        # A call connects under a permit that is named after its operation, so "check" would deadlock here.
        self._permits = self._permits or self.engine.pool.permit(self._nodes.context.endpoints[0], "check queue")
        try:
            while self._unsent:
                async with self._permits:
                    if batch := self._take():
                        await self._send(batch)
        finally:
            self._senders -= 1

    def _take(self) -> list[Check]:
        batch: list[Check] = []
        size = 0
        while self._unsent and len(batch) < self._items_max and size < BYTES_MAX:
            check, _ = self._unsent.popitem(last=False)
            batch.append(check)
            size += len(check.request.get("sequencer", "")) + len(check.request["lock"])
        return batch

    async def _send(self, batch: list[Check]) -> None:
        began = monotonic()
        try:
            results = await self._ask([check.request for check in batch])
        except Exception as error:
            return self._fail(batch, error)
        if results is None:
            return self._split(batch)
        self._slow_node.record(monotonic() - began, is_abandoned=batch[0] not in self._open)
        self._items_max = min(self._items_max + 1, ITEMS_MAX)
        for check, result in zip(batch, results, strict=True):
            self._remove(check)
            check.outcome.succeed(result)

    def _split(self, batch: list[Check]) -> None:
        self._items_max = len(batch) // 2
        for check in reversed(batch):
            if check in self._open:
                self._unsent[check] = None
                self._unsent.move_to_end(check, last=False)

    async def _ask(self, requests: list[Document]) -> list[Document] | None:
        """Returns one result for each request, or `None` if the batch was refused and must be split."""
        is_single = len(requests) == 1
        body = json.dumps(requests[0] if is_single else {"items": requests})
        call = Call(self._nodes, "check_sequencer" if is_single else "check", body, on_failure=self._note)
        response = await call.send(monotonic() + RESPONSE_SECONDS)
        self._failure = None
        if response.action != "done" and is_single:
            raise response.error()
        if response.action != "done":
            return None
        results: list[Document] = [response.document["result"]] if is_single else response.document["results"]
        if len(results) != len(requests):
            raise PalisadeError("UNAVAILABLE", f"the response has {len(results)} results for {len(requests)} checks")
        return results
