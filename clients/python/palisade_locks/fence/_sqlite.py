"""Compares tokens in SQLite, and makes sure that its commits survive a power failure. sqlite.sql does the comparison."""

import contextlib
import functools
import logging
from collections.abc import Callable, Iterable, Iterator
from importlib.resources import files
from typing import Any

from .._held import Held
from ._databases import DatabaseFence, _driver_connection
from ._errors import FenceError, StaleToken
from ._fence import is_pattern
from ._link import Link
from ._reporter import Reporter
from ._sequencer import Sequencer
from ._sqlite_escapes import EscapeWatch
from ._sqlite_in_place import is_attached
from ._sqlite_transaction import RollbackWatch, confined, is_confined
from ._sqlite_triggers import guard_all_tables, guard_tables, present, quoted
from ._statements import first_word
from ._store_errors import _contended, _no_marks, _no_transaction, _stale, _unsafe

# The values of PRAGMA synchronous.
FULL, EXTRA = 2, 3


class SqliteFence(DatabaseFence):
    """A fence for SQLite 3.37 or newer. `db` is a connection of `sqlite3`, SQLAlchemy or Django, or a session.

    Args:
        tables: The tables whose writes check the token again after `admit`. The default is all tables.

    The other arguments are those of `Fence`.
    """

    _KIND = "sqlite"
    SCHEMA = files(__package__).joinpath("sqlite.sql").read_text("utf-8")

    def __init__(
        self,
        lock: str,
        *more_locks: str,
        cluster: str | None = None,
        capacity: int = 1,
        shared_writers: bool = False,
        reporter: Reporter | None = None,
        resource: str | None = None,
        tables: Iterable[str] = (),
    ) -> None:
        super().__init__(
            lock,
            *more_locks,
            cluster=cluster,
            capacity=capacity,
            shared_writers=shared_writers,
            reporter=reporter,
            resource=resource,
        )
        self._tables = [tables] if isinstance(tables, str) else list(tables)

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks and commits. Call it once for a new database. It fails if the table exists."""
        with _driver_connection(db) as connection:
            connection.commit()
            with contextlib.closing(connection.cursor()) as cursor:
                cursor.row_factory = None
                _strengthen(cursor, "main")
            connection.executescript(f"SAVEPOINT palisade; {cls.SCHEMA}; RELEASE palisade")

    @classmethod
    def install(cls, db: Any) -> None:
        """Works like `create`, but does nothing if the table exists."""
        if not _driver_connection(db).execute("PRAGMA table_info(palisade_marks)").fetchall():
            cls.create(db)

    def _link(self, db: Any) -> Link:
        return SqliteLink(db)

    @contextlib.contextmanager
    def transaction(self, db: Any, held: Held | Sequencer) -> Iterator[None]:
        """Checks the token, runs the block in the same transaction, and commits. An exception rolls back.

        A commit inside the block fails, and so does each statement after a rollback. If a transaction is open already, the block
        joins it, and you commit. This replaces the authorizer of the connection.
        """
        connection = _driver_connection(db)
        with contextlib.ExitStack() as stack:
            with self.step(held), _cursor(connection) as cursor:
                if not connection.in_transaction:
                    self._prepare(cursor, held, guards_all=False)
                    stack.enter_context(_own_transaction(connection))
                self._check(cursor, held, guards_all=False)
            stack.enter_context(confined(connection))
            yield

    def admit(self, db: Any, held: Held | Sequencer) -> None:
        """Checks the token at the start of a transaction. Prefer `transaction`, which prevents an early commit."""
        _warn_once()
        super().admit(db, held)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        connection = _driver_connection(db)
        with _cursor(connection) as cursor:
            self._check(cursor, held, guards_all=writes)
        if writes and not connection.in_transaction:
            raise _no_transaction()

    def _prepare(self, cursor: Any, held: Held | Sequencer, *, guards_all: bool) -> bool:
        """Checks the settings and creates the triggers. Returns whether any trigger was missing."""
        database = _require_durable(cursor)
        if self._tables:
            locks = {held.name, *(lock for lock in self._locks if not is_pattern(lock))}
            has_created = guard_tables(cursor, self._tables, self._cluster_of(held), locks)
        else:
            has_created = guards_all and guard_all_tables(cursor, database)
        present(cursor, self._cluster_of(held), held)
        return has_created

    def _check(self, cursor: Any, held: Held | Sequencer, *, guards_all: bool) -> None:
        connection = cursor.connection
        was_open = connection.in_transaction
        if was_open:
            # This takes the write lock. It must come first: SQLite doesn't wait for that lock after a read.
            cursor.execute("UPDATE palisade_marks SET mark = mark WHERE FALSE")
        has_created = self._prepare(cursor, held, guards_all=guards_all)
        # These blocks have a stricter authorizer.
        may_watch = not is_confined(connection) and not is_attached(connection)
        rollback = RollbackWatch(connection, self._tables) if was_open and has_created else None
        try:
            _admit(cursor, self._cluster_of(held), held)
        except StaleToken:
            if may_watch and guards_all:
                connection.set_authorizer(EscapeWatch(cursor, self._cluster_of(held), held, None, is_checked=False))
            raise
        if may_watch and guards_all:
            connection.set_authorizer(EscapeWatch(cursor, self._cluster_of(held), held, rollback, is_checked=True))
        elif may_watch and rollback:
            connection.set_authorizer(rollback)


class SqliteLink(Link):
    STORE = "sqlite"

    def in_transaction(self) -> bool:
        return bool(self.driver.in_transaction)

    def begins_itself(self, sql: str) -> bool:
        is_automatic = getattr(self.driver, "autocommit", None) is True or self.driver.isolation_level is None
        return not is_automatic and first_word(sql, self.STORE) in ("INSERT", "UPDATE", "DELETE", "REPLACE", "SAVEPOINT")

    def address(self) -> object:
        with _cursor(self.raw) as cursor:
            return _texts(cursor, "PRAGMA database_list")[0][2] or self.raw

    def server(self) -> object:
        # A claim in SQLite has no grace period, and ends no session.
        return None

    def prepare(self) -> None:
        if not self.in_transaction():
            self.begin()

    def begin(self) -> bool:
        def begin(cursor: Any) -> None:
            _require_durable(cursor)
            cursor.execute("BEGIN IMMEDIATE")

        self._with_cursor(begin)
        return True

    def may_claim(self) -> bool:
        # With `autocommit=False`, a transaction is always open.
        return not self.in_transaction() or getattr(self.driver, "autocommit", None) is False

    def claim(self, cluster: str, held: Held | Sequencer) -> None:
        try:
            self.prepare()
            self.check(cluster, held)
            self.end("commit")
        except BaseException:
            self.abandon()
            raise

    def check(self, cluster: str, held: Held | Sequencer) -> bool:
        def check(cursor: Any) -> None:
            # This takes the write lock. It must come first: SQLite doesn't wait for that lock after a read.
            cursor.execute("UPDATE palisade_marks SET mark = mark WHERE FALSE")
            _require_durable(cursor)
            present(cursor, cluster, held)
            _admit(cursor, cluster, held)

        self._with_cursor(check)
        # A check needs no round trip, and `sqlite3` can commit unseen. So each statement is checked.
        return False

    def _with_cursor(self, work: Callable[[Any], None]) -> None:
        def run(connection: Any) -> None:
            with _cursor(connection) as cursor:
                work(cursor)

        if self.driver is self.raw:
            run(self.raw)
        else:
            # aiosqlite uses its connection in a thread of its own.
            self.raw.run_async(lambda driver: driver._execute(run, driver._conn))


def _admit(cursor: Any, cluster: str, held: Held | Sequencer) -> None:
    key = (cluster, held.name, held.slot)
    try:
        cursor.execute("INSERT INTO palisade_admit (cluster, lock, slot, token) VALUES (?, ?, ?, ?)", (*key, held.token))
    except cursor.connection.DatabaseError as error:
        if "palisade: stale token" not in str(error):
            raise
        cursor.execute("SELECT mark FROM palisade_marks WHERE cluster = ? AND lock = ? AND slot = ?", key)
        raise _stale(held, cursor.fetchone()[0]) from error


@functools.cache
def _warn_once() -> None:
    logging.getLogger("palisade_locks").warning(
        "SqliteFence.admit cannot fully fence DDL and new tables after an early commit, such as that of executescript; "
        "use `with fence.transaction(db, held):` instead"
    )


@contextlib.contextmanager
def _cursor(connection: Any) -> Iterator[Any]:
    """Yields a cursor for the statements of the fence, and translates their errors."""
    with contextlib.closing(connection.cursor()) as cursor:
        cursor.row_factory = None
        try:
            yield cursor
        except connection.DatabaseError as error:
            if "no such table" in str(error) and "palisade_" in str(error):
                raise _no_marks() from error
            if getattr(error, "sqlite_errorname", "").startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
                raise _contended() from error
            raise


@contextlib.contextmanager
def _own_transaction(connection: Any) -> Iterator[None]:
    # The methods `commit` and `rollback` do nothing on a connection with `autocommit=True`.
    with _cursor(connection) as cursor:
        cursor.execute("BEGIN IMMEDIATE")
    try:
        yield
        with _cursor(connection) as cursor:
            cursor.execute("COMMIT")
    finally:
        if connection.in_transaction:
            connection.execute("ROLLBACK")


def _texts(cursor: Any, statement: str) -> list[list[str]]:
    """Returns the rows of a statement as text, whichever `text_factory` the connection has."""
    rows = cursor.execute(statement).fetchall()
    return [[value.decode(errors="replace") if isinstance(value, bytes) else str(value) for value in row] for row in rows]


def _setting(cursor: Any, pragma: str) -> str:
    """Returns the value of a setting. An authorizer can make a PRAGMA return nothing."""
    rows = _texts(cursor, pragma)
    if not rows:
        raise _not_durable(f"could not read {pragma}")
    return rows[0][0]


def _strengthen(cursor: Any, database: str) -> int:
    """Raises the default `synchronous` if no transaction is open, and returns the setting. It keeps a lower one."""
    pragma = f"PRAGMA {quoted(database)}.synchronous"
    synchronous = int(_setting(cursor, pragma))
    if synchronous != FULL or cursor.connection.in_transaction:
        return synchronous
    cursor.execute(f"{pragma} = EXTRA")
    # On macOS, only this setting empties the cache of the disk. Other systems ignore it.
    cursor.execute("PRAGMA fullfsync = ON")
    return int(_setting(cursor, pragma))


def _require_durable(cursor: Any) -> str:
    """Raises the settings of the database that has the marks, and returns its name. Fails if its next commit could be lost."""
    for _, database, file in _texts(cursor, "PRAGMA database_list"):
        if _texts(cursor, f"PRAGMA {quoted(database)}.table_info(palisade_marks)"):
            _require_settings(cursor, database, has_file=bool(file))
            return database
    raise _no_marks()


def _require_settings(cursor: Any, database: str, *, has_file: bool) -> None:
    synchronous, journal = _strengthen(cursor, database), f"PRAGMA {quoted(database)}.journal_mode"
    if synchronous < FULL:
        raise _not_durable("PRAGMA synchronous is below FULL")
    # The marks of a database in memory live exactly as long as its data.
    mode = _setting(cursor, journal).upper() if has_file else ""
    if mode in ("OFF", "MEMORY"):
        raise _not_durable(f"PRAGMA journal_mode is {mode}")
    # In the mode DELETE, a transaction commits by deleting its journal, and only EXTRA flushes that. FULL does flush a truncated
    # journal. Until its first write, a transaction can still change the mode.
    if mode == "DELETE" and synchronous < EXTRA and _texts(cursor, f"{journal} = TRUNCATE") != [["truncate"]]:
        raise _not_durable("PRAGMA synchronous is not EXTRA, and the transaction has already written")


def _not_durable(setting: str) -> FenceError:
    return _unsafe(f"{setting}, so a crash could lose the high-water mark")
