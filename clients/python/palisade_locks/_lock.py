"""Defines `Lock` and `AsyncLock`, the context managers that `client.lock` returns.

Entering a block starts an `Acquisition` and waits for its grant, and leaving the block ends it. Several threads or tasks can use
one lock object at once, for example as a decorator. So the object keeps a `Block` for each use, and `_leave` finds the right one.
"""

import asyncio
import contextlib
import functools
import inspect
import os
import socket
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import ContextVar
from dataclasses import dataclass
from types import FrameType
from typing import Any, ParamSpec, TypeVar

from ._acquisition import Acquisition
from ._held import Held
from ._http import Document
from ._nodes import Nodes

P = ParamSpec("P")
T = TypeVar("T")

# If acquiring fails or is interrupted, the caller waits this long for the `unlock` that takes it out of the queue. It can't leave
# that to the `atexit` handler, because the workers of a process pool don't run such handlers.
CLEANUP_SECONDS = 0.5
# If a fence rejects a write, the async block gets `StaleToken` and the lock is lost. The block is canceled only after this time,
# because an immediate cancellation would interrupt its rollback.
ROLLBACK_SECONDS = 1
CLIENT_NAME_BYTES_MAX = 128


@dataclass(eq=False)
class Block:
    """One run of a `with` block. Its owner is a thread or a task."""

    owner: object
    nodes: Nodes
    acquisition: Acquisition
    held: Held
    # The frame with the `with` statement. It is `None` after the block, so that its variables are freed.
    frame: FrameType | None
    is_running: bool = True
    is_canceled_by_loss: bool = False
    # `task.cancelling()` when the block began. It is above 0 if a canceled task acquires the lock while it cleans up.
    earlier_cancellations: int = 0


# The blocks that the current thread or task has entered. `_prepare` uses them to detect a caller that would wait for itself.
_enclosing: ContextVar[tuple[Block, ...]] = ContextVar("palisade_locks.enclosing", default=())


class BaseLock:
    def __init__(self, nodes: Nodes, request: Document, timeout: float | None) -> None:
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"the timeout must be at least 0 s, or None to wait forever, but is {timeout}")
        self._nodes, self._request, self._timeout = nodes, request, timeout
        self._blocks: list[Block] = []

    def _prepare(self, owner: object) -> Acquisition:
        name = self._request["lock"]
        if self._timeout is None and self._request["capacity"] == 1:
            for block in _enclosing.get():
                is_mine = block.owner is owner and block.nodes is self._nodes and block.held.name == name
                if is_mine and block.held.remaining and not (block.held.shared and self._request["mode"] == "shared"):
                    raise RuntimeError(f"this thread or task already holds {name}, so it would wait for itself forever")
        return Acquisition(self._nodes, self._request | {"client": self._request["client"] or _process_name()}, self._timeout)

    def _begin(self, owner: object, acquisition: Acquisition, held: Held, frame: FrameType) -> Block:
        block = Block(owner, self._nodes, acquisition, held, frame)
        _enclosing.set((*(other for other in _enclosing.get() if other.is_running), block))
        self._blocks.append(block)
        return block

    def _leave(self, owner: object, frame: FrameType) -> Block:
        """Finds and removes the block that is ending. Python doesn't tell `__exit__` to which `__enter__` it belongs."""
        blocks = self._blocks.copy()
        # Match by frame first. Blocks in generators, such as dependencies of FastAPI, can end in any order and in any thread.
        same_frame = [block for block in blocks if block.frame is frame]
        # With an `ExitStack`, a block begins and ends in different frames. Then take the owner's newest block, or the only block.
        candidates = same_frame[-1:] or [block for block in blocks if block.owner is owner][-1:] or blocks
        if len(candidates) != 1:
            raise RuntimeError("cannot tell which block has ended; call `client.lock` for each `with` statement")
        block = candidates[0]
        self._blocks.remove(block)
        block.is_running, block.frame = False, None
        return block


class Lock(BaseLock):
    """A context manager and decorator. Each use acquires the lock again, with a new token."""

    def __enter__(self) -> Held:
        acquisition = self._prepare(threading.current_thread())
        try:
            acquisition.start()
            held = acquisition.granted.result()
            held.check()
            return self._begin(threading.current_thread(), acquisition, held, sys._getframe(1)).held
        except BaseException:
            acquisition.end()
            with contextlib.suppress(TimeoutError):
                acquisition.ended.result(CLEANUP_SECONDS)
            raise

    def __exit__(self, kind: type[BaseException] | None, error: object, trace: object) -> None:
        """Releases the lock. Raises `LockLost` if it was lost, unless the block has raised an error of its own."""
        block = self._leave(threading.current_thread(), sys._getframe(1))
        # A child process that was forked inside the block must not release the lock of its parent.
        if block.acquisition.engine.is_inherited:
            return
        block.held._release()
        block.acquisition.end()
        loss = block.held._loss or block.acquisition.ended.result()
        if loss and kind is None:
            raise loss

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
        acquisition = self._prepare(task)
        try:
            acquisition.start()
            held = await asyncio.wrap_future(acquisition.granted)
            held.check()
        except BaseException:
            acquisition.end()
            await asyncio.wait([asyncio.wrap_future(acquisition.ended)], timeout=CLEANUP_SECONDS)
            raise
        block = self._begin(task, acquisition, held, sys._getframe(1))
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
        block = self._leave(task, sys._getframe(1))
        # A child process that was forked inside the block must not release the lock of its parent.
        if block.acquisition.engine.is_inherited:
            return
        block.held._release()
        block.acquisition.end()
        # Turn the `CancelledError` into `LockLost` only if nobody else has canceled the task as well.
        is_only_loss = block.is_canceled_by_loss and task.uncancel() <= block.earlier_cancellations
        loss = block.held._loss or await asyncio.wrap_future(block.acquisition.ended)
        if loss and (kind is None or (kind is asyncio.CancelledError and is_only_loss)):
            raise loss from None

    def __call__(self, function: Callable[P, Awaitable[T]]) -> Callable[P, Coroutine[Any, Any, T]]:
        """Runs each call of `function` under the lock."""

        @functools.wraps(function)
        async def locked(*arguments: P.args, **named: P.kwargs) -> T:
            async with self:
                return await function(*arguments, **named)

        return locked


def _current_task() -> asyncio.Task[Any]:
    if task := asyncio.current_task():
        return task
    raise RuntimeError("`async with` needs a task of asyncio")


def _process_name() -> str:
    program = os.path.basename(sys.argv[0]) if sys.argv else ""
    name = f"{socket.gethostname()}/{program or 'python'}/{os.getpid()}"
    return name.encode(errors="replace")[-CLIENT_NAME_BYTES_MAX:].decode(errors="ignore")
