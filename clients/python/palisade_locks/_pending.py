"""Keeps the lock of a `once` block whose work isn't committed yet, and records the run at the commit."""

import weakref

from . import _record
from ._acquisition import Acquisition, Sessions
from ._blocks import Block
from ._clock import monotonic
from ._errors import PalisadeError
from ._held import Held, Status
from ._log import log
from ._nodes import CALLER_SECONDS
from ._outcome import Outcome
from ._threads import new_mutex
from ._uncommitted import Uncommitted

# The revisions of one hold. With them, a delayed copy of the first request can't overwrite the record.
RESERVING_REVISION = 1
RECORDING_REVISION = 2
# The time for which a finished job tries to save its record. It is the same in all clients.
RECORDING_SECONDS = 300

# Only their transactions keep these alive. So the lock is released if a connection becomes garbage.
_pending: "weakref.WeakValueDictionary[tuple[object, ...], PendingRuns]" = weakref.WeakValueDictionary()


def recording_deadline() -> float:
    return monotonic() + RECORDING_SECONDS + CALLER_SECONDS


def pending_of(owner: object, sessions: Sessions, name: str) -> "PendingRuns | None":
    pending = _pending.get(_place(owner, sessions, name)) if _pending else None
    return pending if pending and not pending.is_finished and pending.held.remaining else None


def _place(owner: object, sessions: Sessions, name: str) -> tuple[object, ...]:
    # A job may create a client for each call.
    return (owner, name, *sorted(sessions.link.nodes.context.endpoints))


class PendingRuns:
    """The runs of one hold. Further `once` blocks of the same thread or task use this hold, because they can't wait for it."""

    def __init__(self, block: Block) -> None:
        self.held: Held = block.held
        self.is_finished = False
        self._is_in_block = True
        self._acquisition: Acquisition = block.acquisition
        self._done_keys = block.done_keys or []
        self._runs: dict[str, list[Uncommitted]] = {}
        self._mutex = new_mutex()
        block.scope = None
        self._acquisition.watch(weakref.ref(self))
        _pending[_place(block.owner, self._acquisition.sessions, self.held.name)] = self

    def has_run(self, key: str) -> bool:
        with self._mutex:
            return key in self._done_keys or key in self._runs

    def enter(self) -> bool:
        """Begins a further block. Returns whether the hold is free for it."""
        with self._mutex:
            if self.is_finished or self._is_in_block:
                return False
            self._is_in_block = True
            self.held._move(Status.COMMITTING, Status.HELD)
            return True

    def add(self, key: str, awaited: list[Uncommitted]) -> None:
        with self._mutex:
            self._runs[key] = awaited
            for work in awaited:
                work.on_end = self._advance

    def leave(self) -> Outcome[None] | None:
        self.held._move(Status.HELD, Status.COMMITTING)
        self._is_in_block = False
        return self._advance()

    def _advance(self) -> Outcome[None] | None:
        """Starts the record and the release, unless a block or a transaction is still open."""
        with self._mutex:
            self._runs = {key: run for key, run in self._runs.items() if all(work.is_committed is not False for work in run)}
            is_waiting = any(work.is_committed is None for run in self._runs.values() for work in run)
            if is_waiting or self.is_finished or self._is_in_block or self._acquisition.engine.is_inherited:
                return None
            self.is_finished = True
        return self._acquisition.engine.submit(self._finish(list(self._runs)))

    async def _finish(self, keys: list[str]) -> None:
        try:
            if keys:
                checkpoint = _record.with_key(self._done_keys + keys[:-1], keys[-1])
                await self._acquisition.save_checkpoint(checkpoint, RECORDING_REVISION, RECORDING_SECONDS)
        except PalisadeError as error:
            # An exception would tell the caller that its commit has failed.
            log.error("could not record that %s has run for %r, so it may run again: %s", self.held.name, keys[-1], error.detail)
        finally:
            self._acquisition.end()
        await self._acquisition.ended.wait_async(monotonic() + CALLER_SECONDS)
