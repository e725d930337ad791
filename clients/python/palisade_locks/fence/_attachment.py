"""Defines `Attachment`, which is the hold of one `attach`, and makes its claim."""

import asyncio
import contextlib
import copy
import dataclasses
import functools
import threading
from collections.abc import Callable
from typing import Any

from .._engine import engine
from .._held import Held
from .._uncommitted import Job
from ._errors import FenceError, StaleToken
from ._fence import Fence
from ._link import Link
from ._sequencer import Sequencer

# How often a task looks whether another one has finished the claim. The engine times this, because tests freeze clocks.
CLAIM_WAIT_SECONDS = 0.01

Connect = Callable[[], contextlib.AbstractContextManager[Any]]


class Claim:
    """The claim of one hold in one database. A second one would wait for the holder's open transactions."""

    def __init__(self) -> None:
        self.mutex = threading.Lock()
        self.is_done = False
        # A rejection that the program hasn't seen yet.
        self.rejection: StaleToken | None = None


@dataclasses.dataclass(eq=False)
class Attachment:
    fence: Fence
    held: Held | Sequencer
    # This identifies the database, for example by its engine.
    database: object
    is_over: bool = False
    # The last error of a statement that can't have been committed.
    error: BaseException | None = None
    # This opens another connection to the database, without waiting for a pool.
    connect: Connect | None = None
    # In a worker process, this finds the same database for a copy of the attachment. It must be picklable.
    adopt: "Callable[[Attachment], None] | None" = None
    # Whether a transaction or session has kept this attachment outside its block.
    is_leftover: bool = False
    # For the copy that a new thread gets: the attachment of the block.
    origin: "Attachment | None" = None

    @functools.cached_property
    def key(self) -> object:
        """Returns a value that is equal for all attachments of one fence and hold."""
        return (self.fence, id(self.held._claims))

    @functools.cached_property
    def mark(self) -> object:
        return (self.held.name, self.held.slot)

    @functools.cached_property
    def leftover(self) -> "Attachment":
        return dataclasses.replace(self, is_over=True, is_leftover=True, error=None)

    @functools.cached_property
    def _claim(self) -> Claim:
        claim: Claim = self.held._claims.setdefault((self.database, self.fence._cluster), Claim())
        return claim

    @property
    def has_claimed(self) -> bool:
        return self._claim.is_done

    @property
    def job(self) -> Job | None:
        return self.held._state.job if isinstance(self.held, Held) else None

    def has_ended(self) -> bool:
        """Returns whether the program has left the block of the lock. A `Sequencer` has only the block of `attach`."""
        return self.held._state.has_ended if isinstance(self.held, Held) else self.is_over

    def is_released(self) -> bool:
        """Returns whether the hold has ended in good order. That includes a run whose record waits for a commit."""
        if isinstance(self.held, Held):
            return self.has_ended() and (self.held._state.is_released or self.held.remaining > 0)
        return self.is_over and not self.held._is_rejected

    def check_hold(self) -> None:
        """Fails if the hold is known to have ended. For what a released hold has left behind, only the database decides."""
        if rejection := self._claim.rejection:
            self._claim.rejection = None
            raise rejection
        if self.held._is_inherited and isinstance(self.held, Held) and not self.held._loss:
            # Only the parent process knows its lease, so the database decides.
            return
        if not (self.is_leftover and self.is_released()):
            self.fence._check_hold(self.held)

    def explain(self, error: Exception, connect: Connect) -> None:
        """Raises `StaleToken` if a newer holder has claimed. Its claim ends the sessions of earlier holders."""
        if self.error is None or error.__cause__ is not self.error:
            return
        try:
            with connect() as raw:
                self._probe(self._link(raw))
        except StaleToken as stale:
            self.fence._reject(self.held, stale)
            raise stale from error
        except Exception:
            # The database may be down, which the first error says better.
            return

    def _link(self, raw: Any) -> Link:
        fence: Any = self.fence
        link: Link = fence._link(raw)
        return link

    def _probe(self, link: Link) -> None:
        try:
            link.begin()
            link.check(self.fence, self.held)
        finally:
            link.abandon()

    def claim(self, link: Link) -> None:
        """Claims and commits, unless the link has an open transaction."""
        claim = self._claim
        if claim.is_done or not link.is_free():
            return
        while not claim.mutex.acquire(blocking=link.driver is link.raw):
            link.raw.run_async(lambda _: engine().submit(asyncio.sleep(CLAIM_WAIT_SECONDS)).wait_async())
        try:
            self.check_hold()
            if not claim.is_done:
                with self.fence._store_step(self.held, writes=False):
                    link.claim(self.fence, self.held)
                claim.is_done = True
        finally:
            claim.mutex.release()

    def keep_rejection(self, stale: StaleToken) -> None:
        self._claim.rejection = copy.copy(stale)

    def claim_beside(self, link: Link) -> None:
        """Claims for the open transaction of the link, if possible on another connection."""
        if not link.blocks_claim(self.held):
            try:
                with (self.connect or link.connect)() as raw:
                    spare = self._link(raw)
                    spare.is_spare = True
                    self.claim(spare)
            except Exception as error:
                # The server may be full, or only this transaction may have the role or the functions for a claim.
                if isinstance(error, FenceError) and error.name != "CANNOT_DECIDE":
                    raise
                self.check_hold()
        if not self.has_claimed:
            link.require_fresh_reads()
            self.claim_inside(link)

    def claim_inside(self, link: Link) -> None:
        """Claims in the open transaction. A rollback undoes that, so it counts only until the next check."""
        with self.fence._store_step(self.held, writes=False):
            link.claim_inside(self.fence, self.held)
