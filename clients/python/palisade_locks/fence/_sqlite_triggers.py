"""Creates the temporary triggers that check the token again if a write runs outside the checked transaction."""

import contextlib
import weakref
from importlib.resources import files
from typing import Any

from .._held import Held
from ._holds import status_of
from ._sequencer import Sequencer

EVENTS = ("INSERT", "UPDATE", "DELETE")
# `executescript` would commit, so the statements of the file run one by one. Empty lines separate them.
GUARD = [
    part for part in files(__package__).joinpath("sqlite_guard.sql").read_text("utf-8").split("\n\n") if part.rstrip().endswith(";")
]
# `sqlite3` begins a transaction before a statement that starts with INSERT or REPLACE. Its rollback would remove the row again.
WITHOUT_BEGIN = "WITH palisade AS (SELECT 1)"
# One row with the last token of the connection. `hold` is its key in `_holds`, or NULL for a `Sequencer`.
PRESENTED = "CREATE TEMP TABLE palisade_presented (id INTEGER PRIMARY KEY, cluster, lock, slot, token INTEGER, hold)"
# A program that has released its lock may go on to write data that the lock doesn't protect.
NOT_STALE = """SELECT RAISE(ABORT, 'palisade: this connection has no current token')
    FROM palisade_presented NATURAL JOIN palisade_marks
    WHERE CASE WHEN mark <= token THEN FALSE WHEN hold IS NULL THEN TRUE ELSE NOT palisade_is_released(hold) END"""
# A virtual table can't have a trigger, but the shadow tables with its data can.
UNGUARDED = """SELECT name FROM pragma_table_list
    WHERE schema = ? AND type IN ('table', 'shadow') AND name NOT GLOB 'sqlite_*' AND name <> 'palisade_marks'
    AND 'palisade any DELETE ' || name NOT IN (SELECT name FROM temp.sqlite_schema)"""
# A trigger follows its table to a new name. Its own name would then keep the next table with the old name unguarded.
RENAMED = """SELECT name FROM temp.sqlite_schema WHERE type = 'trigger' AND (
    name GLOB 'palisade [IUD]????? *' AND substr(name, length('palisade DELETE ') + 1) <> tbl_name COLLATE NOCASE
    OR name GLOB 'palisade any *' AND substr(name, length('palisade any DELETE ') + 1) <> tbl_name COLLATE NOCASE)"""

_holds: weakref.WeakValueDictionary[str, Held] = weakref.WeakValueDictionary()


def guard_tables(cursor: Any, tables: list[str], cluster: str, locks: set[str]) -> bool:
    """Makes each write to these tables need a current token. Returns whether a trigger was missing."""
    _drop_renamed(cursor)
    before = _count_temporary(cursor)
    for statement in GUARD:
        cursor.execute(statement)
    for table in tables:
        for lock in locks:
            cursor.execute(f"{WITHOUT_BEGIN} INSERT OR IGNORE INTO palisade_protected VALUES (?, ?, ?)", (table, cluster, lock))
        # SQLite has no parameters for the text of a trigger.
        literal = "'" + table.replace("'", "''") + "'"
        check = f"""SELECT RAISE(ABORT, 'palisade: this connection has no current token')
            WHERE NOT EXISTS (SELECT 1 FROM palisade_writable WHERE name = {literal})"""
        for event in EVENTS:
            _create_trigger(cursor, f"palisade {event} {table}", f"{event} ON {quoted(table)}", check)
    return _count_temporary(cursor) != before


def guard_all_tables(cursor: Any, database: str) -> bool:
    """Makes each write fail while the last token of the connection is stale. Returns whether a trigger was missing."""
    _drop_renamed(cursor)
    before = _count_temporary(cursor)
    if not _has_presented(cursor):
        # This fails if the function survived a rollback, and a query is still running.
        with contextlib.suppress(cursor.connection.OperationalError):
            cursor.connection.create_function("palisade_is_released", 1, _is_released)
        cursor.execute(PRESENTED)
    for table in names(cursor, UNGUARDED, database):
        for event in EVENTS:
            _create_trigger(cursor, f"palisade any {event} {table}", f"{event} ON {quoted(database)}.{quoted(table)}", NOT_STALE)
    return _count_temporary(cursor) != before


def present(cursor: Any, cluster: str, held: Held | Sequencer) -> None:
    """Tells the triggers of `guard_all_tables` the token, unless the check is going to reject it."""
    if not _has_presented(cursor):
        return
    hold = None
    if isinstance(held, Held):
        hold = f"{id(held)} {held.token}"
        _holds[hold] = held
    row = {"cluster": cluster, "lock": held.name, "slot": held.slot, "token": held.token, "hold": hold}
    statement = f"""{WITHOUT_BEGIN} REPLACE INTO palisade_presented SELECT 1, :cluster, :lock, :slot, :token, :hold
        WHERE NOT EXISTS (SELECT 1 FROM palisade_marks
            WHERE cluster = :cluster AND lock = :lock AND slot = :slot AND mark > :token)"""
    cursor.execute(statement, row)


def quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _is_released(hold: str) -> bool:
    held = _holds.get(hold)
    return held is None or status_of(held).is_released


def _create_trigger(cursor: Any, name: str, event: str, check: str) -> None:
    cursor.execute(f"CREATE TEMP TRIGGER IF NOT EXISTS {quoted(name)} BEFORE {event} BEGIN {check}; END")


def _drop_renamed(cursor: Any) -> None:
    for trigger in names(cursor, RENAMED):
        cursor.execute(f"DROP TRIGGER temp.{quoted(trigger)}")


def names(cursor: Any, query: str, *values: str) -> list[str]:
    """Returns the only column of a query as text, whichever `text_factory` the connection has."""
    connection = cursor.connection
    text_factory = connection.text_factory
    connection.text_factory = str
    try:
        return [name for (name,) in cursor.execute(query, values).fetchall()]
    finally:
        connection.text_factory = text_factory


def _has_presented(cursor: Any) -> bool:
    return bool(cursor.execute("PRAGMA temp.table_info(palisade_presented)").fetchall())


def _count_temporary(cursor: Any) -> int:
    return int(cursor.execute("SELECT count(*) FROM temp.sqlite_schema").fetchall()[0][0])
