"""Decides before each statement of one connection whether to claim, to check, to begin a transaction, or to refuse.

`Gate` has the rules. A `Link` runs them in one kind of database, and an `Attachment` is the hold of one `attach`.
"""

import asyncio
import contextlib
import copy
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from .._errors import PalisadeError
from .._held import Held
from ._errors import FenceError, StaleToken, refused
from ._fence import Fence
from ._link import Link
from ._sequencer import Sequencer
from ._statements import Kind, classify, first_word

# How often a task looks whether another one has finished the claim.
CLAIM_WAIT_SECONDS = 0.01


class Claim:
    """The claim of one hold in one database. A second one would wait for the holder's open transactions."""

    def __init__(self) -> None:
        self.mutex = threading.Lock()
        self.is_done = False


@dataclass(eq=False)
class Attachment:
    fence: Fence
    held: Held | Sequencer
    # This identifies the database, for example by its engine.
    database: object
    is_over: bool = False
    # The last error of a statement that can't have been committed.
    error: BaseException | None = None

    def explain(self, error: Exception, connect: Callable[[], contextlib.AbstractContextManager[Any]]) -> None:
        """Raises `StaleToken` if a newer holder has claimed. Its claim ends the sessions of earlier holders."""
        if self.error is None or error.__cause__ is not self.error:
            return
        try:
            with connect() as raw:
                self._probe(raw)
        except StaleToken as stale:
            self.fence._reject(self.held, stale)
            raise stale from error
        except Exception:
            # The database may be down, which the first error says better.
            return

    def _probe(self, raw: Any) -> None:
        fence: Any = self.fence
        link = fence._link(raw)
        try:
            link.begin()
            link.check(fence, self.held)
        finally:
            link.abandon()

    def claim(self, link: Link) -> None:
        key = (self.database, self.fence._cluster)
        claim = self.held._claims.get(key) or self.held._claims.setdefault(key, Claim())
        if claim.is_done:
            return
        while not claim.mutex.acquire(blocking=link.driver is link.raw):
            link.raw.run_async(lambda _: asyncio.sleep(CLAIM_WAIT_SECONDS))
        try:
            with self.fence.step(self.held, writes=False):
                if not claim.is_done:
                    if not link.may_claim():
                        raise unclaimed()
                    link.claim(self.fence, self.held)
                    claim.is_done = True
        finally:
            claim.mutex.release()


def unclaimed() -> FenceError:
    return refused("a transaction that began before the hold's claim", "Commit or roll back before `attach`.")


class Gate:
    """`find` returns the attachments that apply at the moment. Without any, statements pass."""

    def __init__(self, link: Link, find: Callable[[], tuple[Attachment, ...]]) -> None:
        self.link = link
        self.find = find
        # This is set while the driver runs a statement, so that its calls of other hooked methods pass.
        self.is_busy = False
        # This runs once, after the current statement.
        self.after_statement: Callable[[], None] | None = None
        self._mutex = threading.RLock()
        self._attachments: tuple[Attachment, ...] = ()
        self._is_checked = False
        # The reason why the open transaction must not commit.
        self._failure: PalisadeError | None = None

    def is_active(self) -> bool:
        found = self.find()
        # A transaction stays fenced until its end, even if the block ends first.
        if not found and self._attachments and (self._failure or self.link.in_transaction()):
            return True
        if found != self._attachments:
            if not self._attachments:
                self.link.look()
            self._attachments = found
            self._is_checked = False
        return bool(found)

    def has_called(self) -> bool:
        """Returns whether the current call of the driver comes from the gate."""
        with self._mutex:
            return self.is_busy

    def forget_check(self) -> None:
        self._is_checked = False

    def detach(self) -> None:
        self.find = tuple
        self._attachments = ()
        self._failure = None

    @contextlib.contextmanager
    def _turn(self) -> Iterator[bool]:
        """Yields whether the rules apply."""
        with self._mutex:
            was_busy = self.is_busy
            self.is_busy = True
            try:
                yield not was_busy and self.is_active()
            except BaseException:
                self._is_checked = False
                raise
            finally:
                self.is_busy = was_busy
                if self.after_statement:
                    self.after_statement()
                    self.after_statement = None

    @contextlib.contextmanager
    def unchecked(self) -> Iterator[None]:
        """Wraps a method of the driver that sends its own statements, and may end the transaction."""
        with self._turn():
            self._is_checked = False
            yield

    def claim(self) -> None:
        with self._turn() as applies:
            if applies:
                self._claim()

    def check_writes(self) -> None:
        """Rolls back and fails if the transaction has an unchecked write that the fence doesn't accept."""
        with self._turn() as applies:
            if applies:
                self._check_writes()

    def end(self, method: str) -> None:
        """Runs the driver's `commit` or `rollback`."""
        with self._turn() as applies:
            if applies:
                self._before_end(commits=method == "commit")
                self.link.end(method)
            else:
                self._is_checked = False
                self.link.own(method)()

    @contextlib.contextmanager
    def statement(self, text: Callable[[], str]) -> Iterator[bool]:
        """Wraps the execution of a statement. Yields whether the gate commits after the block."""
        with self._turn() as applies:
            if not applies:
                yield False
                return
            sql = text()
            kind = classify(sql, self.link.STORE)
            if kind == "refused":
                advice = "Send one statement at a time. In MySQL, run DDL and CALL on a connection that isn't attached."
                raise refused(f"this {first_word(sql, self.link.STORE)} statement, because it can end its transaction", advice)
            with self._work(sql, kind) if kind in ("work", "savepoint") else self._control(sql, kind) as is_lone:
                yield is_lone

    @contextlib.contextmanager
    def _control(self, sql: str, kind: Kind) -> Iterator[bool]:
        if kind in ("end", "chain"):
            self._before_end(commits=first_word(sql, self.link.STORE) in ("COMMIT", "END"))
        elif kind != "undo":
            self._raise_failure()
            self._claim()
        if kind != "setting":
            self._is_checked = False
        elif not self.link.in_transaction():
            # The driver may begin a transaction for this statement.
            self._is_checked = False
        yield False
        if kind in ("begin", "chain", "end"):
            self.link.note(is_open=kind != "end")

    @contextlib.contextmanager
    def _work(self, sql: str, kind: Kind) -> Iterator[bool]:
        self._raise_failure()
        self._claim()
        link = self.link
        if link.in_transaction() or link.begins_itself(sql):
            self._check_transaction()
        # After a COMMIT in SQL, psycopg2 and asyncpg don't begin the next transaction.
        if not link.in_transaction():
            if kind == "savepoint":
                raise refused("a savepoint outside a transaction", "Begin a transaction first.")
            with self._lone() as is_lone:
                yield is_lone
            return
        try:
            with self._noting_error():
                yield False
        except Exception:
            if not link.KNOWS_ROLLBACKS and not link.in_transaction():
                self._failure = FenceError("CANNOT_DECIDE", "an error has rolled the transaction back", "Roll back, and repeat it.")
            raise

    @contextlib.contextmanager
    def _noting_error(self) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            for attachment in self._attachments:
                attachment.error = error
            raise

    def _check_transaction(self) -> None:
        try:
            with self._noting_error():
                self._check(self.link.prepare)
        except PalisadeError as error:
            self._failure = copy.copy(error)
            raise

    @contextlib.contextmanager
    def _lone(self) -> Iterator[bool]:
        owns = False

        def begin() -> None:
            nonlocal owns
            owns = self.link.begin()

        try:
            with self._noting_error():
                self._check(begin)
                yield owns
            if owns:
                self._before_end(commits=True)
                self.link.end("commit")
        except BaseException:
            if owns:
                self.link.abandon()
            raise

    def _check(self, begin: Callable[[], None]) -> None:
        """Checks the holds, and unless that has happened in this transaction, their tokens."""
        needs_begin = not self.link.in_transaction()
        was_checked = self._is_checked and not needs_begin
        self._is_checked = False
        results = []
        for attachment in self._attachments:
            with attachment.fence.step(attachment.held):
                if needs_begin:
                    begin()
                    needs_begin = False
                results.append(was_checked or self.link.check(attachment.fence, attachment.held))
        self._is_checked = all(results)

    def _claim(self) -> None:
        for attachment in self._attachments:
            attachment.claim(self.link)

    def _raise_failure(self) -> None:
        if self.link.KNOWS_ROLLBACKS and not self.link.in_transaction():
            self._failure = None
        if self._failure:
            raise copy.copy(self._failure)

    def _before_end(self, *, commits: bool) -> None:
        failure = self._failure
        try:
            if commits and failure:
                self.link.abandon()
                raise failure
            if commits:
                self._check_writes()
        finally:
            self._failure = None
            self._is_checked = False

    def _check_writes(self) -> None:
        """A read-only transaction has no check. Before PostgreSQL 16, a function can write there, or make it writable."""
        try:
            if self._is_checked or not self.link.has_written():
                return
            self._claim()
            self._check(self.link.prepare)
            if not self._is_checked:
                raise refused("a write in a read-only transaction", "Begin the transaction as READ WRITE.")
        except BaseException:
            self.link.abandon()
            raise

    @contextlib.contextmanager
    def block(self, manager: contextlib.AbstractContextManager[Any]) -> Iterator[Any]:
        """Wraps `transaction()` of psycopg 3, which sends BEGIN, COMMIT and savepoints without a cursor."""
        self.claim()
        self._is_checked = False
        try:
            with manager as transaction:
                yield transaction
                self._raise_failure()
                self.check_writes()
        finally:
            self._is_checked = False
