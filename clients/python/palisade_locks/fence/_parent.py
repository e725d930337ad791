"""Sends the holds of a block to another process, together with its work.

Only the parent process renews a lock. So a worker presents the parent's token, and the database decides. It drops the
token once the parent has confirmed a clean release.
"""

import dataclasses
import functools
from collections.abc import Callable
from typing import Any

from .._context import Context
from .._environment import TTL_SECONDS
from .._held import Held, HoldState, Shard, Status
from .._nodes import Nodes
from ._attachment import Attachment, Worker
from ._context import current, run_with
from ._fence import Fence
from ._holds import is_after_release, nodes_of
from ._receipts import NOTE, Receipt, receipt_of
from ._sequencer import Sequencer


@dataclasses.dataclass(frozen=True)
class Facts:
    """What a worker needs of a hold and its fence."""

    name: str
    token: int
    slot: int
    shared: bool
    client: str
    sequencer: str = dataclasses.field(repr=False)
    is_shard: bool
    is_after_release: bool
    receipt: Receipt | None
    context: Context | None
    fence_kind: type[Fence]
    fence_fields: tuple[tuple[str, object], ...]


Sent = tuple[Facts, Callable[[Attachment], None]]


class ParentHeld(Held):
    def __init__(self, facts: Facts) -> None:
        self.name = facts.name
        self.token = facts.token
        self.slot = facts.slot
        self.shared = facts.shared
        self.client = facts.client
        self._state = HoldState(facts.name, facts.sequencer)
        self._claims = {NOTE: facts.receipt}
        self._is_after_release = facts.is_after_release
        self._nodes = Nodes(facts.context, TTL_SECONDS) if facts.context else None

    @property
    def _is_inherited(self) -> bool:
        return True

    def _status(self) -> Status:
        if self._state.status is Status.HELD and (receipt := receipt_of(self)) and receipt.is_confirmed():
            self._state.status = Status.RELEASED
        return self._state.status


class ParentShard(ParentHeld, Shard):
    """A shard of the parent process."""


def for_process(work: Callable[..., Any]) -> Callable[..., Any]:
    """Returns a function that runs `work` with the holds of the caller. It is picklable if `work` is."""
    sent = [(_facts_of(each.fence, each.held), each.adopt) for each in current() if each.adopt and not each.has_expired()]
    return functools.partial(_run, sent, work) if sent else work


def _facts_of(fence: Fence, held: Held | Sequencer) -> Facts:
    nodes = nodes_of(held)
    # The program's own subclass may not be picklable.
    kind = next(kind for kind in type(fence).__mro__ if kind.__module__.startswith(f"{__package__}."))
    return Facts(
        name=held.name,
        token=held.token,
        slot=held.slot,
        shared=held.shared,
        client=held.client,
        sequencer=held.sequencer,
        is_shard=isinstance(held, Shard),
        is_after_release=is_after_release(held),
        receipt=receipt_of(held),
        context=nodes.context if nodes else None,
        fence_kind=kind,
        fence_fields=fence._settings(),
    )


def _run(sent: list[Sent], work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
    attachments = []
    for facts, adopt in sent:
        attachment = Attachment(*_restore(facts), None, adopt=adopt, worker=Worker.DISPATCHED)
        adopt(attachment)
        attachments.append(attachment)
    return run_with(tuple(attachments), work, *arguments, **named)


@functools.lru_cache(maxsize=64)
def _restore(facts: Facts) -> tuple[Fence, Held]:
    """Returns the same objects for all tasks of a hold, so that it claims only once."""
    fence = facts.fence_kind("")
    vars(fence).update(facts.fence_fields)
    return fence, (ParentShard if facts.is_shard else ParentHeld)(facts)
