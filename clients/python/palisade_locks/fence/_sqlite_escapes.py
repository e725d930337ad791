"""After `admit`, denies the statements that could overwrite a newer holder's data, and that no trigger can check.

These are DROP, ALTER, and writes to a table that is newer than the triggers. They are safe in the checked transaction, which has
the write lock. Outside it, released programs of current holders must keep working, so the authorizer compares the token. That
leaves a short gap, because it runs before its statement takes the write lock.
"""

import contextlib
from pathlib import Path
from typing import Any

from .._held import Held
from ._holds import observer_of, status_of
from ._sequencer import Sequencer
from ._sqlite_in_place import OWN, PRAGMA
from ._sqlite_transaction import DELETE, DENY, INSERT, OK, SAVEPOINT, TRANSACTION, UPDATE, RollbackWatch
from ._sqlite_triggers import names

# SQLite's codes for the actions about which an authorizer is asked.
CREATE_TABLE = 2
CREATE_TRIGGER = 7
DROP_INDEX = 10
DROP_TABLE = 11
DROP_TRIGGER = 16
DROP_VIEW = 17
ALTER_TABLE = 26
DROP_VIRTUAL_TABLE = 30

OVERWRITING_PRAGMAS = ("user_version", "application_id", "schema_version", "writable_schema")
# A write to a view or a virtual table ends in ordinary tables, which have the triggers.
COVERED = """SELECT tbl_name FROM temp.sqlite_schema WHERE name GLOB 'palisade *DELETE *'
    UNION SELECT name FROM pragma_table_list WHERE type IN ('view', 'virtual')"""
FILES = (
    "SELECT file FROM pragma_database_list WHERE file <> '' AND name IN (SELECT schema FROM pragma_table_list('palisade_marks'))"
)
HIGHER_MARK = "SELECT 1 FROM palisade_marks WHERE cluster = ? AND lock = ? AND slot = ? AND mark > ?"
# The connection itself may have locked the file, so the second one can't wait for long.
READ_SECONDS = 0.05


class EscapeWatch:
    """An authorizer. It protects the tables of all fences that have used the connection, until the hold is released."""

    def __init__(
        self, cursor: Any, cluster: str, held: Held | Sequencer, rollback: RollbackWatch | None, *, is_checked: bool
    ) -> None:
        self._connection = cursor.connection
        self._hold = observer_of(held) if isinstance(held, Held) else None
        self._token = (cluster, held.name, held.slot, held.token)
        self._files = names(cursor, FILES)
        self._rollback = rollback
        self._is_checked = is_checked
        # Whether the connection may have cached a statement that is safe only in the checked transaction.
        self._must_expire = False
        self._covered = {name.lower() for name in (*names(cursor, COVERED), *OWN)}
        self._tables = set(OWN)
        # All tables of these databases are protected.
        self._databases: list[str] = []
        temporary = names(cursor, "SELECT name FROM temp.sqlite_schema WHERE type = 'table'")
        if "palisade_protected" in temporary:
            self._tables.update(name.lower() for name in names(cursor, "SELECT name FROM palisade_protected"))
        if "palisade_presented" in temporary:
            self._databases = names(cursor, "SELECT schema FROM pragma_table_list('palisade_marks')")

    def __call__(self, action: int, first: str | None, second: str | None, database: str | None, *_: object) -> int:
        if self._rollback and self._rollback(action, first, second, database) == DENY:
            return DENY
        if action == TRANSACTION or not self._connection.in_transaction:
            self._is_checked = False
        if action in (TRANSACTION, SAVEPOINT):
            self._expire_statements()
        if action == ALTER_TABLE:
            database = first
        table = second if action in (ALTER_TABLE, CREATE_TRIGGER, DROP_TRIGGER, DROP_INDEX) else first
        table = (table or "").lower()
        if not self._is_protected(database or "main", table) or not self._needs_check(action, table, second):
            return OK
        if not self._is_checked and self._is_stale():
            return DENY
        self._must_expire = True
        if action in (DROP_TABLE, DROP_VIEW, DROP_VIRTUAL_TABLE, ALTER_TABLE):
            self._covered.discard(table)
            self._tables.add(table)
        return OK

    def _is_stale(self) -> bool:
        if self._hold and not self._hold.remaining:
            return not status_of(self._hold).is_released
        return any(self._has_higher_mark(file) for file in self._files)

    def _has_higher_mark(self, file: str) -> bool:
        """An authorizer must not use its own connection."""
        import sqlite3

        try:
            with contextlib.closing(sqlite3.connect(f"{Path(file).as_uri()}?mode=ro", READ_SECONDS, uri=True)) as db:
                return db.execute(HIGHER_MARK, self._token).fetchone() is not None
        except sqlite3.Error:
            return self._hold is None and not self._connection.in_transaction

    def _is_protected(self, database: str, table: str) -> bool:
        # The view has no data, and the script that upgrades the fence replaces its trigger.
        if database == "temp" or table.startswith("sqlite_") or table == "palisade_admit":
            return False
        return database in self._databases or table in self._tables

    def _needs_check(self, action: int, subject: str, value: str | None) -> bool:
        if action in (INSERT, UPDATE, DELETE):
            return subject not in self._covered
        if action == CREATE_TABLE:
            return subject in self._tables and subject not in self._covered
        if action == PRAGMA:
            return value is not None and subject in OVERWRITING_PRAGMAS
        return action in (ALTER_TABLE, CREATE_TRIGGER, DROP_INDEX, DROP_TABLE, DROP_TRIGGER, DROP_VIEW, DROP_VIRTUAL_TABLE)

    def _expire_statements(self) -> None:
        if self._must_expire:
            self._must_expire = False
            self._connection.set_authorizer(self)
