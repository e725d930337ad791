"""Defines `Held`, the value of a `with` block. It reads the local lease, which _poller.py extends after each renewal."""

import copy
import enum
import functools
from collections.abc import Callable
from typing import Any, Self

from ._engine import engine
from ._errors import LockLost
from ._http import Document
from ._local_lease import LocalLease
from ._nodes import Nodes
from ._rules import HOLD_MAX_DRIFT, Lease, Moment
from ._threads import Work, greenlet_starter, new_mutex, run_in_thread
from ._uncommitted import Job

STOP_ADVICE = "Stop the work, then acquire the lock again."


class Status(enum.Enum):
    """The state of a hold. `RELEASED`, `UNCONFIRMED` and `LOST` are final, and every other state can change to `LOST`."""

    HELD = enum.auto()
    # The block of `once` has ended, and the lock stays until the job's work is committed. Another run returns it to `HELD`.
    COMMITTING = enum.auto()
    # The program has released the lock within its local lease, but the cluster hasn't answered yet.
    RELEASING = enum.auto()
    RELEASED = enum.auto()
    # The release has failed, so the hold may have been lost without notice.
    UNCONFIRMED = enum.auto()
    LOST = enum.auto()

    @property
    def is_released(self) -> bool:
        return self in (Status.RELEASING, Status.RELEASED, Status.UNCONFIRMED)


class HoldState:
    """The part of a `Held` that changes. The application's `Held` shares it with that of the engine.

    All locks of one request share it too, so they are lost and released in one step.
    """

    def __init__(self, name: str, sequencer: str) -> None:
        # Names all the locks in messages.
        self.names = name
        self.sequencers = {name: sequencer}
        self.mutex = new_mutex()
        self.status = Status.HELD
        # Invariant: this is set exactly if the status is `LOST`.
        self.loss: LockLost | None = None
        # This is set inside the block of `once`.
        self.job: Job | None = None
        # The time for which `hold_max` allows the lock to be held.
        self.limit: Lease | None = None
        # None of these blocks.
        self.listeners: list[Work] = []
        # These run when the status becomes `RELEASED`, before the program leaves the lock's block.
        self.release_listeners: list[Work] = []

    def lose(self, loss: LockLost) -> None:
        self.loss = self.loss or loss
        self.status = Status.LOST


def hold_max_loss(name: str, limit: Lease) -> LockLost:
    hold_max = limit.safe / (1 - HOLD_MAX_DRIFT)
    return LockLost("LOCK_LOST", f"held {name} for longer than its hold_max of {hold_max:g} s", STOP_ADVICE)


class Held:
    """A lock that you hold. Its methods never call the cluster, and any thread can use them."""

    name: str
    token: int
    """The fencing token. Send it with every write.

    It is higher than that of every earlier holder of the slot, except that shared holders that overlap get the same token.
    """
    slot: int
    """The slot of a semaphore, from 0. Each slot has its own high-water mark."""
    shared: bool
    client: str
    """The name under which others see this holder: `client_name` of `connect`, or its default."""
    # The first lock of a multi-lock request has the other ones here.
    _others: tuple["Held", ...] = ()

    def __init__(self, request: Document, grant: Document, lease: LocalLease, nodes: Nodes | None = None) -> None:
        self.name, self.client, self.shared = request["lock"], request["client"], request["mode"] == "shared"
        self.token, self.slot = grant["token"], grant["slot"]
        self._engine, self._local_lease = engine(), lease
        self._state = HoldState(self.name, grant["sequencer"])
        self._nodes = nodes
        # Whether the previous holder has released the lock. A claim then waits longer for its commit.
        self._is_after_release = bool(grant.get("after_release"))
        # The databases that `attach` has claimed for this hold.
        self._claims: dict[object, Any] = {}
        # The engine watches this object, to notice that the application can no longer reach the lock.
        self._anchor: object = None

    def __repr__(self) -> str:
        return f"Held(name={self.name!r}, token={self.token}, slot={self.slot})"

    def __copy__(self) -> Self:
        held = object.__new__(type(self))
        vars(held).update(vars(self))
        return held

    def __reduce__(self) -> str:
        advice = "send `held.token` or `held.sequencer`, or give the task to the pool inside the `attach` block"
        raise TypeError(f"a held lock cannot be pickled, because only this process renews it; {advice}")

    @property
    def sequencer(self) -> str:
        """The signed proof of this grant, for the header `Palisade-Sequencer`. It is empty if the cluster has no key.

        Read it for each request, because a rotation of the cluster key replaces it.
        """
        return self._latest_sequencer()

    @sequencer.setter
    def sequencer(self, sequencer: str) -> None:
        self._state.sequencers[self.name] = sequencer

    def _latest_sequencer(self) -> str:
        return self._state.sequencers[self.name]

    @staticmethod
    def from_environment(name: str | None = None) -> "Held":
        """Returns the hold of the `palisade lock` or `palisade shards` that runs this program. That command renews it.

        If the command holds several locks, `name` selects one.
        """
        from ._environment import read_hold

        return read_hold(name)

    @property
    def _is_inherited(self) -> bool:
        """Whether the lock belongs to a parent process."""
        return self._engine.is_inherited

    @property
    def remaining(self) -> float:
        """The seconds for which you can rely on the lock without another renewal. It is 0 after a loss or the release."""
        if self._is_inherited:
            return 0.0
        state = self._state
        with state.mutex:
            remaining = self._local_lease.remaining()
            if not remaining:
                why = self._local_lease.explain_end()
                self._lose(LockLost("NOT_RENEWED", f"could not renew {state.names} in time{why}", STOP_ADVICE))
            elif state.limit:
                remaining = min(remaining, state.limit.remaining(Moment.now()))
                if not remaining:
                    self._lose(hold_max_loss(state.names, state.limit))
            return 0.0 if state.loss or state.status.is_released else remaining

    def check(self) -> None:
        """Raises `LockLost` unless you hold the lock. It reads the clock, so it is correct right after a freeze."""
        if self._is_inherited:
            raise LockLost("FORKED", f"{self.name} belongs to the parent process", "Acquire the lock after the fork.")
        if not self.remaining:
            self._raise_loss()

    def _raise_loss(self) -> None:
        if self._loss:
            raise copy.copy(self._loss)
        raise LockLost("RELEASED", f"{self.name} was released at the end of its block")

    def on_lost(self, listener: Callable[[], object]) -> None:
        """Calls `listener` once, in a thread of its own, if the lock is lost. Use it to stop work that can't call `check`."""
        self._when_lost(functools.partial(greenlet_starter() or run_in_thread, listener))

    @property
    def _loss(self) -> LockLost | None:
        return self._state.loss

    def _status(self) -> Status:
        status = self._state.status
        if status is Status.COMMITTING and not self.remaining:
            # A forked child can't know how its parent's hold continues.
            return Status.HELD if self._is_inherited else self._state.status
        return status

    def _move(self, old: Status, new: Status) -> None:
        """Changes the status, unless the hold has already left `old`."""
        if not self._is_inherited:
            with self._state.mutex:
                if self._state.status is old:
                    self._state.status = new

    def _join(self, others: list["Held"], names: str) -> None:
        """Makes the other locks of this one's request share its state."""
        self._others = tuple(others)
        self._state.names = names
        for other in others:
            self._state.sequencers |= other._state.sequencers
            other._state = self._state

    def _with_anchor(self, anchor: object) -> Self:
        """Returns a copy for the application."""
        held = self.__copy__()
        held._anchor = anchor
        return held

    def _when_lost(self, listener: Work) -> None:
        if not self._is_inherited:
            with self._state.mutex:
                if not self._state.loss:
                    self._state.listeners.append(listener)
                    return
        listener()

    def _when_released(self, listener: Work) -> None:
        with self._state.mutex:
            if self._state.status is not Status.RELEASED:
                self._state.release_listeners.append(listener)
                return
        listener()

    def _lose(self, loss: LockLost) -> None:
        state = self._state
        # The listeners belong to the parent, and the thread that had the mutex at the fork is gone.
        if self._is_inherited:
            state.lose(loss)
            return
        with state.mutex:
            if not state.status.is_released:
                state.lose(loss)
                while state.listeners:
                    state.listeners.pop(0)()

    def _release(self) -> None:
        """Records that the `with` block has ended. If the local lease ended first, the lock counts as lost, not as released."""
        state = self._state
        with state.mutex:
            state.job = None
            if self.remaining:
                state.status = Status.RELEASING
                # A listener can refer to its client, which would then outlive its last use.
                state.listeners.clear()

    def _finish_release(self, loss: LockLost | None, *, is_confirmed: bool) -> None:
        """Records the result of the release. The cluster may answer that the hold had already ended."""
        state = self._state
        with state.mutex:
            if state.status is not Status.RELEASING:
                return
            if loss:
                state.lose(loss)
                return
            state.status = Status.RELEASED if is_confirmed else Status.UNCONFIRMED
        while is_confirmed and state.release_listeners:
            state.release_listeners.pop()()


class Shard(Held):
    """One shard of a member. Its `slot` is the number of the shard, and each shard has its own tokens."""

    _is_leaving = False

    @property
    def leaving(self) -> bool:
        """Whether the work must return, because another member needs the shard, this member leaves, or the shard is lost."""
        return self._is_leaving or not self.remaining
