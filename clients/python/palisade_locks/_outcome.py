"""Defines `Outcome`, with which the engine passes a result to a waiting thread, greenlet or task.

`concurrent.futures.Future` shares a mutex between both sides. If a signal handler raises at the wrong moment, the waiter keeps that
mutex, and the engine then blocks forever. An `Outcome` has no mutex.
"""

import asyncio
import contextlib
import math
import sys
from typing import Generic, TypeVar, cast

from ._clock import monotonic
from ._errors import PalisadeError
from ._threads import Work, new_gate

T = TypeVar("T")

# The system limits the length of one wait.
SLICE_SECONDS = 3600


class Outcome(Generic[T]):
    """One thread sets the result, and the first result counts. A `deadline` is a time of `_clock.monotonic`."""

    __slots__ = ("is_done", "error", "_value", "_listeners")

    def __init__(self) -> None:
        self.is_done = False
        self.error: BaseException | None = None
        self._value: T | None = None
        self._listeners: list[Work] = []

    def succeed(self, value: T) -> None:
        if not self.is_done:
            self._value = value
            self._finish()

    def fail(self, error: BaseException) -> None:
        if not self.is_done:
            self.error = error
            self._finish()

    def when_done(self, listener: Work) -> None:
        """Calls `listener` with the result, or at once. Only the thread that sets the result may call this."""
        if self.is_done:
            listener()
        else:
            self._listeners.append(listener)

    def get(self) -> T:
        """Returns the result or raises its error. It doesn't wait."""
        if not self.is_done:
            advice = "Check that the process isn't overloaded, and that its host lets threads run."
            raise PalisadeError("UNAVAILABLE", "the client's background thread had no result in time", advice)
        if self.error:
            raise self.error
        return cast(T, self._value)

    def wait(self, deadline: float = math.inf) -> bool:
        """Returns whether there is a result by the deadline."""
        # At the end of the interpreter's shutdown, only the main thread runs.
        if self.is_done or sys.is_finalizing():
            return self.is_done
        open_gate, wait_at_gate = new_gate()
        self._listeners.append(open_gate)
        while not self.is_done and (left := deadline - monotonic()) > 0:
            wait_at_gate(min(left, SLICE_SECONDS))
        return self.is_done

    async def wait_async(self, deadline: float = math.inf) -> bool:
        """Works like `wait`. Canceling the caller doesn't affect the result."""
        loop = asyncio.get_running_loop()
        woken = asyncio.Event()
        self._listeners.append(lambda: loop.call_soon_threadsafe(woken.set))
        # If a test moves the clock of this loop, the timer comes early.
        while not (self.is_done or sys.is_finalizing()) and (left := deadline - monotonic()) > 0:
            timer = loop.call_later(left, woken.set) if deadline < math.inf else None
            try:
                await woken.wait()
            finally:
                if timer:
                    timer.cancel()
            woken.clear()
        return self.is_done

    def _finish(self) -> None:
        self.is_done = True
        while self._listeners:
            # The waiter's event loop may be closed.
            with contextlib.suppress(RuntimeError):
                self._listeners.pop(0)()
