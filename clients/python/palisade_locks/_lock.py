"""Defines `Lock` and `AsyncLock`, the context managers that `client.lock` returns.

Entering a block starts an `Acquisition` and waits for its grant, and leaving the block ends it. Several threads or tasks can use
one lock object at once, for example as a decorator. So the object keeps a `Block` for each use, and `_leave` finds the right one.
"""

import asyncio
import contextlib
import functools
import inspect
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from types import FrameType
from typing import Any, ParamSpec, TypeVar

from ._acquisition import Acquisition, Sessions
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import Held
from ._http import Document
from ._rules import Seconds, seconds

P = ParamSpec("P")
T = TypeVar("T")

# If acquiring fails or is interrupted, the caller waits this long for the request that takes it out of the queue. It can't leave
# that to the `atexit` handler, because the workers of a process pool don't run such handlers.
CLEANUP_SECONDS = 0.5
# If a fence rejects a write, the async block gets `StaleToken` and the lock is lost. The block is canceled only after this time,
# because an immediate cancellation would interrupt its rollback.
ROLLBACK_SECONDS = 1


@dataclass(eq=False)
class Block:
    """One run of a `with` block. Its owner is a thread or a task."""

    owner: object
    sessions: Sessions
    acquisition: Acquisition
    held: Held
    # See `_scope_of`. It is `None` for `acquire`, and after the block, so that the variables of the frame are freed.
    scope: object
    is_running: bool = True
    is_canceled_by_loss: bool = False
    # `task.cancelling()` when the block began. It is above 0 if a canceled task acquires the lock while it cleans up.
    earlier_cancellations: int = 0


# The blocks that the current thread or task has entered. `_prepare` uses them to detect a caller that would wait for itself.
_enclosing: ContextVar[tuple[Block, ...]] = ContextVar("palisade_locks.enclosing", default=())


class BaseLock:
    def __init__(self, nodes: Sessions, request: Document, timeout: Seconds | None) -> None:
        self._sessions, self._request = nodes, request
        self._timeout = None if timeout is None else _checked_timeout(timeout)
        self._blocks: list[Block] = []
        # For each owner, the number of its blocks that have ended although `_leave` couldn't tell which.
        self._unmatched: dict[object, int] = {}
        # The blocks that `acquire` has begun, by owner.
        self._acquired: dict[object, Block] = {}

    def _prepare(self, owner: object) -> Acquisition:
        return self._prepare_wait(owner, self._timeout)

    def _prepare_wait(self, owner: object, timeout: float | None) -> Acquisition:
        name = self._request["lock"]
        if timeout is None and self._request["capacity"] == 1:
            for block in _enclosing.get():
                is_mine = block.owner is owner and block.sessions is self._sessions and block.held.name == name
                if is_mine and block.held.remaining and not (block.held.shared and self._request["mode"] == "shared"):
                    raise RuntimeError(f"this thread or task already holds {name}, so it would wait for itself forever")
        return Acquisition(self._sessions, self._request, timeout)

    def _prepare_acquire(self, owner: object, blocking: bool, blocking_timeout: Seconds | None) -> Acquisition:
        if owner in self._acquired:
            raise RuntimeError(f"this thread or task has already acquired {self._request['lock']}; call `release` first")
        timeout = self._timeout if blocking_timeout is None else _checked_timeout(blocking_timeout)
        return self._prepare_wait(owner, timeout if blocking else 0)

    def _begin(self, owner: object, acquisition: Acquisition, held: Held, frame: FrameType | None) -> Block:
        """`frame` is `None` for `acquire`."""
        block = Block(owner, self._sessions, acquisition, held, frame and _scope_of(frame))
        _enclosing.set((*(other for other in _enclosing.get() if other.is_running), block))
        if frame:
            self._blocks.append(block)
        else:
            self._acquired[owner] = block
        return block

    def _acquired_by(self, owner: object) -> Block:
        if block := self._acquired.get(owner):
            return block
        advice = "Call `acquire` first, in the same thread or task."
        raise PalisadeError("NOT_ACQUIRED", f"this thread or task hasn't acquired {self._request['lock']}", advice)

    def _leave(self, owner: object, frame: FrameType) -> list[Block]:
        """Finds and removes the blocks that have ended. Python doesn't tell `__exit__` to which `__enter__` it belongs."""
        blocks, scope = self._blocks.copy(), _scope_of(frame)
        # Match by scope first. Blocks in generators, such as dependencies of FastAPI, can end in any order and in any thread.
        ended = [block for block in blocks if block.scope is scope][-1:]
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


class Lock(BaseLock):
    """A context manager and decorator. Each use acquires the lock again, with a new token."""

    def __enter__(self) -> Held:
        return self._enter(self._prepare(threading.current_thread()), sys._getframe(1))

    def __exit__(self, kind: type[BaseException] | None, error: object, trace: object) -> None:
        """Releases the lock. Raises `LockLost` if it was lost, unless the block has raised an error of its own."""
        loss = self._exit(self._leave(threading.current_thread(), sys._getframe(1)))
        if loss and kind is None:
            raise loss

    def acquire(self, *, blocking: bool = True, blocking_timeout: Seconds | None = None) -> bool:
        """Acquires the lock for this thread, until `release`. Returns `False` if it wasn't free in time."""
        try:
            self._enter(self._prepare_acquire(threading.current_thread(), blocking, blocking_timeout), None)
        except LockTimeout:
            return False
        return True

    @property
    def held(self) -> Held:
        """What `acquire` has got for this thread, with its token."""
        return self._acquired_by(threading.current_thread()).held

    def release(self) -> None:
        """Releases what `acquire` has got for this thread. Raises `LockLost` if it was lost."""
        block = self._acquired_by(threading.current_thread())
        del self._acquired[block.owner]
        if loss := self._exit([block]):
            raise loss

    def _enter(self, acquisition: Acquisition, frame: FrameType | None) -> Held:
        try:
            acquisition.start()
            held = acquisition.granted.result()
            held.check()
            return self._begin(threading.current_thread(), acquisition, held, frame).held
        except BaseException:
            acquisition.end()
            with contextlib.suppress(TimeoutError):
                acquisition.ended.result(CLEANUP_SECONDS)
            raise

    def _exit(self, blocks: list[Block]) -> LockLost | None:
        losses = [block.held._loss or block.acquisition.ended.result() for block in _end(blocks)]
        return next(filter(None, losses), None)

    def __call__(self, function: Callable[P, T]) -> Callable[P, T]:
        """Runs each call of `function` under the lock."""
        if inspect.iscoroutinefunction(function):
            raise TypeError("this function would run after the release; use `connect_async` for async functions")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("this generator would run after the release; use a `with` statement inside it")

        @functools.wraps(function)
        def locked(*arguments: P.args, **named: P.kwargs) -> T:
            with self:
                return function(*arguments, **named)

        return locked


class AsyncLock(BaseLock):
    """Like `Lock`, for asyncio. If the lock is lost, the block is canceled, and the statement raises `LockLost`."""

    async def __aenter__(self) -> Held:
        task = _current_task()
        block = await self._enter(self._prepare(task), sys._getframe(1))
        held = block.held
        block.earlier_cancellations = task.cancelling()

        def cancel() -> None:
            if block.is_running:
                block.is_canceled_by_loss = task.cancel()

        def notify() -> None:
            delay = ROLLBACK_SECONDS if held._loss and held._loss.name == "STALE" else 0
            # The loop may be closed.
            with contextlib.suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.get_loop().call_later, delay, cancel)

        held.on_lost(notify)
        return held

    async def __aexit__(self, kind: type[BaseException] | None, error: object, trace: object) -> None:
        task = _current_task()
        blocks = _end(self._leave(task, sys._getframe(1)))
        # Turn the `CancelledError` into `LockLost` only if nobody else has canceled the task as well.
        is_only_loss = any([task.uncancel() <= block.earlier_cancellations for block in blocks if block.is_canceled_by_loss])
        loss = await self._first_loss(blocks)
        if loss and (kind is None or (kind is asyncio.CancelledError and is_only_loss)):
            raise loss from None

    async def acquire(self, *, blocking: bool = True, blocking_timeout: Seconds | None = None) -> bool:
        """Works like `Lock.acquire`, for this task. A loss doesn't cancel the task, so call `held.check()`."""
        try:
            await self._enter(self._prepare_acquire(_current_task(), blocking, blocking_timeout), None)
        except LockTimeout:
            return False
        return True

    @property
    def held(self) -> Held:
        """What `acquire` has got for this task, with its token."""
        return self._acquired_by(_current_task()).held

    async def release(self) -> None:
        """Works like `Lock.release`, for this task."""
        block = self._acquired_by(_current_task())
        del self._acquired[block.owner]
        if loss := await self._first_loss(_end([block])):
            raise loss

    async def _enter(self, acquisition: Acquisition, frame: FrameType | None) -> Block:
        try:
            acquisition.start()
            held = await asyncio.wrap_future(acquisition.granted)
            held.check()
        except BaseException:
            acquisition.end()
            await asyncio.wait([asyncio.wrap_future(acquisition.ended)], timeout=CLEANUP_SECONDS)
            raise
        return self._begin(_current_task(), acquisition, held, frame)

    async def _first_loss(self, blocks: list[Block]) -> LockLost | None:
        losses = [block.held._loss or await asyncio.wrap_future(block.acquisition.ended) for block in blocks]
        return next(filter(None, losses), None)

    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Runs each call of `function` under the lock."""

        @functools.wraps(function)
        async def locked(*arguments: P.args, **named: P.kwargs) -> T:
            async with self:
                return await function(*arguments, **named)

        return locked


def _end(blocks: list[Block]) -> list[Block]:
    """Starts the release of these blocks, and returns those that belong to this process."""
    for block in blocks:
        block.is_running, block.scope = False, None
    # A child process that was forked inside the block must not release the lock of its parent.
    own = [block for block in blocks if not block.acquisition.engine.is_inherited]
    for block in own:
        block.held._release()
        block.acquisition.end()
    return own


def _scope_of(frame: FrameType) -> object:
    """Returns what enters and leaves a block: the frame with its `with` statement, or its `ExitStack`."""
    return frame.f_locals.get("self", frame) if frame.f_globals is vars(contextlib) else frame


def _may_continue(scope: object, current: FrameType) -> bool:
    """Returns whether a scope is a generator or a caller of `current`. A `with` statement in it will end its own block."""
    is_generator = isinstance(scope, FrameType) and scope.f_code.co_flags & (inspect.CO_GENERATOR | inspect.CO_ASYNC_GENERATOR)
    return bool(is_generator) or any(caller is scope for caller, _ in traceback.walk_stack(current))


def _checked_timeout(timeout: Seconds) -> float:
    if not seconds(timeout) >= 0:
        raise ValueError(f"the timeout must be at least 0 s, or None to wait forever, but is {timeout}")
    return seconds(timeout)


def _current_task() -> asyncio.Task[Any]:
    if task := asyncio.current_task():
        return task
    raise RuntimeError("`async with` needs a task of asyncio")
