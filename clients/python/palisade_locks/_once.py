"""Runs a job once for each key. The lock's checkpoint lists the keys that have succeeded, as with `palisade lock --once`."""

import asyncio
import sys
import threading
import weakref
from collections.abc import Coroutine
from dataclasses import dataclass
from types import FrameType
from typing import Any

from . import _record, _test_run
from ._acquisition import Acquisition
from ._blocks import Block
from ._clock import monotonic
from ._errors import LockLost, PalisadeError
from ._guard import guarded, take_guard
from ._held import Held
from ._lock import AsyncLock, BaseLock, Lock, running_task
from ._nodes import CALLER_SECONDS
from ._outcome import Outcome
from ._pending import RECORDING_REVISION, RECORDING_SECONDS, RESERVING_REVISION, PendingRuns, pending_of, recording_deadline
from ._uncommitted import Job, Uncommitted


@dataclass(frozen=True)
class Run:
    """The value of a `once` block. It is false if the job has already succeeded with this key."""

    idempotency_key: str
    """`NAME:KEY`. It is the same in each attempt, so send it to services that can't check tokens."""
    _held: Held | None

    def __bool__(self) -> bool:
        return self._held is not None

    @property
    def held(self) -> Held:
        """The lock of the job, for a fence or for `on_lost`."""
        if self._held is None:
            raise RuntimeError(f"the job {self.idempotency_key} has already run; put its work below `if run:`")
        return self._held

    @property
    def token(self) -> int:
        """The fencing token."""
        return self.held.token

    def check(self) -> None:
        """Raises `LockLost` unless the job holds its lock."""
        self.held.check()


class BaseOnce:
    def __init__(self, key: str) -> None:
        self._key = _record.checked_key(key)
        # The blocks that have acquired nothing, by their owner. A skipped one has `None`.
        self._joined: dict[object, PendingRuns | None] = {}

    def _join(self, lock: BaseLock, owner: object) -> Run | None:
        """Returns a run if the owner still has the lock, because an earlier run waits for its commit."""
        name = lock._request["lock"]
        pending = pending_of(owner, lock._sessions, name)
        if pending and pending.has_run(self._key):
            self._joined[owner] = None
            return Run(f"{name}:{self._key}", None)
        if not pending or not pending.enter():
            return None
        self._joined[owner] = pending
        pending.held._state.job = Job()
        return Run(f"{name}:{self._key}", pending.held)

    def _leave_joined(self, owner: object, kind: type[BaseException] | None) -> Outcome[None] | None:
        pending = self._joined.pop(owner)
        if not pending:
            return None
        try:
            if kind is None:
                pending.held.check()
                pending.add(self._key, _uncommitted(pending.held))
        finally:
            record = pending.leave()
        return record

    def _postpone(self, blocks: list[Block], kind: type[BaseException] | None) -> None:
        """Removes the blocks whose work isn't committed yet. Their transactions record the key and release the lock."""
        for block in blocks.copy():
            if kind is None and block.held.remaining and (awaited := _uncommitted(block.held)):
                pending = PendingRuns(block)
                pending.add(self._key, awaited)
                blocks.remove(block)
                pending.leave()

    def _read(self, block: Block) -> tuple[Outcome[list[str]], float]:
        """Starts to read the record. It also returns a deadline, because the caller's timeout includes this."""
        acquisition = block.acquisition
        deadline = min(acquisition.deadline, monotonic() + 2 * CALLER_SECONDS)
        return acquisition.engine.submit(_read_keys(acquisition, block.held.name, block.held.token)), deadline

    def _run_of(self, block: Block, keys: Outcome[list[str]]) -> Run:
        if not keys.is_done:
            raise PalisadeError("UNAVAILABLE", f"could not read in time whether {block.held.name} has run", "Try again.")
        done_keys = keys.get()
        block.held.check()
        block.done_keys = None if self._key in done_keys else done_keys
        if block.done_keys is None:
            _test_run.tell_skip(block.held.name, self._key)
        block.held._state.job = Job()
        return Run(f"{block.held.name}:{self._key}", None if block.done_keys is None else block.held)

    def _record(self, blocks: list[Block], kind: type[BaseException] | None) -> Outcome[None] | None:
        """Starts to record the key if the job has succeeded under its lock."""
        for block in blocks:
            if kind is None and block.done_keys is not None and block.held.remaining:
                checkpoint = _record.with_key(block.done_keys, self._key)
                saving = block.acquisition.save_checkpoint(checkpoint, RECORDING_REVISION, RECORDING_SECONDS)
                return block.acquisition.engine.submit(saving)
        return None

    def _confirm(self, block: Block, saved: Outcome[None]) -> None:
        try:
            saved.get()
        except PalisadeError as error:
            detail = f"could not record that {block.held.name} has run for {self._key!r}, so it may run again: {error.detail}"
            raise type(error)(error.name, detail, error.advice) from None


class Once(BaseOnce):
    """The context manager that `Client.once` returns."""

    def __init__(self, lock: Lock, key: str) -> None:
        super().__init__(key)
        self._lock = lock
        lock._is_job = True

    def __enter__(self) -> Run:
        if (run := self._join(self._lock, threading.current_thread())) is not None:
            return run
        frame = sys._getframe(1)
        block = self._lock._enter(frame, take_guard(self, frame))
        try:
            keys, deadline = self._read(block)
            keys.wait(deadline)
            return self._run_of(block, keys)
        except BaseException:
            self._lock._entered.leave(block.owner, frame)
            self._lock._withdraw(block.acquisition)
            raise

    @guarded
    def __exit__(self, kind: type[BaseException] | None, error: object, trace: object) -> None:
        """Records a success, and releases the lock. Raises `LockLost` if the lock was lost before the record."""
        owner = threading.current_thread()
        if owner in self._joined:
            if record := self._leave_joined(owner, kind):
                record.wait(recording_deadline())
            return
        blocks = self._lock._entered.leave(owner, sys._getframe(1))
        try:
            self._postpone(blocks, kind)
            if saved := self._record(blocks, kind):
                saved.wait(recording_deadline())
                self._confirm(blocks[0], saved)
        finally:
            loss = self._lock._exit(blocks)
        if loss and kind is None and not saved and blocks[0].done_keys is not None:
            raise loss


class AsyncOnce(BaseOnce):
    """The context manager that `AsyncClient.once` returns. If the lock is lost, the job is canceled."""

    def __init__(self, lock: AsyncLock, key: str) -> None:
        super().__init__(key)
        self._lock = lock
        lock._is_job = True

    async def __aenter__(self) -> Run:
        if (run := self._join(self._lock, running_task())) is not None:
            return run
        frame = sys._getframe(1)
        block = await self._lock._enter(frame, take_guard(self, frame))
        try:
            keys, deadline = self._read(block)
            await keys.wait_async(deadline)
            run = self._run_of(block, keys)
        except BaseException as error:
            self._lock._entered.leave(block.owner, frame)
            await self._lock._withdraw(block.acquisition, error)
            raise
        if run:
            self._lock._cancel_on_loss(block)
        return run

    @guarded
    def __aexit__(self, kind: type[BaseException] | None, error: object, trace: object) -> Coroutine[Any, Any, None]:
        if running_task() in self._joined:
            return _wait_for(self._leave_joined(running_task(), kind))
        frame = sys._getframe(1)
        blocks = self._lock._entered.leave(running_task(), frame)
        leaving = self._leave(blocks, kind, frame)
        # Python drops the guard when this function returns, but the lock must stay until the record is saved.
        for block in blocks:
            block.acquisition.watch(weakref.ref(leaving))
        return leaving

    async def _leave(self, blocks: list[Block], kind: type[BaseException] | None, frame: FrameType) -> None:
        # A job can catch its cancellation, clean up, and return with its work half done.
        task = running_task()
        is_interrupted = task is not None and any(task.cancelling() > block.earlier_cancellations for block in blocks)
        try:
            if not is_interrupted:
                self._postpone(blocks, kind)
            if saved := None if is_interrupted else self._record(blocks, kind):
                await _wait_despite_loss(saved, blocks[0])
                self._confirm(blocks[0], saved)
        except BaseException as failure:
            kind = type(failure)
            if loss := await self._lock._exit(blocks, kind, frame):
                raise loss from None
            raise
        loss = await self._lock._exit(blocks, kind, frame)
        if loss and not saved and blocks[0].done_keys is not None:
            raise loss from None


def _uncommitted(held: Held) -> list[Uncommitted]:
    job = held._state.job
    held._state.job = None
    return job.end() if job else []


async def _wait_for(record: Outcome[None] | None) -> None:
    if record:
        await record.wait_async(recording_deadline())


async def _wait_despite_loss(saved: Outcome[None], block: Block) -> None:
    """Waits for the record. The job is done, so the cancellation that follows the end of the local lease doesn't stop this."""
    deadline = recording_deadline()
    try:
        await saved.wait_async(deadline)
    except asyncio.CancelledError:
        task = running_task()
        if not task or not block.is_canceled_by_loss or task.cancelling() > block.earlier_cancellations + 1:
            raise
        task.uncancel()
        block.is_canceled_by_loss = False
        await saved.wait_async(deadline)


async def _read_keys(acquisition: Acquisition, name: str, token: int) -> list[str]:
    lock = (await acquisition.sessions.link.ask("get_lock", {"lock": name}))["lock"]
    if not lock["held"] or lock["token"] != token:
        raise LockLost("NOT_HELD", f"lost {name} before its job began", "Try again.")
    checkpoint = next((slot["checkpoint"] for slot in lock["slots"] if slot["slot"] == 0), "")
    if not checkpoint:
        # If the cluster has no room for another checkpoint, fail before the job runs. Afterwards, each machine would repeat it.
        await acquisition.save_checkpoint("[]", RESERVING_REVISION)
    return _record.parse_keys(name, checkpoint)
