"""Defines `Uncommitted`, through which a fence tells `once` about the open transactions of a job."""

import weakref
from collections.abc import Callable

from ._outcome import Outcome
from ._threads import new_mutex


class Uncommitted:
    """The work of one run in one transaction. `ask` returns whether it has written, if its statements don't show that."""

    def __init__(self, ask: Callable[[], bool]) -> None:
        self.ask = ask
        self.has_written = False
        # This is `None` while the transaction is open.
        self.is_committed: bool | None = None
        # The savepoints to which a rollback keeps the work.
        self.savepoints: list[str] = []
        self.on_end: Callable[[], Outcome[None] | None] | None = None

    def end(self, *, is_committed: bool) -> Outcome[None] | None:
        """Returns the record and the release that this has started, for which the caller should wait."""
        if self.is_committed is not None:
            return None
        self.is_committed = is_committed
        on_end = self.on_end
        self.on_end = None
        return on_end() if on_end else None


class Job:
    """The transactions of one `once` block."""

    def __init__(self) -> None:
        self._mutex = new_mutex()
        self._work: weakref.WeakSet[Uncommitted] = weakref.WeakSet()
        # The work for which no transaction keeps a reference.
        self.kept: dict[int, Uncommitted] = {}

    def begin(self, ask: Callable[[], bool]) -> Uncommitted:
        work = Uncommitted(ask)
        with self._mutex:
            self._work.add(work)
        return work

    def end(self) -> list[Uncommitted]:
        """Returns the work whose commit the record must wait for."""
        with self._mutex:
            begun = list(self._work)
        for work in begun:
            work.savepoints.clear()
        return [work for work in begun if work.is_committed is None and (work.has_written or work.ask())]
