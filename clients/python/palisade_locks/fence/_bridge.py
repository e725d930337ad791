"""Runs a plain function that has to wait for coroutines, so that async drivers can use the same `Gate` as the others.

The function gets a stack of its own: a greenlet if that package is installed, and otherwise a thread, which is slower. The stack
and the calling task take turns. Only the task awaits, so the event loop never waits for I/O, and a cancellation reaches the driver.
"""

import _thread
import asyncio
import contextvars
import importlib
from collections.abc import Awaitable, Callable
from queue import SimpleQueue
from typing import Any

try:
    greenlet: Any = importlib.import_module("greenlet")
except ImportError:
    greenlet = None

Wait = Callable[[Awaitable[Any]], Any]
# A value, or the exception to raise in its place.
Result = tuple[Any, BaseException | None]


class _Greenlet:
    def __init__(self, work: Callable[[], Result]) -> None:
        own = greenlet.greenlet(lambda _: work())
        own.gr_context = contextvars.copy_context()
        self.resume = own.switch
        self.pause = own.parent.switch


class _Thread:
    def __init__(self, work: Callable[[], Result]) -> None:
        self._to_thread: SimpleQueue[Any] = SimpleQueue()
        self._to_task: SimpleQueue[Any] = SimpleQueue()
        _thread.start_new_thread(contextvars.copy_context().run, (self._run, work, asyncio.get_running_loop()))

    def _run(self, work: Callable[[], Result], loop: asyncio.AbstractEventLoop) -> None:
        # The report of a rejection looks for a running loop to decide whether it may wait.
        asyncio._set_running_loop(loop)
        self._to_thread.get()
        self._to_task.put(work())

    def resume(self, message: object) -> Any:
        self._to_thread.put(message)
        return self._to_task.get()

    def pause(self, message: object) -> Any:
        self._to_task.put(message)
        return self._to_thread.get()


async def run_plain(work: Callable[[Wait], Any]) -> Any:
    """Returns the result of `work`, which gets a function that awaits."""

    def attempt() -> Result:
        try:
            return work(lambda awaitable: _unwrap(stack.pause(awaitable))), None
        except BaseException as error:
            return None, error

    stack = _Greenlet(attempt) if greenlet else _Thread(attempt)
    message = stack.resume(None)
    while not isinstance(message, tuple):
        try:
            result: Result = (await message, None)
        except BaseException as error:
            result = (None, error)
        message = stack.resume(result)
    return _unwrap(message)


def _unwrap(result: Result) -> Any:
    value, error = result
    if error is not None:
        raise error
    return value
