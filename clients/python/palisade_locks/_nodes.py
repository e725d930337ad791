"""Sends a call to the nodes of a cluster until one of them gives a final response.

If a node is slow, the next one gets a copy of the call, and the first response wins. The earlier copy continues. So neither a
frozen node nor a slow machine costs a lock. Everything here runs in the engine's loop.
"""

import asyncio
import itertools
import json
import ssl
import time
from dataclasses import dataclass, field

from ._context import Context
from ._engine import engine, log
from ._errors import LockTimeout, PalisadeError
from ._http import Connection, Document
from ._rules import Action, Moment, classify, patience, poll_patience

# A copy fails if it is overdue by this time. It is also the limit of a call that doesn't wait in a queue.
RESPONSE_SECONDS = 10
# A call fails if no node accepts the client for this long. A new access token reaches the nodes one after the other.
REFUSED_SECONDS = 3
# The second copy replaces a dead connection, which matters if a load balancer is the only endpoint.
COPIES_PER_NODE_MAX = 2


@dataclass
class Response:
    sent: Moment
    status: int
    document: Document

    @property
    def action(self) -> Action:
        return classify(self.status, self.document.get("title"))

    def error(self) -> PalisadeError:
        kind = LockTimeout if self.action == "timeout" else PalisadeError
        return kind(*(self.document.get(name, "") for name in ("title", "detail", "advice")))


@dataclass
class Nodes:
    context: Context
    ttl: float
    # The index of the endpoint that answered last.
    preferred: int = 0

    async def ask(self, operation: str, fields: Document, *, is_idempotent: bool = True) -> Document:
        """Returns the result of an operation, or raises its error."""
        call = Call(self, operation, fields, is_idempotent=is_idempotent)
        try:
            async with asyncio.timeout(RESPONSE_SECONDS):
                response = await call.send()
        except TimeoutError:
            raise call.failure() from None
        if response.action != "done":
            raise response.error()
        return response.document


@dataclass
class Copy:
    endpoint: str
    began: float = field(default_factory=time.monotonic)
    is_sent: bool = False
    is_abandoned: bool = False
    # A handshake or a short call ends with a usable connection. Replacing it would add load to a cluster that is already slow.
    is_worth_finishing: bool = False


class Call:
    """One request. All its copies and repeats have the same body, because the cluster compares them."""

    def __init__(self, nodes: Nodes, operation: str, fields: Document, *, is_idempotent: bool = True) -> None:
        self._nodes, self._operation, self._body = nodes, operation, json.dumps(fields).encode()
        self._is_poll = bool(fields.get("poll"))
        self._patience = poll_patience(nodes.ttl) if self._is_poll else patience(nodes.ttl)
        if not is_idempotent:
            self._patience = RESPONSE_SECONDS
        # The last error of each endpoint since the last final response.
        self._errors: dict[str, PalisadeError] = {}
        self._copies: dict[asyncio.Task[Response | None], Copy] = {}
        self._has_warned = False
        # This leaves out the copies that a node has refused to read.
        self._sent_copies = 0

    @property
    def was_sent(self) -> bool:
        """Returns whether the request may have taken effect."""
        return self._sent_copies > 0

    async def send(self) -> Response:
        """Returns the first final response. Raises an error if no node accepts the client. The caller limits the time."""
        endpoints, first = self._nodes.context.endpoints, self._nodes.preferred
        order = itertools.cycle(endpoints[first:] + endpoints[:first])
        failing_since, pause = None, 0.0
        try:
            while True:
                response = await self._wait(self._start(next(order)))
                if response:
                    self._errors.clear()
                    return response
                if self.has_failed_everywhere():
                    failing_since = failing_since or time.monotonic()
                    if time.monotonic() - failing_since > REFUSED_SECONDS:
                        self._give_up_or_warn()
                await asyncio.sleep(pause)
                pause = min(pause + 0.025, 0.25)
        finally:
            while self._copies:
                task, copy = self._copies.popitem()
                copy.is_abandoned = True
                if not copy.is_worth_finishing:
                    task.cancel()

    def has_failed_everywhere(self) -> bool:
        return len(self._errors) == len(self._nodes.context.endpoints)

    def failure(self) -> PalisadeError:
        """Returns the error that explains best why there is no final response."""
        # An error of a node that has accepted the client comes first, because a single endpoint may be wrong.
        ranks = {"UNAUTHENTICATED": 1, "TLS_FAILED": 2, "UNAVAILABLE": 3}
        error = min(self._errors.values(), key=lambda error: ranks.get(error.name, 0), default=None)
        if error and error.name != "UNAVAILABLE":
            return error
        details = {endpoint: error.detail for endpoint, error in self._errors.items()}
        nodes = ", ".join(f"{node} ({details.get(node) or 'no response'})" for node in self._nodes.context.endpoints)
        return PalisadeError(
            "UNAVAILABLE", f"no node answered: {nodes}", "Check the context, or start a test cluster with `palisade dev`."
        )

    def _give_up_or_warn(self) -> None:
        error = self.failure()
        # A node that is down now may have put this request into the queue.
        may_be_queued = self.was_sent and any(other.name == "UNAVAILABLE" for other in self._errors.values())
        if error.name == "UNAUTHENTICATED" or (error.name in ("TLS_FAILED", "UNAVAILABLE") and not may_be_queued):
            raise error
        if self._is_poll and not self._has_warned:
            self._has_warned = True
            log.warning("still waiting for a lock, but the cluster is unavailable: %s", error)

    def _start(self, endpoint: str) -> Copy:
        copy = Copy(endpoint)
        running = sum(other.endpoint == endpoint for other in self._copies.values())
        if running < COPIES_PER_NODE_MAX:
            self._copies[asyncio.create_task(self._try(copy, may_reuse=not running))] = copy
        return copy

    async def _wait(self, newest: Copy) -> Response | None:
        """Returns a final response, or `None` if it is time to ask the next node."""
        while True:
            limit = self._patience if newest.is_sent else patience(self._nodes.ttl)
            left = newest.began + limit - time.monotonic()
            if left <= 0 or not self._copies:
                return None
            # A poll is silent while it waits in the queue. After a second, earlier errors of its node no longer count.
            if self._is_poll and newest.is_sent and time.monotonic() - newest.began >= 1:
                self._errors.pop(newest.endpoint, None)
            done, _ = await asyncio.wait(self._copies, timeout=min(left, 1), return_when=asyncio.FIRST_COMPLETED)
            ended = [(self._copies.pop(task), task.result()) for task in done]
            for copy, response in ended:
                if response:
                    self._nodes.preferred = self._nodes.context.endpoints.index(copy.endpoint)
                    return response
            if any(copy is newest for copy, _ in ended):
                return None

    async def _try(self, copy: Copy, *, may_reuse: bool) -> Response | None:
        """Returns a final response of one node, or records its error."""
        try:
            response = await self._exchange(copy, may_reuse=may_reuse)
            if response.status != 401 and response.action != "another node":
                return response
            error = response.error()
        except ssl.SSLError as cause:
            reason = "the node runs without TLS" if "WRONG_VERSION_NUMBER" in str(cause) else cause
            error = PalisadeError(
                "TLS_FAILED", f"TLS with {copy.endpoint} failed: {reason}", "Use a current context of this cluster."
            )
        except ConnectionRefusedError:
            error = PalisadeError("UNAVAILABLE", "connection refused")
        except (OSError, ValueError) as cause:
            error = PalisadeError("UNAVAILABLE", str(cause))
        if not copy.is_abandoned:
            self._errors[copy.endpoint] = error
        return None

    async def _connect(self, copy: Copy, *, may_reuse: bool) -> Connection:
        nodes, pool, endpoint = self._nodes, engine().pool, copy.endpoint
        if may_reuse and (idle := pool.take(endpoint, nodes.context)):
            return idle
        async with pool.handshake_permit(endpoint, self._operation):
            if may_reuse and (idle := pool.take(endpoint, nodes.context)):
                return idle
            nodes.context = nodes.context.read_again()
            copy.is_worth_finishing = True
            async with asyncio.timeout(RESPONSE_SECONDS):
                return await pool.open(endpoint, nodes.context)

    async def _exchange(self, copy: Copy, *, may_reuse: bool) -> Response:
        nodes, pool = self._nodes, engine().pool
        connection = await self._connect(copy, may_reuse=may_reuse)
        if copy.is_abandoned:
            pool.put(connection)
            raise asyncio.CancelledError
        copy.is_sent, copy.is_worth_finishing = True, not self._is_poll
        self._sent_copies += 1
        try:
            async with asyncio.timeout(self._patience + RESPONSE_SECONDS):
                response = Response(Moment.now(), *await connection.post(self._operation, self._body))
        except BaseException as error:
            if isinstance(error, ssl.SSLError) and not connection.context.authority:
                self._sent_copies -= 1
            connection.close()
            raise
        if response.status == 401:
            self._sent_copies -= 1
            connection.close()
            nodes.context = nodes.context.read_again()
        else:
            pool.put(connection)
        return response
