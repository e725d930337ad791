"""Sends a call to the nodes of a cluster until one of them gives a final response.

A response is final unless it says to try elsewhere or again (status 401, 429 or 5xx). Requests are hedged: if a node is slow, the
next node gets a copy of the request while the earlier copy stays open, and the first final response wins. So a frozen node
doesn't block a renewal, and a node that is only slow can still answer it.

A poll is a call that waits at the node for grants. The node answers it after a third of the TTL at the latest.

Start reading at `Call.send`. Everything here runs in the client's background event loop (_engine.py).
"""

import asyncio
import itertools
import json
import math
import ssl
from collections.abc import Callable
from dataclasses import dataclass, field

from ._clock import monotonic
from ._context import Context
from ._engine import add_user, engine
from ._errors import PalisadeError
from ._http import Connection, Document
from ._log import log
from ._members import Members
from ._response import Response
from ._rules import Moment, hedge_delay, poll_hedge_delay

# A copy fails if it has no response this long after its hedge delay. This is also the timeout of a handshake, and of a whole call
# that doesn't wait in a queue.
RESPONSE_SECONDS = 10
# A caller waits this long for a call that the engine limits to RESPONSE_SECONDS, in case the engine doesn't run.
CALLER_SECONDS = RESPONSE_SECONDS + 2
# A call gives up only after all nodes have been refusing it or unreachable for this long. One refusal isn't enough, because the
# nodes don't all learn a new access token at the same moment.
REFUSED_SECONDS = 3
# A caller that has waited this long without any response gets a warning.
OUTAGE_SECONDS = 3
# The longest hedge delay of an urgent call. Its caller gives up in under 2 s, which must be enough to ask other nodes.
URGENT_SECONDS = 0.5
# A node refuses a client immediately. So it has accepted a poll that was open for this long.
ACCEPTED_SECONDS = 2
# A second copy for the same node uses a new connection, in case the first one is dead. This matters if the only endpoint is a
# load balancer.
COPIES_PER_NODE_MAX = 2
# Replaces that number for a load balancer, which may pass several copies in a row to a node that hangs.
BALANCER_COPIES_MAX = 5
# How long a call keeps its connection to a node without a leader.
ELECTION_SECONDS = 10
# Replaces that time if a new connection to the same endpoint may reach another node.
BALANCER_SECONDS = 1


@dataclass
class Nodes:
    """The state that all calls of one client share. `ttl` is in seconds."""

    context: Context
    ttl: float

    def __post_init__(self) -> None:
        self.members = Members(self.context.endpoints)
        # Fences ask for this only if the cluster signs no sequencers.
        self.cluster_id: str | None = None
        # The token base in the last successful response.
        self._token_base = 0
        # When a node last gave a final response, and when the client last logged an outage.
        self.answered_at = self._warned_at = -math.inf

    def warn_of_outage(self, waiter: str, error: PalisadeError) -> None:
        """Logs one warning for each outage, however many callers are waiting."""
        if self._warned_at <= self.answered_at:
            self._warned_at = monotonic()
            log.warning("%s is waiting for the cluster: %s", waiter, error)

    async def open(self, endpoint: str) -> Connection:
        self.context = self.context.read_again()
        return await engine().pool.open(endpoint, self.context, self._token_base)

    def learn(self, response: Response) -> None:
        self.answered_at = monotonic()
        if response.status == 200 and response.token_base:
            self._token_base = response.token_base
        if addresses := response.document.get("addresses"):
            self.members.learn(addresses)
        for endpoint in self.members.reachable():
            engine().pool.name_of(endpoint).prefetch()

    async def ask(self, operation: str, fields: Document, *, is_idempotent: bool = True, patience: float = 0) -> Document:
        """Returns the result of an operation, or raises its error. It waits out an outage of up to `patience` seconds."""
        call = Call(self, operation, json.dumps(fields), is_idempotent=is_idempotent, outlasts_outages=patience > 0)
        try:
            async with asyncio.timeout(patience or RESPONSE_SECONDS), engine().pool.permit(self.context.endpoints[0], "ask"):
                response = await call.send()
        except TimeoutError:
            raise call.failure() from None
        if response.action != "done":
            raise response.error()
        return response.document


class Link:
    """The application's reference to `Nodes`. The engine keeps its thread and connections while a link exists.

    `Nodes` can't serve for this, because ended sessions refer to it until the next garbage collection.
    """

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        add_user(self)

    @property
    def context(self) -> Context:
        return self.nodes.context

    async def ask(self, operation: str, fields: Document, *, is_idempotent: bool = True) -> Document:
        return await self.nodes.ask(operation, fields, is_idempotent=is_idempotent)


@dataclass
class Copy:
    """One attempt to send the request of a `Call` to one node."""

    endpoint: str
    began: float = field(default_factory=monotonic)
    is_sent: bool = False
    # The call no longer needs this copy, because it got another response or was canceled.
    is_abandoned: bool = False
    # If set, the copy keeps running when it is abandoned. This is set during a handshake, and for requests other than polls.
    # Both end soon, and the connection then goes to the pool. Canceling the copy would close the connection, and another
    # handshake would add load to an already slow cluster.
    is_worth_finishing: bool = False


class Call:
    """One request. All its copies and repeats have the same body, because the cluster refuses a repeat with other options."""

    def __init__(
        self,
        nodes: Nodes,
        operation: str,
        body: str,
        *,
        is_idempotent: bool = True,
        is_poll: bool = False,
        outlasts_outages: bool = False,
        on_failure: Callable[[PalisadeError], None] | None = None,
        waiter: Callable[[], str] | None = None,
    ) -> None:
        """`waiter` returns who is waiting for this call, for the outage warning, or an empty text if nobody is."""
        self._nodes, self._operation, self._body = nodes, operation, body.encode()
        self._is_poll, self._outlasts_outages, self._on_failure = is_poll, outlasts_outages, on_failure
        self._endpoints, self._learned = nodes.members.in_order(), nodes.members.learned
        self._hedge_delay = poll_hedge_delay(nodes.ttl) if self._is_poll else hedge_delay(nodes.ttl)
        self._is_idempotent = is_idempotent
        if not is_idempotent:
            # Don't hedge, because each copy would take effect. The call times out before this delay has passed.
            self._hedge_delay = RESPONSE_SECONDS
        # The last error of each endpoint since the last final response.
        self._errors: dict[str, PalisadeError] = {}
        self._copies: dict[asyncio.Task[Response | None], Copy] = {}
        self._waiter, self._waits = waiter, is_poll
        self.is_urgent = False
        self._began = self._quiet_since = monotonic()
        self._failing_since: float | None = None
        self._is_last_error_denial = False
        # The number of copies that may have taken effect. Those refused for a bad credential or missing TLS don't count.
        self._sent_copies = 0

    def expect_prompt_response(self) -> None:
        """Hedges a poll like an ordinary call, because the node has no reason to keep it open."""
        self._waits = False
        self._hedge_delay = hedge_delay(self._nodes.ttl)

    async def send(self, deadline: float = math.inf) -> Response:
        """Returns the first final response. Raises an error if no node accepts the client, or soon after the deadline."""
        order = itertools.cycle(self._endpoints)
        pause = 0.0
        try:
            while True:
                response = await self._wait(self._start(next(order)), deadline)
                if response:
                    self._errors.clear()
                    self._nodes.learn(response)
                    return response
                if self._on_failure and not self._errors and engine().pool.name_of(self._endpoints[0]).trouble():
                    self._on_failure(self.failure())
                if self._has_failed_everywhere():
                    self._failing_since = self._failing_since or monotonic()
                    if monotonic() - self._failing_since > REFUSED_SECONDS:
                        self._give_up_or_warn()
                elif self._is_silent():
                    self._warn()
                await asyncio.sleep(pause)
                pause = min(pause + 0.025, 0.25)
                if monotonic() >= deadline:
                    raise self.failure()
        finally:
            self.abandon()

    def abandon(self) -> None:
        """Makes sure that no copy is sent from now on. The caller must also cancel `send`."""
        while self._copies:
            task, copy = self._copies.popitem()
            copy.is_abandoned = True
            if not copy.is_worth_finishing:
                task.cancel()

    @property
    def may_have_arrived(self) -> bool:
        return self._sent_copies > 0

    def _has_failed_everywhere(self) -> bool:
        # A learned address that doesn't respond says nothing about the cluster.
        return all(endpoint in self._errors for endpoint in self._nodes.members.configured)

    def failure(self) -> PalisadeError:
        """Returns the error that explains best why there is no final response."""
        # The lowest rank wins. An error from a node that has accepted the client (rank 0) says most about the cluster. The other
        # errors may only mean that one endpoint is wrong or down.
        ranks = {"UNAUTHENTICATED": 1, "TLS_FAILED": 2, "UNAVAILABLE": 3}
        error = min(self._errors.values(), key=lambda error: ranks.get(error.name, 0), default=None)
        if error and error.name != "UNAVAILABLE":
            return error
        nodes = ", ".join(f"{node} ({self._describe(node)})" for node in self._nodes.context.endpoints)
        return PalisadeError(
            "UNAVAILABLE", f"no node answered: {nodes}", "Check the context, or start a test cluster with `palisade dev`."
        )

    def _describe(self, endpoint: str) -> str:
        detail = self._errors[endpoint].detail if endpoint in self._errors else ""
        reasons = dict.fromkeys([detail, engine().pool.name_of(endpoint).trouble()])
        return ", and ".join(filter(None, reasons)) or "no response"

    def _give_up_or_warn(self) -> None:
        """Raises the error if the call should give up, now that all nodes fail. Otherwise the call keeps trying."""
        error = self.failure()
        # A node that is down now may have put this request into the queue. Then keep trying, to keep the queue position.
        is_outage = any(self._errors[endpoint].name == "UNAVAILABLE" for endpoint in self._nodes.members.configured)
        may_be_queued = (self.may_have_arrived or self._outlasts_outages) and is_outage
        # The denial of another node may be for an access token that has been replaced since.
        is_denied = error.name == "UNAUTHENTICATED" and (self._is_last_error_denial or not self._outlasts_outages)
        if is_denied or (error.name in ("TLS_FAILED", "UNAVAILABLE") and not may_be_queued):
            raise error
        self._warn()

    def _is_silent(self) -> bool:
        """Returns whether a response has been due for OUTAGE_SECONDS, and no other call has had one either."""
        due = max(self._quiet_since, self._nodes.answered_at) + (self._hedge_delay if self._waits else 0)
        return monotonic() - due >= OUTAGE_SECONDS

    def _warn(self) -> None:
        if self._waiter and (waiter := self._waiter()):
            self._nodes.warn_of_outage(waiter, self.failure())
            self._waiter = None

    def _start(self, endpoint: str) -> Copy:
        """Starts a copy. If the node already has the maximum number of copies, the returned copy is never sent."""
        copy = Copy(endpoint)
        running = sum(other.endpoint == endpoint for other in self._copies.values())
        members = self._nodes.members
        is_balancer = members.configured == (endpoint,) and not members.is_node(endpoint)
        if running < (BALANCER_COPIES_MAX if is_balancer else COPIES_PER_NODE_MAX):
            may_reuse = not running or self._can_overtake_handshake(endpoint)
            if not may_reuse:
                engine().pool.avoid(endpoint, is_poll=self._is_poll)
            self._copies[asyncio.create_task(self._try(copy, may_reuse=may_reuse))] = copy
        return copy

    def _can_overtake_handshake(self, endpoint: str) -> bool:
        """Returns whether another call has freed a connection while this one is still connecting. That connection works."""
        is_sent = any(copy.is_sent for copy in self._copies.values() if copy.endpoint == endpoint)
        return not is_sent and engine().pool.has_idle(endpoint, self._nodes.context, is_poll=self._is_poll)

    async def _wait(self, newest: Copy, deadline: float) -> Response | None:
        """Returns a final response, or `None` if it is time to ask the next node."""
        while True:
            limit = self._hedge_delay if newest.is_sent else hedge_delay(self._nodes.ttl)
            # Behind a load balancer, all learned addresses may be silent. They must not use up the lease.
            if newest.endpoint in self._learned and newest.endpoint != self._endpoints[0] and self._is_idempotent:
                limit = min(limit, 2) / 4
            if self.is_urgent:
                limit = min(limit, URGENT_SECONDS)
            left = min(newest.began + limit, deadline) - monotonic()
            if left <= 0 or not self._copies:
                return None
            # A poll gets no response while it waits. After 1 s without an error, assume that its node works again.
            if self._waits and newest.is_sent and monotonic() - newest.began >= 1:
                self._errors.pop(newest.endpoint, None)
            done, _ = await asyncio.wait(self._copies, timeout=min(left, 1), return_when=asyncio.FIRST_COMPLETED)
            ended = [(self._copies.pop(task), task.result()) for task in done]
            for copy, response in ended:
                if response:
                    if copy.endpoint != self._endpoints[0]:
                        self._nodes.members.preferred = copy.endpoint
                    return response
            if any(copy is newest for copy, _ in ended):
                return None

    async def _try(self, copy: Copy, *, may_reuse: bool) -> Response | None:
        """Returns a final response of one node, or records its error."""
        keeps_connection = False
        try:
            response = await self._exchange(copy, may_reuse=may_reuse)
            if response.action != "another node":
                return response
            error, keeps_connection = response.error(), self._keeps_connection(copy.endpoint, response)
        except ssl.SSLError as cause:
            reason = "the node runs without TLS" if "WRONG_VERSION_NUMBER" in str(cause) else cause
            advice = "Use a current context of this cluster, with client ports instead of peer ports."
            error = PalisadeError("TLS_FAILED", f"TLS with {copy.endpoint} failed: {reason}", advice)
        except ConnectionRefusedError:
            error = PalisadeError("UNAVAILABLE", "connection refused")
        except (OSError, ValueError) as cause:
            error = PalisadeError("UNAVAILABLE", str(cause))
        if not copy.is_abandoned:
            # The context may be meant for a proxy, and not for the nodes behind it.
            if copy.endpoint in self._learned and error.name == "TLS_FAILED":
                error = PalisadeError("UNAVAILABLE", error.detail)
            self._note_error(copy, error)
            if self._on_failure:
                self._on_failure(self.failure())
            if not keeps_connection:
                engine().pool.avoid(copy.endpoint, is_poll=self._is_poll)
        return None

    def _keeps_connection(self, endpoint: str, response: Response) -> bool:
        """Returns whether an error came from a node that works, or only waits for an election. Handshakes would add to its load."""
        patience = ELECTION_SECONDS if self._nodes.members.is_node(endpoint) else min(BALANCER_SECONDS, self._hedge_delay)
        is_election = response.status >= 500 and response.token_base > 0 and monotonic() - self._began < patience
        return response.status == 429 or is_election

    def _note_error(self, copy: Copy, error: PalisadeError) -> None:
        self._errors[copy.endpoint] = error
        self._is_last_error_denial = error.name in ("UNAUTHENTICATED", "TLS_FAILED")
        if self._waits and copy.is_sent and monotonic() - copy.began >= ACCEPTED_SECONDS:
            self._failing_since = None
            # The node has stopped. One that answers with an error may have had no leader all along.
            if error.name == "UNAVAILABLE":
                self._quiet_since = monotonic()

    async def _connect(self, copy: Copy, *, may_reuse: bool) -> Connection:
        nodes, pool, endpoint = self._nodes, engine().pool, copy.endpoint
        if may_reuse and (idle := pool.take(endpoint, nodes.context, is_poll=self._is_poll)):
            return idle
        async with pool.permit(endpoint, "wait" if self._is_poll else self._operation):
            if may_reuse and (idle := pool.take(endpoint, nodes.context, is_poll=self._is_poll)):
                return idle
            copy.is_worth_finishing = True
            async with asyncio.timeout(RESPONSE_SECONDS):
                connection = await nodes.open(endpoint)
            connection.is_poll = self._is_poll
            return connection

    async def _exchange(self, copy: Copy, *, may_reuse: bool) -> Response:
        nodes, pool = self._nodes, engine().pool
        connection = await self._connect(copy, may_reuse=may_reuse)
        if copy.is_abandoned:
            pool.put(connection)
            raise asyncio.CancelledError
        copy.is_sent, copy.is_worth_finishing = True, not self._is_poll
        self._sent_copies += 1
        try:
            async with asyncio.timeout(self._hedge_delay + RESPONSE_SECONDS):
                token_base = nodes.members.token_base_for(copy.endpoint)
                response = Response(Moment.now(), *await connection.post(self._operation, self._body, token_base))
                response.token_base = connection.received_base
        except BaseException as error:
            if isinstance(error, ssl.SSLError) and not connection.context.authority:
                self._sent_copies -= 1
            connection.close()
            raise
        if response.status == 503 and not response.token_base:
            pool.name_of(copy.endpoint).note_refusal()
        if response.status == 401:
            self._sent_copies -= 1
            connection.close()
            nodes.context = nodes.context.read_again()
        else:
            pool.put(connection)
        return response
