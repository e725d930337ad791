"""Gives the fence's modules what they need to know about a `Held` or a `Sequencer`, so that no other module reads their fields."""

from typing import Any

from .._errors import LockLost
from .._held import Held, Status
from .._nodes import Nodes
from .._threads import Work
from .._uncommitted import Job
from ._sequencer import Sequencer

Hold = Held | Sequencer


def status_of(held: Hold) -> Status:
    """Returns what is known about the hold. Only `check` is sure to notice that the lease of a held lock has just ended."""
    return held._status()


def lose(held: Hold, loss: LockLost) -> None:
    held._lose(loss)


def when_released(held: Held, listener: Work) -> None:
    """Calls `listener` once the release is complete, and never if the hold is lost."""
    held._when_released(listener)


def notes_of(held: Hold) -> dict[object, Any]:
    """Returns the fence's own data about the hold, such as its claims. All copies of a `Held` share this dictionary."""
    return held._claims


def is_after_release(held: Hold) -> bool:
    """Returns whether the previous holder released the lock, in which case its open transactions get a grace period."""
    return held._is_after_release


def is_inherited(held: Hold) -> bool:
    """Returns whether a parent process renews the lock."""
    return held._is_inherited


def job_of(held: Hold) -> Job | None:
    return held._state.job if isinstance(held, Held) else None


def nodes_of(held: Hold) -> Nodes | None:
    return held._nodes if isinstance(held, Held) else None


def observer_of(held: Held) -> Held:
    """Returns a copy that doesn't keep a forgotten lock alive."""
    return held._with_anchor(None)
