"""Follows one connection for a `Gate`: who is using it, whether a fenced transaction is open, and what its session needs.

Start with `_turn`, which wraps each use of the connection. _gate.py has the rules for statements.
"""

import contextlib
import threading
from collections.abc import Callable, Iterator

from .._errors import PalisadeError
from ._attachment import Attachment
from ._holds import Hold
from ._link import Link
from ._transaction import Transaction

Find = Callable[[], tuple[Attachment, ...]]


class Follower:
    def __init__(self, link: Link, find: Find) -> None:
        self.link = link
        self.find = find
        # This is set while the driver runs a statement, so that its calls of other hooked methods pass.
        self.is_busy = False
        # This runs once, after the current statement.
        self.after_statement: Callable[[], None] | None = None
        # Who has sent the last statement; see _own_transactions.py.
        self.last_caller: object = None
        self._mutex = threading.RLock()
        self._transaction = Transaction(link, self._has_changed_tables)
        self._found: tuple[Attachment, ...] = ()
        # The reason why the open transaction must not commit.
        self._failure: PalisadeError | None = None

    def is_active(self) -> bool:
        if self._transaction.holds or self._failure or self.find():
            return True
        self.link.is_followed = False
        return False

    def _has_nothing_to_end(self) -> bool:
        return not (self._transaction.holds or self._failure) and self.link.KNOWS_ROLLBACKS and not self.link.in_transaction()

    def has_called(self) -> bool:
        """Returns whether the current call of the driver comes from the gate."""
        with self._mutex:
            return self.is_busy

    def forget_check(self) -> None:
        self._transaction.checked.clear()

    def close(self) -> None:
        """Learns that the transaction has ended without a commit."""
        self._failure = None
        self._transaction.end(is_committed=False)

    def blocks(self, held: Hold, server: object) -> bool:
        """Returns whether a claim in that database would wait for the open transaction."""
        link = self.link
        return self._transaction.blocks(held) and link.raw is not None and link.in_transaction() and link.server() == server

    def end_session(self, held: Hold, server: object, caller: object) -> None:
        """Ends the session if it still blocks the claim, and nobody else has used it since `caller`."""
        if not self._mutex.acquire(blocking=False):
            return
        try:
            if self.last_caller == caller and self.blocks(held, server):
                # MySQL answers with an error.
                with self._turn(), contextlib.suppress(Exception):
                    self.link.end_session()
        finally:
            self._mutex.release()

    def restore_session(self) -> None:
        """Prepares the connection for code without a lock, unless a fenced transaction is open."""
        if self.link.has_changed_session:
            with self._mutex:
                if not self.is_busy and not (self._transaction.holds and self.link.in_transaction()):
                    with self._turn():
                        self._restore_session()

    def _restore_session(self) -> None:
        # This waits for the next statement or the return to the pool, so that the program can still read its last result.
        if self.link.has_changed_session:
            self.link.restore_session()

    @contextlib.contextmanager
    def _turn(self) -> Iterator[bool]:
        """Yields whether the rules apply."""
        with self._mutex:
            if self.is_busy:
                yield False
                return
            self.is_busy = True
            try:
                yield self._catch_up()
            except BaseException:
                self.forget_check()
                raise
            finally:
                self.is_busy = False
                self._found = ()
                if self.after_statement:
                    self.after_statement()
                    self.after_statement = None

    def _catch_up(self) -> bool:
        link = self.link
        self._found = self.find()
        if self._found and not link.is_followed:
            link.look()
        if self._transaction.holds and not link.in_transaction():
            self._transaction.end(is_committed=False)
        link.is_followed = bool(self._found or self._transaction.holds or self._failure)
        return link.is_followed

    @contextlib.contextmanager
    def unchecked(self) -> Iterator[None]:
        """Wraps a method of the driver that sends its own statements, and may end the transaction."""
        with self._turn():
            self.forget_check()
            yield

    def _has_changed_tables(self) -> bool:
        link = self.link
        if link.raw is None or link.driver is not link.raw:
            return False
        # A stream or another thread may keep the connection busy.
        if not self._mutex.acquire(blocking=False):
            return True
        try:
            with self._turn() as applies:
                return applies and (link.has_failed() or link.has_changed_tables())
        finally:
            self._mutex.release()
