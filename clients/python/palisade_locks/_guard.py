"""Notices the end of a `with` statement even if `__exit__` doesn't run.

A signal handler can raise before the first line of `__exit__`, or right after `__enter__`. But Python looks `__exit__` up before
it calls `__enter__`, and drops the result when the statement ends in any way. That result is the *guard*, which the engine watches.
"""

import functools
import sys
import threading
import weakref
from collections.abc import Callable
from types import FrameType
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])

# Has the guard that this thread has created last, with the IDs of its context manager and frame.
_latest = threading.local()


class GuardedExit:
    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function

    def __get__(self, manager: object, kind: object = None) -> Callable[..., Any]:
        if manager is None:
            return self._function
        # Unlike a bound method, this object exists until its call returns, and no traceback refers to it.
        guard = functools.partial(self._function, manager)
        _latest.entry = (id(manager), id(sys._getframe(1)), weakref.ref(guard))
        return guard


def guarded(function: F) -> F:
    """Decorates `__exit__` or `__aexit__`."""
    return cast(F, GuardedExit(function))


def take_guard(manager: object, frame: FrameType) -> weakref.ref[object] | None:
    """Returns the guard of the `with` statement in `frame`, or `None` if other code enters, such as an `ExitStack`."""
    entry = vars(_latest).pop("entry", None)
    if entry and entry[0] == id(manager) and entry[1] == id(frame) and entry[2]() is not None:
        return cast(weakref.ref[object], entry[2])
    return None
