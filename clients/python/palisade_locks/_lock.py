"""Defines `Lock` and `AsyncLock`, the context managers that `client.lock` returns.

Entering a block starts an `Acquisition` and waits for its grant, and leaving the block ends it. _blocks.py finds the block that has
ended, and _guard.py covers the moments at which an exception from a signal handler skips the code here.
"""

import asyncio
import contextlib
import functools
import inspect
import sys
import threading
import weakref
from collections.abc import Awaitable, Callable, Coroutine
from types import FrameType
from typing import Any, Generic, ParamSpec, TypeVar

from ._acquisition import Acquisition, Sessions
from ._blocks import Acquired, Block, Entered, scope_of
from ._clock import monotonic
from ._engine import prepare_for_fork
from ._errors import LockLost, LockTimeout
from ._guard import guarded, take_guard
from ._held import Held
from ._http import Document
from ._nodes import CALLER_SECONDS
from ._pending import pending_of
from ._request import describe, modes_of
from ._rules import Seconds, seconds
from ._self_wait import guard_against_self_wait, note_hold

P = ParamSpec("P")
T = TypeVar("T")
# The value of a block.
V = TypeVar("V")
Guard = weakref.ref[object] | None

# If acquiring fails or is interrupted, the caller waits this long for the request that takes it out of the queue. It can't leave
# that to the `atexit` handler, because the workers of a process pool don't run such handlers.
CLEANUP_SECONDS = 0.5
# If a fence rejects a write, the async block gets `StaleToken` and the lock is lost. The block is canceled only after this time,
# because an immediate cancellation would interrupt its rollback.
ROLLBACK_SECONDS = 1


class BaseLock:
    def __init__(self, nodes: Sessions, request: Document, timeout: Seconds | None) -> None:
        self._sessions, self._request = nodes, request
        self._timeout = None if timeout is None else _checked_timeout(timeout)
        self._entered = Entered()
        self._is_job = False

    @property
    def _acquired(self) -> Acquired:
        # Most lock objects never need this. `setdefault` makes sure that all threads get the same object.
        known: dict[str, Acquired] = vars(self)
        return known.get("_by_acquire") or known.setdefault("_by_acquire", Acquired(describe(self._request)))

    def _prepare(self, owner: object, timeout: float | None, caller: object = None) -> Acquisition:
        for name in modes_of(self._request):
            if timeout != 0 and pending_of(owner, self._sessions, name):
                detail = f"this thread or task holds {name} until the work of its `once` block is committed"
                raise RuntimeError(f"{detail}; commit first")
        acquisition = Acquisition(self._sessions, self._request, timeout)
        guard_against_self_wait(acquisition, owner, caller)
        acquisition.is_job = self._is_job
        return acquisition

    def _prepare_acquire(self, owner: object, caller: object, blocking: bool, blocking_timeout: Seconds | None) -> Acquisition:
        timeout = self._timeout if blocking_timeout is None else _checked_timeout(blocking_timeout)
        self._acquired.begin(owner, caller)
        return self._prepare(owner, timeout if blocking else 0, caller)

    def _begin(self, owner: object, acquisition: Acquisition, anchor: object) -> Block:
        held = acquisition.granted.get()._with_anchor(anchor)
        held.check()
        note_hold(owner, acquisition)
        acquisition.is_delivered = True
        return Block(owner, acquisition, held)


class Locking(BaseLock, Generic[V]):
    """Implements `Lock` and `LockSet`."""

    def _value_of(self, held: Held) -> V:
        raise NotImplementedError

    def __enter__(self) -> V:
        frame = sys._getframe(1)
        return self._value_of(self._enter(frame, take_guard(self, frame)).held)

    @guarded
    def __exit__(self, kind: type[BaseException] | None, error: object, trace: object) -> None:
        """Releases the lock. Raises `LockLost` if it was lost, unless the block has raised an error of its own."""
        loss = self._exit(self._entered.leave(threading.current_thread(), sys._getframe(1)))
        if loss and kind is None:
            raise loss

    def acquire(self, *, blocking: bool = True, blocking_timeout: Seconds | None = None) -> bool:
        """Acquires the lock until `release`. Returns `False` if it wasn't free in time. Keep the lock object meanwhile."""
        owner = threading.current_thread()
        acquisition = self._prepare_acquire(owner, None, blocking, blocking_timeout)
        try:
            self._acquired.add(self._wait(owner, acquisition, None))
        except BaseException as error:
            self._withdraw(acquisition)
            if isinstance(error, LockTimeout):
                return False
            raise
        return True

    @property
    def held(self) -> V:
        """What `acquire` has got, with its token."""
        return self._value_of(self._acquired.held(threading.current_thread()))

    def release(self) -> None:
        """Releases what `acquire` has got, also in another thread. Raises `LockLost` if it was lost."""
        blocks: list[Block] = []
        try:
            self._acquired.take(threading.current_thread(), None, blocks)
            loss = self._exit(blocks)
        except BaseException:
            self._acquired.abort(threading.current_thread(), blocks)
            _end(blocks)
            raise
        if loss:
            raise loss

    def _enter(self, frame: FrameType, guard: Guard) -> Block:
        owner = threading.current_thread()
        acquisition = self._prepare(owner, self._timeout)
        try:
            block = self._wait(owner, acquisition, guard)
            block.scope = scope_of(frame)
            self._entered.add(block)
        except BaseException:
            self._withdraw(acquisition)
            raise
        return block

    def _wait(self, owner: object, acquisition: Acquisition, guard: Guard) -> Block:
        anchor = acquisition.watch(guard)
        acquisition.start()
        acquisition.granted.wait(acquisition.deadline)
        return self._begin(owner, acquisition, anchor)

    def _withdraw(self, acquisition: Acquisition) -> None:
        acquisition.end()
        acquisition.ended.wait(_cleanup_deadline(acquisition))
        prepare_for_fork()

    def _exit(self, blocks: list[Block]) -> LockLost | None:
        own = _end(blocks)
        deadline = monotonic() + CALLER_SECONDS
        for block in own:
            if block.acquisition.awaits_release:
                block.acquisition.ended.wait(deadline)
        prepare_for_fork()
        return _first_loss(own)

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


class Lock(Locking[Held]):
    """A context manager and decorator. Each use acquires the lock again, with a new token."""

    def _value_of(self, held: Held) -> Held:
        return held


def _as_coroutine_function(function: T) -> T:
    """Marks a function that returns a coroutine, so that mocks and frameworks treat it like an `async def`."""
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(function)
    vars(function)["_is_coroutine"] = vars(asyncio.coroutines)["_is_coroutine"]
    return function


class AsyncLocking(BaseLock, Generic[V]):
    """Implements `AsyncLock` and `AsyncLockSet`."""

    def _value_of(self, held: Held) -> V:
        raise NotImplementedError

    async def __aenter__(self) -> V:
        frame = sys._getframe(1)
        block = await self._enter(frame, take_guard(self, frame))
        self._cancel_on_loss(block)
        return self._value_of(block.held)

    @guarded
    async def __aexit__(self, kind: type[BaseException] | None, error: object, trace: object) -> None:
        frame = sys._getframe(1)
        if loss := await self._exit(self._entered.leave(running_task(), frame), kind, frame):
            raise loss from None

    # These two note their caller at once, because `asyncio.wait_for` and `asyncio.shield` run the coroutine in another task.
    @_as_coroutine_function
    def acquire(self, *, blocking: bool = True, blocking_timeout: Seconds | None = None) -> Coroutine[Any, Any, bool]:
        """Works like `Lock.acquire`. A loss doesn't cancel the task, so call `held.check()`."""
        return self._acquire(running_task(), blocking, blocking_timeout)

    @_as_coroutine_function
    def release(self) -> Coroutine[Any, Any, None]:
        """Works like `Lock.release`."""
        return self._release(running_task())

    @property
    def held(self) -> V:
        """What `acquire` has got, with its token."""
        return self._value_of(self._acquired.held(running_task()))

    async def _acquire(self, caller: object, blocking: bool, blocking_timeout: Seconds | None) -> bool:
        owner = _current_task()
        acquisition = self._prepare_acquire(owner, caller or owner, blocking, blocking_timeout)
        try:
            block = await self._wait(owner, acquisition, None)
            block.caller = caller or owner
            self._acquired.add(block)
        except BaseException as error:
            await self._withdraw(acquisition, error)
            if isinstance(error, LockTimeout):
                return False
            raise
        return True

    async def _release(self, caller: object) -> None:
        blocks: list[Block] = []
        try:
            self._acquired.take(_current_task(), caller or _current_task(), blocks)
        except BaseException:
            self._acquired.abort(running_task(), blocks)
            raise
        finally:
            own = _end(blocks)
        if loss := await _released(own):
            raise loss

    async def _enter(self, frame: FrameType, guard: Guard) -> Block:
        owner = _current_task()
        acquisition = self._prepare(owner, self._timeout)
        try:
            block = await self._wait(owner, acquisition, guard)
            block.scope = scope_of(frame)
            self._entered.add(block)
        except BaseException as error:
            await self._withdraw(acquisition, error)
            raise
        return block

    async def _wait(self, owner: asyncio.Task[Any], acquisition: Acquisition, guard: Guard) -> Block:
        anchor = acquisition.watch(guard)
        acquisition.loop = owner.get_loop()
        acquisition.start()
        await acquisition.granted.wait_async(acquisition.deadline)
        if not guard:
            # Another event loop can release this lock.
            acquisition.loop = None
        return self._begin(owner, acquisition, anchor)

    async def _withdraw(self, acquisition: Acquisition, error: BaseException) -> None:
        acquisition.end()
        # A coroutine that is being closed can't wait.
        if not isinstance(error, GeneratorExit):
            await acquisition.ended.wait_async(_cleanup_deadline(acquisition))
            prepare_for_fork()

    def _cancel_on_loss(self, block: Block) -> None:
        task, reference, state = _current_task(), weakref.ref(block), block.held._state
        block.earlier_cancellations = task.cancelling()

        def cancel() -> None:
            if (running := reference()) and running.scope is not None and not running.acquisition.has_ended:
                running.is_canceled_by_loss = task.cancel()

        def notify() -> None:
            delay = ROLLBACK_SECONDS if state.loss and state.loss.name == "STALE" else 0
            # The loop may be closed.
            with contextlib.suppress(RuntimeError):
                task.get_loop().call_soon_threadsafe(task.get_loop().call_later, delay, cancel)

        block.held._when_lost(notify)

    async def _exit(self, blocks: list[Block], kind: type[BaseException] | None, frame: FrameType) -> LockLost | None:
        """Releases the locks, and returns the loss that the statement must raise."""
        own = _end(blocks)
        task = running_task()
        # A coroutine that is being closed can't wait, but an asynchronous generator can.
        if not task or (kind is GeneratorExit and not frame.f_code.co_flags & inspect.CO_ASYNC_GENERATOR):
            return None
        # Turn the `CancelledError` into `LockLost` only if nobody else has canceled the task as well.
        is_only_loss = any([task.uncancel() <= block.earlier_cancellations for block in own if block.is_canceled_by_loss])
        loss = await _released(own)
        return loss if kind is None or (kind is asyncio.CancelledError and is_only_loss) else None

    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Runs each call of `function` under the lock."""

        @functools.wraps(function)
        async def locked(*arguments: P.args, **named: P.kwargs) -> T:
            async with self:
                return await function(*arguments, **named)

        return locked


class AsyncLock(AsyncLocking[Held]):
    """Like `Lock`, for asyncio. If the lock is lost, the block is canceled, and the statement raises `LockLost`."""

    def _value_of(self, held: Held) -> Held:
        return held


def _end(blocks: list[Block]) -> list[Block]:
    """Starts the release of these blocks, and returns those that belong to this process."""
    for block in blocks:
        block.scope = None
    own = [block for block in blocks if not block.acquisition.engine.is_inherited]
    for block in own:
        block.held._release()
        block.acquisition.end()
    return own


async def _released(blocks: list[Block]) -> LockLost | None:
    deadline = monotonic() + CALLER_SECONDS
    for block in blocks:
        if block.acquisition.awaits_release:
            await block.acquisition.ended.wait_async(deadline)
    prepare_for_fork()
    return _first_loss(blocks)


def _first_loss(blocks: list[Block]) -> LockLost | None:
    for block in blocks:
        ended = block.acquisition.ended
        if loss := block.held._loss or (ended.get() if ended.is_done else None):
            return loss
    return None


def _cleanup_deadline(acquisition: Acquisition) -> float:
    return min(acquisition.deadline, monotonic() + CLEANUP_SECONDS)


def _checked_timeout(timeout: Seconds) -> float:
    if not seconds(timeout) >= 0:
        raise ValueError(f"the timeout must be at least 0 s, or None to wait forever, but is {timeout}")
    return seconds(timeout)


def running_task() -> asyncio.Task[Any] | None:
    loop = asyncio._get_running_loop()
    return asyncio.current_task(loop) if loop else None


def _current_task() -> asyncio.Task[Any]:
    if task := asyncio.current_task():
        return task
    raise RuntimeError("`async with` needs a task of asyncio")
