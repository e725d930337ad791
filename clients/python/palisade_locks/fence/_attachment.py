"""Defines `Attachment`, which is the hold of one `attach`, and makes its claim.

The hooks and the gate use a fence only through this class.
"""

import asyncio
import contextlib
import copy
import dataclasses
import enum
import functools
import threading
from collections.abc import Callable
from typing import Any

from .._engine import engine
from .._held import Held, Status
from .._uncommitted import Job
from ._errors import FenceError, StaleToken
from ._fence import Fence
from ._holds import is_inherited, job_of, notes_of, status_of
from ._link import Link
from ._own_transactions import ending_own_transactions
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


class Worker(enum.Enum):
    """The kinds of workers that drop their hold after a clean release."""

    # A task of a pool, a callback of a future, or another process.
    DISPATCHED = enum.auto()
    # A daemon thread may be the worker of a pool, which later serves other callers.
    DAEMON = enum.auto()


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
    # This is set for the copy that a worker gets.
    worker: Worker | None = None
    # For such a copy: the attachment of the block, unless that is in another process.
    origin: "Attachment | None" = None

    @functools.cached_property
    def key(self) -> object:
        """Returns a value that is equal for all attachments of one fence and hold."""
        return (self.fence, id(notes_of(self.held)))

    @functools.cached_property
    def mark(self) -> object:
        return (self.held.name, self.held.slot)

    @functools.cached_property
    def leftover(self) -> "Attachment":
        return dataclasses.replace(self, is_over=True, is_leftover=True, error=None)

    @functools.cached_property
    def _claim(self) -> Claim:
        claim: Claim = notes_of(self.held).setdefault((self.database, self.fence._cluster), Claim())
        return claim

    @property
    def has_claimed(self) -> bool:
        return self._claim.is_done

    @property
    def job(self) -> Job | None:
        return job_of(self.held)

    @property
    def store(self) -> str:
        return self.fence._KIND

    def require_store(self, store: str | None, target: str) -> None:
        if store != self.store:
            raise TypeError(f"a {type(self.fence).__name__} cannot check {target}")

    def cluster(self) -> str:
        return self.fence._cluster_of(self.held)

    def check_scope(self) -> None:
        self.fence._check_scope(self.held)

    def step(self, *, writes: bool) -> contextlib.AbstractContextManager[None]:
        """Wraps a claim or a check, so that its rejection is reported and the hold counts as lost."""
        return self.fence._store_step(self.held, writes=writes)

    def is_rival_of(self, other: "Attachment") -> bool:
        """Returns whether `other` is a different hold that this fence covers, and is still in use."""
        is_different = notes_of(other.held) is not notes_of(self.held)
        return is_different and self.fence._accepts_lock(other.held) and not other.is_released()

    def is_held(self) -> bool:
        """Returns whether the program is in the block of a `Held` that isn't known to be lost. This doesn't read the clock."""
        return isinstance(self.held, Held) and status_of(self.held) is Status.HELD

    def is_released(self) -> bool:
        """Returns whether the hold has ended in good order. That includes a run whose record waits for a commit."""
        status = status_of(self.held)
        if isinstance(self.held, Held):
            return status is Status.COMMITTING or status.is_released
        # A `Sequencer` has only the block of `attach`.
        return (self.is_over or (self.origin or self).is_over) and status is Status.HELD

    def for_worker(self, worker: Worker) -> "Attachment":
        if self.worker in (worker, Worker.DAEMON):
            return self
        return dataclasses.replace(self, worker=worker, origin=self.origin if self.worker else self)

    def _has_outlived_scope(self) -> bool:
        return self.worker is not None and (self.origin is None or self.origin.is_over)

    def has_expired(self) -> bool:
        """Returns whether a worker has dropped this hold. After a loss it must not, because it does a stale holder's work."""
        if not self._has_outlived_scope():
            return False
        # Nobody can confirm a failed release, or that of a `Sequencer`, but a daemon thread would otherwise keep its token forever.
        if isinstance(self.held, Held):
            status = status_of(self.held)
            return status is Status.RELEASED or (status is Status.UNCONFIRMED and self.worker is Worker.DAEMON)
        return self.worker is Worker.DAEMON and self.is_released()

    def yields_to_new_scope(self) -> bool:
        """Returns whether a task or worker that has outlived this scope drops the hold when it attaches another one."""
        if self.worker is Worker.DISPATCHED and isinstance(self.held, Held):
            # The hold can still be lost, so only `has_expired` ends it.
            return False
        # A daemon thread may be serving another caller by now. Any other code is still doing the work of a lost hold.
        return (self.origin or self).is_over and (self.worker is Worker.DAEMON or status_of(self.held) is not Status.LOST)

    def note_error(self, error: BaseException) -> None:
        # The error of a worker can reach the end of the scope through a future.
        self.error = (self.origin or self).error = error

    def check_hold(self) -> None:
        """Fails if the hold is known to have ended. For what a released hold has left behind, only the database decides."""
        if rejection := self._claim.rejection:
            self._claim.rejection = None
            raise rejection
        if is_inherited(self.held) and status_of(self.held) is not Status.LOST:
            # Only the parent process knows its lease, so the database decides.
            return
        if not ((self.is_leftover or self._has_outlived_scope()) and self.is_released()):
            self.fence._check_hold(self.held)

    def explain(self, error: Exception, connect: Connect) -> None:
        """Raises `StaleToken` if a newer holder has claimed. Its claim ends the sessions of earlier holders."""
        if self.error is None or error.__cause__ is not self.error:
            return
        try:
            with connect() as raw:
                self._probe(self.new_link(raw))
        except StaleToken as stale:
            self.fence._reject(self.held, stale)
            raise stale from error
        except Exception:
            # The database may be down, which the first error says better.
            return

    def new_link(self, raw: Any) -> Link:
        fence: Any = self.fence
        link: Link = fence._link(raw)
        return link

    def _probe(self, link: Link) -> None:
        try:
            link.begin()
            link.check(self.cluster(), self.held)
        finally:
            link.abandon()

    def claim(self, link: Link) -> None:
        """Claims and commits, unless the link has an open transaction or leads to a standby. The claim then stays due."""
        claim = self._claim
        if claim.is_done or link.in_transaction() or link.postpones_claim() or not link.is_free():
            return
        while not claim.mutex.acquire(blocking=link.driver is link.raw):
            link.raw.run_async(lambda _: engine().submit(asyncio.sleep(CLAIM_WAIT_SECONDS)).wait_async())
        try:
            self.check_hold()
            if not claim.is_done:
                with self.step(writes=False), ending_own_transactions(self.held, link.server()):
                    link.claim(self.cluster(), self.held)
                claim.is_done = not link.was_standby
        finally:
            claim.mutex.release()

    def keep_rejection(self, stale: StaleToken) -> None:
        self._claim.rejection = copy.copy(stale)

    def claim_beside(self, link: Link) -> None:
        """Claims for the open transaction of the link, if possible on another connection.

        On a standby, the claim stays due. That is safe because the check rejects an unclaimed hold in a transaction that can write.
        """
        if link.postpones_claim():
            return
        if not link.blocks_claim(self.held):
            try:
                with (self.connect or link.connect)() as raw:
                    spare = self.new_link(raw)
                    spare.is_spare = True
                    self.claim(spare)
            except Exception as error:
                # The server may be full, or only this transaction may have the role or the functions for a claim.
                if isinstance(error, FenceError) and error.name != "CANNOT_DECIDE":
                    raise
                self.check_hold()
        if not self.has_claimed and not link.is_standby():
            link.require_fresh_reads()
            self.claim_inside(link)

    def claim_inside(self, link: Link) -> None:
        """Claims in the open transaction. A rollback undoes that, so it counts only until the next check."""
        with self.step(writes=False), ending_own_transactions(self.held, link.server()):
            link.claim_inside(self.cluster(), self.held)
