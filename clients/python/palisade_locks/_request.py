"""Defines the state of one acquire request in a session, and what the parts of a session need from it."""

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Protocol

from ._decisions import Kind
from ._engine import Engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import Held
from ._http import Document
from ._local_lease import LocalLease
from ._nodes import Nodes
from ._response import Response
from ._rules import HOLD_MAX_DRIFT, Lease, Moment


def parts_in(options: Document) -> list[Document]:
    """Returns the `lock` and `mode` of each lock of an acquire request."""
    return options.get("locks") or [options]


def modes_of(options: Document) -> dict[str, str]:
    """Returns the mode of each lock of an acquire request, by name."""
    return {part["lock"]: part["mode"] for part in parts_in(options)}


def describe(options: Document) -> str:
    """Names the locks of an acquire request in a message."""
    return ", ".join(map(str, modes_of(options)))


@dataclass(eq=False, slots=True)
class Request:
    options: Document
    # The request without its number.
    json: str
    # Gets the lock, or the reason why there is none. After `LockLost`, it is safe to start again.
    decide: Callable[["Request", Held | PalisadeError], None]
    waits: bool
    # The request may be in the queue, or has been. An outage doesn't end its wait.
    is_patient: bool = False
    # It is set once the caller's timeout has passed, and is the result if the cluster says that the lock is busy.
    timeout: LockTimeout | None = None
    is_job: bool = False
    number: int = 0
    was_sent: bool = False
    # A log entry at which the request waited or held. It is 0 until the cluster has responded.
    index: int = 0
    # One for each lock, or none.
    grants: Sequence[Document] = ()
    # The first lock. It shares its state with the others.
    held: Held | None = None
    # An admin has broken one of its locks. The session keeps the others until the caller's work has stopped.
    is_partly_broken: bool = False
    # With `hold_max`: the time for which the lock may be held, and the timer that ends it.
    limit: Lease | None = None
    limit_timer: asyncio.TimerHandle | None = None
    is_released: bool = False
    # When the release first failed, in `_clock.monotonic`. It is 0 before.
    failing_since: float = 0
    is_finished: bool = False
    # Whether the cluster has accepted the release. A request also finishes when its release fails.
    is_release_confirmed: bool = False
    _on_finished: Callable[[LockLost | None], None] | None = None

    @property
    def name(self) -> str:
        return describe(self.options)

    @property
    def size(self) -> int:
        return len(parts_in(self.options))

    @property
    def release_token(self) -> int:
        """Returns the common token of the locks. With 0, a release ends the request in whatever state it is."""
        return self.held.token if self.held and all(grant["token"] == self.held.token for grant in self.grants) else 0

    @property
    def waiter(self) -> str:
        """Names the request in the outage warning."""
        return f"the job {self.name}" if self.is_job else f"the request for {self.name}"

    @property
    def kind(self) -> Kind:
        if not self.waits and not self.grants:
            return "try"
        return "patient" if self.is_patient else "wait"

    def start(self) -> Document:
        """Returns the item that starts the nodes' timer for `hold_max`. The client's limit counts from the first such item."""
        self.limit = self.limit or Lease(Moment.now(), self.options["hold_max_ms"] / 1000 * (1 - HOLD_MAX_DRIFT))
        return {"number": self.number, "token": self.grants[0]["token"]}

    def finish(self, loss: LockLost | None = None) -> None:
        """Reports the result of the release, unless there is one already."""
        listener, self._on_finished, self.is_finished = self._on_finished, None, True
        if listener:
            listener(loss)

    def when_finished(self, listener: Callable[[LockLost | None], None]) -> None:
        if self.is_finished:
            listener(None)
        else:
            self._on_finished = listener

    def loss(self, reason: PalisadeError) -> LockLost:
        return LockLost(reason.name, f"lost {self.name}: {reason.detail}", reason.advice)


class Owner(Protocol):
    """What `Outbox` and `Poller` use of their session. _session.py describes the members."""

    engine: Engine
    nodes: Nodes
    key: str
    client_name: str
    lease: LocalLease
    requests: dict[int, Request]
    waiters: set[Request]
    is_open: bool
    is_over: bool
    must_expire: bool
    last_number: int
    renewal: Lease

    def first_waiter(self) -> str: ...
    def should_close(self) -> bool: ...
    def stop(self) -> None: ...
    def check(self) -> float: ...
    def abandon(self, reason: LockLost) -> None: ...
    def fail(self, request: Request, error: PalisadeError) -> None: ...
    def refuse(self, request: Request, error: PalisadeError) -> None: ...
    def apply(self, response: Response) -> None: ...
    def confirm_starts(self, requests: list[Request]) -> None: ...
