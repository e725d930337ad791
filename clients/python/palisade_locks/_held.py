"""Defines `Held`, the value of a `with` block. It reads the local lease, which _poller.py extends after each renewal."""

import copy
import threading
from collections.abc import Callable

from ._engine import engine
from ._errors import LockLost
from ._http import Document, run_in_thread
from ._local_lease import LocalLease

STOP_ADVICE = "Stop the work, then acquire the lock again."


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
    sequencer: str
    """The signed proof of this grant, for the header `Palisade-Sequencer`. It is empty if the cluster has no key."""

    def __init__(self, request: Document, grant: Document, lease: LocalLease) -> None:
        self.name, self.client, self.shared = request["lock"], request["client"], request["mode"] == "shared"
        self.token, self.slot, self.sequencer = grant["token"], grant["slot"], grant["sequencer"]
        self._engine, self._local_lease = engine(), lease
        self._mutex = threading.RLock()
        self._loss: LockLost | None = None
        self._is_released = False
        self._listeners: list[Callable[[], object]] = []

    def __repr__(self) -> str:
        return f"Held(name={self.name!r}, token={self.token}, slot={self.slot})"

    @property
    def remaining(self) -> float:
        """The seconds for which you can rely on the lock without another renewal. It is 0 after a loss or the release."""
        if self._engine.is_inherited:
            return 0.0
        with self._mutex:
            if not (remaining := self._local_lease.remaining()):
                why = self._local_lease.explain_end()
                self._lose(LockLost("NOT_RENEWED", f"could not renew {self.name} in time{why}", STOP_ADVICE))
            return 0.0 if self._loss or self._is_released else remaining

    def check(self) -> None:
        """Raises `LockLost` unless you hold the lock. It reads the clock, so it is correct right after a freeze."""
        if self._engine.is_inherited:
            raise LockLost("FORKED", f"{self.name} belongs to the parent process", "Acquire the lock after the fork.")
        if self.remaining:
            return
        if self._loss:
            raise copy.copy(self._loss)
        raise LockLost("RELEASED", f"{self.name} was released at the end of its block")

    def on_lost(self, listener: Callable[[], object]) -> None:
        """Calls `listener` once, in a thread of its own, if the lock is lost. Use it to stop work that can't call `check`."""
        if not self._engine.is_inherited:
            with self._mutex:
                if not self._loss:
                    self._listeners.append(listener)
                    return
        run_in_thread(listener)

    def _lose(self, loss: LockLost) -> None:
        with self._mutex:
            if not self._loss and not self._is_released:
                self._loss = loss
                while self._listeners:
                    run_in_thread(self._listeners.pop(0))

    def _release(self) -> None:
        """Records that the `with` block has ended. If the local lease ended first, the lock counts as lost, not as released."""
        with self._mutex:
            self._is_released = self._is_released or self.remaining > 0


class Shard(Held):
    """One shard of a member. Its `slot` is the number of the shard, and each shard has its own tokens."""

    _is_leaving = False

    @property
    def leaving(self) -> bool:
        """Whether the work must return, because another member needs the shard, this member leaves, or the shard is lost."""
        return self._is_leaving or not self.remaining
