"""Keeps writes inside the transaction that has checked the token.

SQLite asks the authorizer of a connection whenever it compiles a statement. Cached statements are compiled again when an authorizer
is set, and when a transaction that has changed the schema rolls back.
"""

import contextlib
from collections.abc import Iterator
from typing import Any

from ._errors import FenceError

# SQLite's codes for the answers of an authorizer, and for the actions about which it is asked.
OK, DENY = 0, 1
DELETE, INSERT, TRANSACTION, UPDATE, SAVEPOINT = 9, 18, 22, 23, 32

# The IDs of the connections that are inside `confined`. A connection supports no weak reference and no attribute.
_confined: set[int] = set()


class _Confinement:
    """An authorizer that denies each commit, and everything after a rollback."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._savepoints: set[str] = set()
        self.has_denied = False

    def __call__(self, action: int, operation: str | None, name: str | None, *_: object) -> int:
        if self._connection.in_transaction and self._allows(action, operation, (name or "").lower()):
            return OK
        self.has_denied = True
        return DENY

    def _allows(self, action: int, operation: str | None, name: str) -> bool:
        if action == TRANSACTION:
            return operation != "COMMIT"
        if action != SAVEPOINT:
            return True
        if operation == "BEGIN":
            self._savepoints.add(name)
        # The release of an earlier savepoint can commit, and a rollback to it undoes the check.
        return name in self._savepoints


@contextlib.contextmanager
def confined(connection: Any) -> Iterator[None]:
    """Lets the block use only the open transaction. Raises a `FenceError` if the block tries to commit it, or has lost it."""
    if id(connection) in _confined:
        yield
        return
    # After this change of the schema, even a cached statement reaches the authorizer if the transaction rolls back.
    connection.execute("CREATE TEMP VIEW palisade_transaction AS SELECT 1")
    connection.execute("DROP VIEW temp.palisade_transaction")
    confinement = _Confinement(connection)
    try:
        _confined.add(id(connection))
        connection.set_authorizer(confinement)
        yield
    except connection.DatabaseError as error:
        if confinement.has_denied and "authoriz" in str(error):
            raise _left_transaction() from error
        raise
    finally:
        _confined.discard(id(connection))
        connection.set_authorizer(None)
    if not connection.in_transaction:
        raise _left_transaction()


def _left_transaction() -> FenceError:
    detail = "the block tried to commit the checked transaction, or continued after its rollback"
    return FenceError("CANNOT_DECIDE", detail, "Don't call `commit` or `executescript` in it, and leave it after a rollback.")


class RollbackWatch:
    """An authorizer that denies writes after an error has rolled the transaction back.

    It stands in for triggers that this transaction has created, which its rollback removes. No tables stands for all.
    """

    def __init__(self, connection: Any, tables: list[str]) -> None:
        self._connection = connection
        self._tables = {table.lower() for table in tables}
        self._is_rolled_back = False
        self._is_over = False

    def __call__(self, action: int, subject: str | None, _column: str | None, database: str | None, *_: object) -> int:
        if self._is_over:
            return OK
        if not self._connection.in_transaction:
            self._is_rolled_back = True
        if not self._is_rolled_back:
            self._is_over = action in (TRANSACTION, SAVEPOINT) and subject in ("COMMIT", "RELEASE")
            self._is_over |= action == TRANSACTION and subject == "ROLLBACK"
            return OK
        if action not in (INSERT, UPDATE, DELETE) or database == "temp":
            return OK
        if subject in ("palisade_marks", "palisade_admit"):
            # The next check has begun, and creates the triggers again.
            self._is_over = True
            return OK
        return DENY if not self._tables or (subject or "").lower() in self._tables else OK


def is_confined(connection: Any) -> bool:
    return id(connection) in _confined
