"""Fences the statements that a program sends through a `sqlite3` connection itself, whose methods can't be replaced.

Temporary triggers compare the token at each row. An authorizer denies the writes that no trigger covers, such as DDL.
"""

import contextlib
import copy
import itertools
from collections.abc import Iterator
from typing import Any

from .._errors import PalisadeError
from ._errors import StaleToken, refused
from ._gate import Gate
from ._sqlite_transaction import DELETE, DENY, INSERT, OK, SAVEPOINT, TRANSACTION, UPDATE
from ._sqlite_triggers import EVENTS, quoted
from ._statements import classify

PRAGMA = 19
OWN = ("palisade_marks", "palisade_admit")
TABLES = """SELECT CAST(schema AS blob), CAST(name AS blob) FROM pragma_table_list
    WHERE schema <> 'temp' AND type IN ('table', 'shadow') AND name NOT GLOB 'sqlite_*' AND name <> 'palisade_marks'"""
TRIGGERS = "SELECT CAST(name AS blob) FROM temp.sqlite_schema WHERE name GLOB 'palisade attached *'"
WITH_TRIGGERS = "SELECT DISTINCT CAST(tbl_name AS blob) FROM temp.sqlite_schema WHERE name GLOB 'palisade attached *'"
CHECK = """SELECT RAISE(ABORT, 'palisade: this connection has no current token') WHERE palisade_refuses(
    (SELECT mark FROM palisade_marks WHERE cluster = '{cluster}' AND lock = {lock} AND slot = {slot}), {token})"""


class Creation:
    """Follows the transaction that has created the triggers, because its rollback removes them."""

    def __init__(self, connection: Any) -> None:
        self._connection = connection
        self._is_open = connection.in_transaction
        self._is_committing = False
        self._savepoints: set[str | None] = set()

    def is_undone_by(self, action: int, operation: str | None, savepoint: str | None) -> bool:
        if not self._is_open:
            return False
        if not self._connection.in_transaction:
            self._is_open = False
            return not self._is_committing
        if action == SAVEPOINT and operation == "BEGIN":
            self._savepoints.add(savepoint)
        ends = action in (TRANSACTION, SAVEPOINT) and savepoint not in self._savepoints
        self._is_committing = ends and operation in ("COMMIT", "RELEASE")
        return ends and operation == "ROLLBACK"


class Guard:
    def __init__(self, gate: Gate) -> None:
        self._gate = gate
        self._connection = gate.link.raw
        (self._attachment,) = gate.find()
        self._guarded: set[tuple[str, str]] = set()
        self._creation = Creation(self._connection)
        # The cause of the last error that SQLite has raised for the fence.
        self.failure: PalisadeError | None = None

    def start(self) -> None:
        held = self._attachment.held
        lock = f"CAST(X'{held.name.encode().hex()}' AS text)"
        check = CHECK.format(cluster=self._attachment.cluster(), lock=lock, slot=int(held.slot), token=int(held.token))
        self.drop_triggers()
        # This fails if the function exists and a query is running. The function serves all blocks.
        with contextlib.suppress(self._connection.OperationalError):
            key = id(self._connection)
            self._connection.create_function("palisade_refuses", 2, lambda mark, token: _refuses(key, mark, token))
        self._guarded = {(schema, table) for schema, table in self._texts(TABLES)}
        for number, ((schema, table), event) in enumerate(itertools.product(self._guarded, EVENTS)):
            trigger = f'"palisade attached {number}" BEFORE {event} ON {quoted(schema)}.{quoted(table)}'
            self._connection.execute(f"CREATE TEMP TRIGGER {trigger} BEGIN {check}; END")
        self._connection.set_authorizer(self._authorize)

    def drop_triggers(self) -> None:
        self._connection.set_authorizer(None)
        for (name,) in self._texts(TRIGGERS):
            self._connection.execute(f"DROP TRIGGER temp.{quoted(name)}")

    def _texts(self, query: str) -> list[list[str]]:
        with contextlib.closing(self._connection.cursor()) as cursor:
            cursor.row_factory = None
            return [[value.decode() for value in row] for row in cursor.execute(query)]

    def refuses(self, mark: int | None, token: int) -> bool:
        held = self._attachment.held
        if self._gate.is_busy:
            return False
        try:
            if len(self._gate.find()) > 1 or mark is None:
                raise _use_the_value()
            with self._attachment.fence.step(held):
                if mark > token:
                    raise StaleToken(held.name, slot=held.slot, presented=token, lowest_accepted=mark)
        except PalisadeError as error:
            self.failure = copy.copy(error)
            return True
        return False

    def _authorize(self, action: int, subject: str | None, value: str | None, schema: str | None, *_: object) -> int:
        if self._creation.is_undone_by(action, subject, value):
            self._guarded.clear()
        # DDL asks for the right to write to the table of the schema.
        writes = action in (INSERT, UPDATE, DELETE) and schema != "temp" and (schema, subject) not in self._guarded
        changes = action == PRAGMA and value is not None and classify(f"PRAGMA {subject}", "sqlite") == "work"
        if not writes and not changes:
            return OK
        if self._gate.is_busy:
            # Otherwise the connection could run the compiled statement again, unchecked.
            if subject not in OWN:
                self._gate.after_statement = self._expire_statements
            return OK
        self.failure = _use_the_value()
        return DENY

    def _expire_statements(self) -> None:
        # A table that replaces a dropped or renamed one has no triggers.
        tables = {table for (table,) in self._texts(WITH_TRIGGERS)}
        self._guarded = {(schema, table) for schema, table in self._guarded if table in tables}
        self._connection.set_authorizer(self._authorize)


_guards: dict[int, Guard] = {}


def is_attached(connection: Any) -> bool:
    return id(connection) in _guards


def _refuses(key: int, mark: int | None, token: int) -> bool:
    # A rollback after the block can bring the triggers back.
    return key in _guards and _guards[key].refuses(mark, token)


def _use_the_value() -> PalisadeError:
    return refused("this statement on a `sqlite3` connection", "Send it through the value of `with fence.attach(...) as db`.")


@contextlib.contextmanager
def guard_sqlite(gate: Gate) -> Iterator[None]:
    """Raises the fence's error in place of SQLite's, if that ends the block."""
    connection: Any = gate.link.raw
    guard = _guards[id(connection)] = Guard(gate)
    try:
        guard.start()
        yield
    except connection.DatabaseError as error:
        if guard.failure and ("palisade: " in str(error) or "authoriz" in str(error)):
            raise guard.failure from error
        raise
    finally:
        del _guards[id(connection)]
        # The connection may be closed or busy. Without their guard, the triggers do nothing.
        with contextlib.suppress(connection.Error):
            guard.drop_triggers()
