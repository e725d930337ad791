"""Follows the holders of locks for all observers of a client, with one long poll. docs/internals/batches.md has the rules.

Everything here runs in the engine. An observer's own thread or task only reads its `Subscription`.
"""

import asyncio
import json
from dataclasses import dataclass

from ._engine import Engine
from ._errors import PalisadeError
from ._http import Document
from ._nodes import Call, Nodes
from ._outcome import Outcome
from ._response import Response
from ._rules import poll_wait

# The pause after an outdated response, so that a node that keeps sending them causes no busy loop.
RETRY_SECONDS = 0.05
# The cluster's limit for one call.
LOCKS_MAX = 1_000


@dataclass(frozen=True)
class Holder:
    """The holder of a lock, as others see it."""

    token: int
    client: str
    metadata: str


@dataclass(frozen=True)
class Sighting:
    version: str
    holder: Holder | None


class Subscription:
    """The latest state of one lock. Read `changed` first and the other fields afterward, so that no change is missed."""

    def __init__(self, poll: "HolderPoll", name: str) -> None:
        self.poll = poll
        self.name = name
        self.changed: Outcome[None] = Outcome()
        # This is `None` until the first response.
        self.latest: Sighting | None = None
        self.is_removed = False
        # The reason for the removal, unless the observer has asked for it.
        self.error: PalisadeError | None = None
        # The event loop in which the observer is waiting now.
        self.loop: asyncio.AbstractEventLoop | None = None

    def wake(self) -> None:
        changed, self.changed = self.changed, Outcome()
        changed.succeed(None)


class HolderPoll:
    def __init__(self, engine: Engine, nodes: Nodes) -> None:
        self.engine = engine
        self.nodes = nodes
        self._subscriptions: dict[Subscription, None] = {}
        self._task: asyncio.Task[None] | None = None
        # Whether the current call waits for a change. Any other call ends soon, and a new observer can wait for that.
        self._is_waiting = False
        # The highest index of any response.
        self._after = 0

    def add(self, subscription: Subscription) -> None:
        # `close` in another thread can overtake this.
        if subscription.is_removed:
            return
        if not self._has_room_for(subscription.name):
            detail = f"cannot observe {subscription.name}, because this client already observes {LOCKS_MAX} locks"
            self._fail([subscription], PalisadeError("LIMIT_REACHED", detail, "Stop other observers, or use a second client."))
            return
        self._subscriptions[subscription] = None
        self.engine.awaited.add(self)
        self.engine.checks.add(self._forget_closed_loops)
        if self._is_waiting:
            self._stop()
        self._task = self._task or self.engine.start(self._run())

    def remove(self, subscription: Subscription) -> None:
        self._subscriptions.pop(subscription, None)
        subscription.is_removed = True
        subscription.wake()
        if not self._subscriptions:
            self.engine.awaited.discard(self)
            self.engine.checks.discard(self._forget_closed_loops)
            self._stop()
            self._after = 0

    def _has_room_for(self, name: str) -> bool:
        return len(self._subscriptions) < LOCKS_MAX or len({name, *(each.name for each in self._subscriptions)}) <= LOCKS_MAX

    def _stop(self) -> None:
        if self._task:
            self._task.cancel()
        self._task = None
        self._is_waiting = False

    def _forget_closed_loops(self) -> None:
        for subscription in list(self._subscriptions):
            if (loop := subscription.loop) and loop.is_closed():
                self.remove(subscription)

    async def _run(self) -> None:
        while self._subscriptions:
            # An observer that is added during the call needs a later one, whose result is at least as recent as the observer.
            asking = list(self._subscriptions)
            try:
                response = await self._ask(asking)
            except PalisadeError as error:
                self._fail([each for each in asking if not each.latest] or asking, error)
                continue
            if response.document["index"] >= self._after:
                self._apply(asking, response)
            else:
                await asyncio.sleep(RETRY_SECONDS)

    async def _ask(self, asking: list[Subscription]) -> Response:
        locks = {each.name: {"lock": each.name, "version": each.latest.version} for each in asking if each.latest}
        new = {each.name: {"lock": each.name} for each in asking if not each.latest}
        self._is_waiting = not new
        wait_ms = round(poll_wait(self.nodes.ttl) * 1000) if self._is_waiting else 0
        body = json.dumps({"locks": list((locks | new).values()), "after": self._after, "wait_ms": wait_ms})
        waiter = f"the observer of {asking[0].name}"
        call = Call(self.nodes, "observe_holders", body, is_poll=True, outlasts_outages=True, waiter=lambda: waiter)
        if new:
            call.expect_prompt_response()
        response = await call.send()
        if response.action != "done":
            raise response.error()
        return response

    def _apply(self, asking: list[Subscription], response: Response) -> None:
        self._after = response.document["index"]
        sightings = {change["lock"]: _sighting_of(change) for change in response.document["changed"]}
        failures = {failure["lock"]: failure for failure in response.document.get("failed", ())}
        for subscription in asking:
            if failure := failures.get(subscription.name):
                self._fail([subscription], Response(response.sent, failure["status"], failure).error())
            elif sighting := sightings.get(subscription.name):
                subscription.latest = sighting
                subscription.wake()

    def _fail(self, subscriptions: list[Subscription], error: PalisadeError) -> None:
        for subscription in subscriptions:
            subscription.error = PalisadeError(*error.args)
            self.remove(subscription)


def _sighting_of(change: Document) -> Sighting:
    holder = change.get("holder")
    return Sighting(change["version"], Holder(holder["token"], holder["client"], holder["metadata"]) if holder else None)
