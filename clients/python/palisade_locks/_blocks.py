"""Finds the use of a lock object that has ended. Several threads or tasks can use one object at once."""

import contextlib
import inspect
import math
import traceback
import weakref
from dataclasses import dataclass
from types import FrameType

from ._acquisition import Acquisition
from ._clock import monotonic
from ._errors import PalisadeError
from ._held import Held
from ._threads import new_mutex


@dataclass(eq=False)
class Block:
    """One run of a `with` block, or the time from `acquire` to `release`. Its owner is a thread or a task.

    The engine must not refer to a block. Otherwise a forgotten lock would never become garbage.
    """

    owner: object
    acquisition: Acquisition
    held: Held
    # See `scope_of`. It is `None` for `acquire`, and after the block, so that the variables of the frame are freed.
    scope: object = None
    # The task that has called `acquire`. It differs from the owner if `asyncio.wait_for` runs the call in a task of its own.
    caller: object = None
    is_canceled_by_loss: bool = False
    # `task.cancelling()` when the block began. It is above 0 if a canceled task acquires the lock while it cleans up.
    earlier_cancellations: int = 0
    # For a job that runs once: the keys that have succeeded before.
    done_keys: list[str] | None = None


class Entered:
    """The `with` blocks of one lock object."""

    def __init__(self) -> None:
        self._blocks: list[Block] = []
        # For each owner, the number of its blocks that have ended although `leave` couldn't tell which.
        self._unmatched: dict[object, int] = {}

    def add(self, block: Block) -> None:
        self._blocks.append(block)

    def leave(self, owner: object, frame: FrameType) -> list[Block]:
        """Finds and removes the blocks that have ended. Python doesn't tell `__exit__` to which `__enter__` it belongs."""
        scope = scope_of(frame)
        blocks = self._blocks.copy()
        # Match by scope first. Blocks in generators, such as dependencies of FastAPI, can end in any order and in any thread.
        ended = [block for block in blocks if block.scope is scope and not block.acquisition.has_ended][-1:]
        if len(blocks) > len(ended):
            self._forget_interrupted(owner, blocks, ended)
        # Otherwise the block began in another frame, as with `setUp` and `tearDown`, or with `ExitStack.pop_all`.
        count = self._unmatched.pop(owner, 0) + (not ended)
        if count:
            own = [block for block in blocks if block.owner is owner and block not in ended]
            if not ended and not own and len(blocks) != 1:
                raise RuntimeError("cannot tell which block has ended; call `client.lock` for each `with` statement")
            fitting = [block for block in own if not _may_continue(block.scope, frame)] or own or ([] if ended else blocks)
            # If several blocks fit, all keep their slots until the last has ended. A guess could release one whose work runs.
            if count < len(fitting):
                self._unmatched[owner] = count
            else:
                ended += fitting
        for block in ended:
            self._blocks.remove(block)
        return ended

    def _forget_interrupted(self, owner: object, blocks: list[Block], ended: list[Block]) -> None:
        """Removes the owner's blocks whose `__exit__` an exception has skipped. Their locks are released already."""
        for block in [each for each in blocks if each.owner is owner and each not in ended]:
            if block.acquisition.is_over and not block.acquisition.engine.is_inherited:
                blocks.remove(block)
                self._blocks.remove(block)


class Acquired:
    """What `acquire` has got from one lock object.

    A thread or task releases its own acquisition. One that has none releases that of another, as a worker of a pool must. But it
    doesn't if it has itself competed for the lock: a `finally` clause would then release the winner's lock.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._mutex = new_mutex()
        self._blocks: dict[object, Block] = {}
        # These may release only the acquisitions of others that began after the time.
        self._competitors: weakref.WeakKeyDictionary[object, float] = weakref.WeakKeyDictionary()
        # The number of releases that fit several acquisitions. All keep their slots until the last has been released.
        self._unmatched = 0

    def begin(self, owner: object, caller: object) -> None:
        """Notes a call of `acquire`. `caller` is `None` for threads."""
        block = self._blocks.get(owner)
        if block and not block.acquisition.is_over:
            raise RuntimeError(f"this thread or task has already acquired {self._name}; call `release` first")
        self._competitors[owner] = math.inf
        if caller:
            self._competitors[caller] = math.inf

    def add(self, block: Block) -> None:
        with self._mutex:
            self._blocks[block.owner] = block
            if not block.caller:
                self._competitors.pop(block.owner, None)

    def held(self, owner: object) -> Held:
        with self._mutex:
            block, *others = self._candidates(owner, None)
        if others:
            raise self._not_acquired()
        return block.held

    def take(self, owner: object, caller: object, ended: list[Block]) -> None:
        """Moves the blocks that a call of `release` ends to `ended`, where the caller finds them even after an interruption."""
        with self._mutex:
            try:
                block, *others = self._candidates(owner, caller)
            except PalisadeError:
                # The next job of a pool's thread has nothing to do with this one.
                if not caller:
                    self._competitors.pop(owner, None)
                raise
            if others:
                self._unmatched += 1
            else:
                ended.append(block)
                del self._blocks[block.owner]
            if not caller and block.owner is owner:
                self._competitors[owner] = monotonic()
            if self._unmatched and self._unmatched >= len(self._blocks):
                ended.extend(self._blocks.values())
                self._blocks.clear()
                self._unmatched = 0

    def abort(self, owner: object, ended: list[Block]) -> None:
        """Takes the owner's own block, after an exception has interrupted its `release`."""
        with self._mutex:
            if block := self._blocks.pop(owner, None):
                ended.append(block)

    def _candidates(self, owner: object, caller: object) -> list[Block]:
        if own := self._blocks.get(owner) or self._blocks.get(caller):
            return [own]
        for block in [each for each in self._blocks.values() if each.acquisition.is_over]:
            del self._blocks[block.owner]
        parties = [party for party in (owner, caller) if party]
        since = max((self._competitors.get(party, -math.inf) for party in parties), default=-math.inf)
        blocks = list(self._blocks.values())
        candidates = [block for block in blocks if block.caller in parties]
        candidates = candidates or [block for block in blocks if block.acquisition.began > since]
        if not candidates:
            raise self._not_acquired()
        return candidates

    def _not_acquired(self) -> PalisadeError:
        advice = "Call `release` once, and only after `acquire` has returned True."
        return PalisadeError("NOT_ACQUIRED", f"this thread or task hasn't acquired {self._name}", advice)


def scope_of(frame: FrameType) -> object:
    """Returns what enters and leaves a block: the frame with its `with` statement, or its `ExitStack`."""
    return frame.f_locals.get("self", frame) if frame.f_globals is vars(contextlib) else frame


def _may_continue(scope: object, current: FrameType) -> bool:
    """Returns whether a scope is a generator or a caller of `current`. A `with` statement in it will end its own block."""
    is_generator = isinstance(scope, FrameType) and scope.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
    return bool(is_generator) or any(caller is scope for caller, _ in traceback.walk_stack(current))
