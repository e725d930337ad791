"""Compares tokens in SQLite, and makes sure that its commits survive a power failure. sqlite.sql does the comparison."""

import contextlib
from collections.abc import Iterable
from importlib.resources import files
from typing import Any

from .._held import Held
from ._databases import DatabaseFence, _contended, _driver_connection, _no_marks, _no_transaction, _stale, _unsafe
from ._errors import FenceError
from ._reporter import Reporter
from ._sequencer import Sequencer

# The values of PRAGMA synchronous.
FULL, EXTRA = 2, 3
# `executescript` would commit, so the statements of the file run one by one. Empty lines separate them.
GUARD = [
    part for part in files(__package__).joinpath("sqlite_guard.sql").read_text("utf-8").split("\n\n") if part.rstrip().endswith(";")
]


class SqliteFence(DatabaseFence):
    """A fence for SQLite 3.37 or newer. `db` is a connection of `sqlite3` or of Django.

    Args:
        tables: The tables that the lock protects. On a connection that has called `claim` or `admit`, each write to them checks
            the token again. So it is fenced even after `executescript` has committed the checked transaction.

    The other arguments are those of `Fence`.
    """

    SCHEMA = files(__package__).joinpath("sqlite.sql").read_text("utf-8")

    def __init__(
        self,
        lock: str,
        *more_locks: str,
        cluster: str,
        capacity: int = 1,
        shared_writers: bool = False,
        reporter: Reporter | None = None,
        tables: Iterable[str] = (),
    ) -> None:
        super().__init__(lock, *more_locks, cluster=cluster, capacity=capacity, shared_writers=shared_writers, reporter=reporter)
        triggers = [trigger for table in ([tables] if isinstance(tables, str) else tables) for trigger in self._triggers(table)]
        self._guard = [*GUARD, *triggers] if triggers else []

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks and commits. Call it once for a new database. It fails if the table exists."""
        with _driver_connection(db) as connection:
            connection.commit()
            with contextlib.closing(connection.cursor()) as cursor:
                cursor.row_factory = None
                _strengthen(cursor, "main")
            connection.executescript(f"SAVEPOINT palisade; {cls.SCHEMA}; RELEASE palisade")

    def _triggers(self, table: str) -> list[str]:
        # SQLite has no parameters for the text of a trigger.
        locks = ", ".join("'" + lock.replace("'", "''") + "'" for lock in sorted(self._locks))
        return [
            f"""CREATE TEMP TRIGGER IF NOT EXISTS {_quoted(f"palisade {event} {table}")} BEFORE {event} ON {_quoted(table)} BEGIN
                SELECT RAISE(ABORT, 'palisade: this connection has no current token')
                    WHERE NOT EXISTS (SELECT 1 FROM palisade_current WHERE cluster = '{self._cluster}' AND lock IN ({locks}));
            END"""
            for event in ("INSERT", "UPDATE", "DELETE")
        ]

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        db, key = _driver_connection(db), (self._cluster, held.name, held.slot)
        with contextlib.closing(db.cursor()) as cursor:
            cursor.row_factory = None
            try:
                if db.in_transaction:
                    # This takes the write lock. It must come first: SQLite doesn't wait for that lock after a read.
                    cursor.execute("UPDATE palisade_marks SET mark = mark WHERE FALSE")
                _require_durable(cursor)
                for statement in self._guard:
                    cursor.execute(statement)
                cursor.execute("INSERT INTO palisade_admit (cluster, lock, slot, token) VALUES (?, ?, ?, ?)", (*key, held.token))
            except db.DatabaseError as error:
                if "palisade: stale token" in str(error):
                    cursor.execute("SELECT mark FROM palisade_marks WHERE cluster = ? AND lock = ? AND slot = ?", key)
                    raise _stale(held, cursor.fetchone()[0]) from None
                if "no such table" in str(error) and "palisade_" in str(error):
                    raise _no_marks() from error
                if getattr(error, "sqlite_errorname", "").startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
                    raise _contended() from error
                raise
        if writes and not db.in_transaction:
            raise _no_transaction()


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def _texts(cursor: Any, statement: str) -> list[list[str]]:
    """Returns the rows of a statement as text, whichever `text_factory` the connection has."""
    rows = cursor.execute(statement).fetchall()
    return [[value.decode(errors="replace") if isinstance(value, bytes) else str(value) for value in row] for row in rows]


def _strengthen(cursor: Any, database: str) -> int:
    """Raises the default `synchronous` if no transaction is open, and returns the setting. It keeps a lower one."""
    pragma = f"PRAGMA {_quoted(database)}.synchronous"
    synchronous = int(_texts(cursor, pragma)[0][0])
    if synchronous != FULL or cursor.connection.in_transaction:
        return synchronous
    cursor.execute(f"{pragma} = EXTRA")
    # On macOS, only this setting empties the cache of the disk. Other systems ignore it.
    cursor.execute("PRAGMA fullfsync = ON")
    return EXTRA


def _require_durable(cursor: Any) -> None:
    """Raises the settings of the database that has the marks, or fails if its next commit could be lost."""
    for _, database, file in _texts(cursor, "PRAGMA database_list"):
        if _texts(cursor, f"PRAGMA {_quoted(database)}.table_info(palisade_marks)"):
            return _require_settings(cursor, database, has_file=bool(file))
    raise _no_marks()


def _require_settings(cursor: Any, database: str, *, has_file: bool) -> None:
    synchronous, journal = _strengthen(cursor, database), f"PRAGMA {_quoted(database)}.journal_mode"
    if synchronous < FULL:
        raise _not_durable("PRAGMA synchronous is below FULL")
    # The marks of a database in memory live exactly as long as its data.
    mode = _texts(cursor, journal)[0][0].upper() if has_file else ""
    if mode in ("OFF", "MEMORY"):
        raise _not_durable(f"PRAGMA journal_mode is {mode}")
    # In the mode DELETE, a transaction commits by deleting its journal, and only EXTRA flushes that. FULL does flush a truncated
    # journal. Until its first write, a transaction can still change the mode.
    if mode == "DELETE" and synchronous < EXTRA and _texts(cursor, f"{journal} = TRUNCATE") != [["truncate"]]:
        raise _not_durable("PRAGMA synchronous is not EXTRA, and the transaction has already written")


def _not_durable(setting: str) -> FenceError:
    return _unsafe(f"{setting}, so a crash could lose the high-water mark")
