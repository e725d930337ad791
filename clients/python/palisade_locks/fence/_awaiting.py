"""Lets a worker thread enter a block for the task that awaits it.

FastAPI runs a `def` dependency up to its `yield` in a thread of AnyIO, with a copy of the request's context. The route gets another
copy. So AnyIO's `run_sync` gets a wrapper, which repeats in the task what the thread has changed in its copy.
"""

import asyncio
import functools
import importlib
import sys
import threading
import traceback
from collections.abc import Callable
from contextvars import Context, ContextVar
from types import FrameType
from typing import Any

from . import _patches
from ._errors import refused

EXECUTOR = "concurrent.futures.thread"
# The threads of these packages run each call in a new context.
COPYING = ("anyio.", "trio.")
# These packages put functions of their own between a worker thread and its work.
WRAPPING = ("sentry_sdk.", "opentelemetry.", "ddtrace.", "newrelic.", "elasticapm.", "wrapt.", f"{__package__}._context")
ENTERING = ("__enter__", "enter_context")

# For each block that the thread has only entered or only left, the change that the awaiting task repeats.
_changes: ContextVar[dict[object, Callable[[], None]] | None] = ContextVar("palisade_changes", default=None)
_call: ContextVar[object] = ContextVar("palisade_call", default=None)


def follow_anyio() -> None:
    """The wrapper must exist before the call in which the first block begins."""
    try:
        to_thread: Any = importlib.import_module("anyio.to_thread")
    except ImportError:
        return
    original = to_thread.run_sync

    @functools.wraps(original)
    async def run_sync(*arguments: Any, **named: Any) -> Any:
        outer = _changes.get()
        changes: dict[object, Callable[[], None]] = {}
        _changes.set(changes)
        _call.set(object())
        try:
            return await original(*arguments, **named)
        finally:
            _changes.set(outer)
            for change in list(changes.values()):
                change()

    _patches.ANYIO.install(to_thread, "run_sync", run_sync)


def enter_for_task(block: object, change: Callable[[], None]) -> None:
    """Fails if the block would stay open in a context that ends at once, and no task can take it over."""
    if (changes := _own_changes()) is not None:
        changes[block] = change
    elif _is_entered_in_copy():
        what = "the statements in this fenced scope, because a worker thread enters it in a context that ends immediately"
        raise refused(what, "Call `attach` in an `async def`, or attach a session or a connection.")


def leave_for_task(block: object, change: Callable[[], None]) -> None:
    changes = _own_changes()
    if changes is not None and not changes.pop(block, None):
        changes[block] = change


def awaited_call() -> object:
    """Identifies the call that a thread of AnyIO is running, if any. Its next call may belong to another request."""
    return _call.get()


def _own_changes() -> dict[object, Callable[[], None]] | None:
    # A task that the thread has started inherits the variable, but nobody awaits it.
    return None if asyncio._get_running_loop() else _changes.get()


def _is_entered_in_copy() -> bool:
    if threading.current_thread() is threading.main_thread():
        return False
    work = sys._getframe(1)
    wrappers: list[FrameType] = []
    for frame, _ in traceback.walk_stack(work):
        module = str(frame.f_globals.get("__name__"))
        if module == EXECUTOR or module.startswith(COPYING):
            return work.f_code.co_name in ENTERING and (module != EXECUTOR or any(map(_is_to_thread, [frame, *wrappers])))
        if module.startswith(WRAPPING):
            wrappers.append(frame)
        else:
            work, wrappers = frame, []
    return False


def _is_to_thread(frame: FrameType) -> bool:
    """Recognizes the work of `asyncio.to_thread` in the frame of the executor's work item, or of a wrapper around the work."""
    values = [getattr(frame.f_locals.get("self"), "fn", None), *frame.f_locals.values()]
    return any(type(each) is functools.partial and isinstance(getattr(each.func, "__self__", None), Context) for each in values)
