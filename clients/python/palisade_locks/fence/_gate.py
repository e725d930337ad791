"""Decides before each statement of one connection whether to claim, to check, to begin a transaction, or to refuse.

`Gate` has the rules, its base class follows the connection, and `Transaction` knows the holds.
A `Link` runs their statements in one kind of database.
"""

import contextlib
import copy
import sys
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeVar

from .._errors import PalisadeError
from ._attachment import Attachment as Attachment
from ._errors import FenceError, StaleToken, refused
from ._follower import Follower
from ._link import sqlstate_of
from ._own_transactions import note_use
from ._patches import unwrapped
from ._statements import Kind, classify, first_word
from ._store_errors import _on_replica

INVALID_TRANSACTION_END = "2D000"

T = TypeVar("T")

# The gates of the drivers' own connections, by the ID of each. Its hooks must not keep a connection from becoming garbage.
gates: dict[int, "Gate"] = {}


def gate_of(connection: object) -> "Gate | None":
    """Returns the gate of a driver's connection. A cursor may know its connection only through the proxy of an agent."""
    return gates.get(id(connection)) or gates.get(id(unwrapped(connection)))


class Gate(Follower):
    """`find` returns the attachments of the caller. Without any, statements pass, unless their transaction has a hold."""

    def claim(self) -> None:
        """Claims now, unless a transaction is open. Then its next statement does that."""
        with self._turn() as applies:
            if applies:
                self._transaction.claim_first(self._found)

    def check_writes(self) -> None:
        """Rolls back and fails if the transaction has an unchecked write that the fence doesn't accept."""
        with self._turn() as applies:
            try:
                if applies:
                    self._transaction.check_writes(self._found)
            except PalisadeError as error:
                self._failure = copy.copy(error)
                self._abandon()
                raise

    def check_commit(self) -> None:
        """Fails if the transaction must not commit. This sends nothing."""
        if self._failure:
            raise copy.copy(self._failure)
        self._transaction.check_losses()

    def end(self, method: str) -> None:
        """Runs the driver's `commit` or `rollback`."""
        # Pools roll back each connection that they get back.
        with self._mutex:
            if method == "rollback" and self._has_nothing_to_end():
                self.link.own(method)()
                return
        with self._turn() as applies:
            if applies:
                self._end(method)
            else:
                self.forget_check()
                self.link.own(method)()

    def _end(self, method: str) -> None:
        if method == "commit":
            self._before_commit()
        with self._ending(commits=method == "commit"):
            self.link.end(method)

    def _before_commit(self) -> None:
        try:
            self.check_commit()
            self._transaction.check_writes(self._found)
        except BaseException:
            self._abandon()
            raise

    def _abandon(self) -> None:
        self.link.abandon()
        # Inside `transaction()`, psycopg allows no rollback.
        if self.link.STORE != "postgres" or not self.link.in_transaction():
            self.close()

    @contextlib.contextmanager
    def _ending(self, *, commits: bool) -> Iterator[None]:
        is_committed = commits and not self.link.has_failed()
        try:
            yield
        except BaseException:
            if not self.link.in_transaction():
                self.close()
            raise
        self._failure = None
        self._transaction.end(is_committed=is_committed)

    @contextlib.contextmanager
    def observe(self, sql: str) -> Iterator[None]:
        """Wraps a statement that may end the transaction or a part of it. This sends nothing."""
        kind = classify(sql, self.link.STORE)
        if kind in ("end", "chain"):
            with self._ending(commits=self._commits(sql)):
                yield
            return
        if kind == "undo":
            self.forget_check()
        yield
        if kind in ("undo", "savepoint"):
            self._transaction.note_savepoint(sql)

    def _commits(self, sql: str) -> bool:
        return first_word(sql, self.link.STORE) in ("COMMIT", "END")

    def run_statement(self, text: Callable[[], str], send: Callable[[], T]) -> T:
        """Works like `statement` in PostgreSQL, and is faster for work in a checked transaction."""
        with self._mutex:
            if self.is_busy:
                return send()
            found = self.find()
            if self._failure or not self._transaction.is_ready_for(found) or classify(sql := text(), "postgres") != "work":
                with self.statement(text):
                    return send()
            note_use(self)
            self.is_busy = True
            try:
                result = send()
            except BaseException as error:
                self.forget_check()
                found[0].note_error(error)
                raise
            finally:
                self.is_busy = False
            self._transaction.note_work(found, sql)
            return result

    @contextlib.contextmanager
    def statement(self, text: Callable[[], str]) -> Iterator[bool]:
        """Wraps the execution of a statement. Yields whether the gate commits after the block."""
        is_nested = self.is_busy
        with self._turn() as applies:
            if not applies:
                if not is_nested:
                    self._restore_session()
                yield False
                return
            note_use(self)
            sql = text()
            kind = classify(sql, self.link.STORE)
            if kind == "refused" or (kind == "maintenance" and self.link.STORE == "mysql" and self.link.in_transaction()):
                advice = "Send one statement at a time. In MySQL, run DDL and CALL on a connection that isn't attached."
                raise refused(f"this {first_word(sql, self.link.STORE)} statement, because it can end its transaction", advice)
            yield from self._work(sql, kind) if kind in ("work", "savepoint", "maintenance") else self._control(sql, kind)

    def _control(self, sql: str, kind: Kind) -> Iterator[bool]:
        if kind in ("end", "chain") and self._commits(sql):
            self._before_commit()
        elif kind in ("begin", "setting"):
            self._before_begin()
        if kind != "setting":
            self.forget_check()
        with self.observe(sql):
            yield False
            if kind in ("begin", "chain", "end"):
                self.link.note(is_open=kind != "end")

    def _before_begin(self) -> None:
        """Claims while no transaction is open. The first work reports a failure, because pools don't expect one from BEGIN."""
        if self.link.in_transaction():
            return
        self._forget_old_failure()
        due = self._transaction.take(self._found)
        try:
            self._transaction.claim_first(due)
        except StaleToken as stale:
            next(attachment for attachment in due if attachment.mark == (stale.lock, stale.slot)).keep_rejection(stale)
        except PalisadeError:
            return

    def _forget_old_failure(self) -> None:
        if self._failure and self.link.KNOWS_ROLLBACKS and not self.link.in_transaction():
            self._failure = None

    def _work(self, sql: str, kind: Kind) -> Iterator[bool]:
        link = self.link
        self._forget_old_failure()
        if self._failure:
            raise copy.copy(self._failure)
        due = self._transaction.take(self._found)
        # In MySQL, maintenance commits by itself.
        stays_open = link.in_transaction() or (link.begins_itself(sql) and (kind, link.STORE) != ("maintenance", "mysql"))
        if not stays_open:
            self._transaction.claim_first(due)
        if due and (stays_open or link.in_transaction()):
            self._check_transaction(due)
        elif not due:
            self._transaction.note_release_in_tests()
        # After a COMMIT in SQL, psycopg2 and asyncpg don't begin the next transaction.
        if link.in_transaction() or not due:
            yield from self._in_transaction(due, sql, kind)
        elif kind == "savepoint":
            raise refused("a savepoint outside a transaction", "Begin a transaction first.")
        elif kind == "maintenance":
            # A standby skips the check, and could be promoted before the statement.
            if link.is_standby():
                raise _on_replica()
            # This statement can't run in a transaction, so the check gets its own.
            list(self._lone(due, sql))
            yield False
        elif link.is_pipelined() and self._check_pipeline(due):
            yield False
        else:
            yield from self._lone(due, sql)

    def _check_transaction(self, due: Sequence[Attachment]) -> None:
        try:
            self._transaction.claim_first(due)
            self._transaction.check(due, self.link.prepare)
        except PalisadeError as error:
            self._failure = copy.copy(error)
            raise
        except Exception as error:
            self._note_error(error)
            raise

    def _check_pipeline(self, due: Sequence[Attachment]) -> bool:
        """In autocommit mode, a pipeline is one transaction until its next sync. Returns whether the check covers that."""
        self._transaction.check(due, None)
        return all(attachment.key in self._transaction.checked for attachment in due)

    def _in_transaction(self, due: Sequence[Attachment], sql: str, kind: Kind) -> Iterator[bool]:
        try:
            yield False
        except Exception as error:
            self._note_error(error)
            if self.link.rolls_back(error):
                self.close()
            elif not self.link.KNOWS_ROLLBACKS and not self.link.in_transaction():
                self._failure = FenceError("CANNOT_DECIDE", "an error has rolled the transaction back", "Roll back and retry it.")
            raise
        if kind == "savepoint":
            self._transaction.note_savepoint(sql)
        else:
            self._transaction.note_work(due, sql)

    def _note_error(self, error: BaseException) -> None:
        for attachment in self._found:
            attachment.note_error(error)

    def _lone(self, due: Sequence[Attachment], sql: str) -> Iterator[bool]:
        owns = False

        def begin() -> None:
            nonlocal owns
            owns = self.link.begin()

        self.forget_check()
        try:
            self._transaction.check(due, begin)
            yield owns
        except BaseException as error:
            self._note_error(error)
            if owns:
                self._abandon()
            if owns and sqlstate_of(error) == INVALID_TRANSACTION_END:
                raise refused("a procedure that commits", "Remove its COMMIT, and call it once for each batch.") from error
            raise
        if not owns:
            self._transaction.note_work(due, sql)
            return
        try:
            self._end("commit")
        except BaseException:
            self._abandon()
            raise

    @contextlib.contextmanager
    def block(self, manager: contextlib.AbstractContextManager[Any]) -> Iterator[Any]:
        """Wraps `transaction()` of psycopg 3, which sends BEGIN, COMMIT and savepoints without a cursor."""
        with self._turn() as applies:
            if applies:
                self._before_begin()
            savepoint = f"block{id(manager)}" if self.link.in_transaction() else None
            transaction = manager.__enter__()
            self.link.note(is_open=True)
            self._transaction.note_savepoint(f"SAVEPOINT {savepoint}")
        undo = f"ROLLBACK TO {savepoint}" if savepoint else "ROLLBACK"
        keep = f"RELEASE {savepoint}" if savepoint else "COMMIT"
        try:
            yield transaction
            is_undone = getattr(transaction, "force_rollback", False)
            if not is_undone:
                self.check_commit()
                self.check_writes()
        except BaseException:
            if not self._leave_block(manager, undo, sys.exc_info()):
                raise
        else:
            self._leave_block(manager, undo if is_undone else keep, (None, None, None))

    def _leave_block(self, manager: contextlib.AbstractContextManager[Any], sql: str, error: Any) -> bool | None:
        with self._turn(), self.observe(sql):
            return manager.__exit__(*error)
