"""Runs a plain function that has to wait for coroutines, so that async drivers can use the same `Gate` as the others.

The function gets a stack of its own: a greenlet if that package is installed, and otherwise a thread, which is slower. The stack
and the calling task take turns. Only the task awaits, so the event loop never waits for I/O, and a cancellation reaches the driver.
"""

import _thread
import asyncio
import contextvars
import functools
import importlib
import os
import threading
import weakref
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
    def __init__(self) -> None:
        self._own = greenlet.greenlet(functools.partial(_serve, _Greenlet.pause))

    def resume(self, message: object) -> Any:
        self._own.parent = greenlet.getcurrent()
        return self._own.switch(message)

    @staticmethod
    def pause(message: object) -> Any:
        return greenlet.getcurrent().parent.switch(message)


class _Thread:
    def __init__(self) -> None:
        to_thread: SimpleQueue[Any] = SimpleQueue()
        to_task: SimpleQueue[Any] = SimpleQueue()
        self.resume = functools.partial(_exchange, to_thread, to_task)
        self.pause = pause = functools.partial(_exchange, to_task, to_thread)
        _thread.start_new_thread(lambda: _serve(pause, to_thread.get()), ())
        weakref.finalize(self, to_thread.put, None).atexit = False


def _exchange(outbox: SimpleQueue[Any], inbox: SimpleQueue[Any], message: object) -> Any:
    outbox.put(message)
    return inbox.get()


def _serve(pause: Callable[[None], Any], work: list[Callable[[], None]] | None) -> None:
    """The work comes in a list, so that an idle stack keeps no reference to it."""
    while work:
        work.pop()()
        work = pause(None)


class _Idle(threading.local):
    """A new stack for each call would cost as much as a query."""

    def __init__(self) -> None:
        self.stacks: list[_Greenlet | _Thread] = []
        self.process = os.getpid()

    def take(self) -> _Greenlet | _Thread:
        # Threads don't survive a fork.
        if self.process != os.getpid():
            self.process = os.getpid()
            self.stacks.clear()
        if self.stacks:
            return self.stacks.pop()
        return _Greenlet() if greenlet else _Thread()


_idle = _Idle()


async def run_plain(work: Callable[[Wait], Any]) -> Any:
    """Returns the result of `work`, which gets a function that awaits."""
    stack = _idle.take()
    loop = asyncio.get_running_loop()
    results: list[Result] = []

    def attempt() -> None:
        # The report of a rejection looks for a running loop to decide whether it may wait.
        asyncio._set_running_loop(loop)
        try:
            results.append((work(lambda awaitable: _unwrap(stack.pause(awaitable))), None))
        except BaseException as error:
            results.append((None, error))

    awaitable = stack.resume([functools.partial(contextvars.copy_context().run, attempt)])
    while awaitable is not None:
        try:
            result: Result = (await awaitable, None)
        except BaseException as error:
            result = (None, error)
        awaitable = stack.resume(result)
    _idle.stacks.append(stack)
    return _unwrap(results.pop())


def _unwrap(result: Result) -> Any:
    value, error = result
    if error is not None:
        raise error
    return value
