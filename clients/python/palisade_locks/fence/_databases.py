"""Compares tokens in SQLite and PostgreSQL. The SQL files next to this one do the comparison, and no driver is imported."""

import contextlib
import json
from collections.abc import Iterator
from importlib.resources import files
from typing import Any

from .._held import Held
from ._errors import FenceError, StaleToken
from ._fence import Fence
from ._sequencer import Sequencer

SQLITE_SYNCHRONOUS_FULL = 2
POSTGRES_IN_TRANSACTION = 2


class DatabaseFence(Fence):
    def claim(self, db: Any, held: Held | Sequencer) -> None:
        """Moves the high-water mark up to the token, so that earlier holders can't write. Commit this before you read."""
        with self.step(held, writes=False):
            self._compare(_driver_connection(db), held, writes=False)

    def admit(self, db: Any, held: Held | Sequencer) -> None:
        """Checks the token at the start of a transaction that writes. Raises `StaleToken` if there is a newer holder."""
        with self.step(held):
            self._compare(_driver_connection(db), held, writes=True)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        raise NotImplementedError


class SqliteFence(DatabaseFence):
    """A fence for SQLite 3.37 or newer. `db` is a connection of `sqlite3` or of Django."""

    SCHEMA = files(__package__).joinpath("sqlite.sql").read_text("utf-8")

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks and commits. Call it once for a new database. It fails if the table exists."""
        with _driver_connection(db) as connection:
            connection.executescript(f"SAVEPOINT palisade; {cls.SCHEMA}; RELEASE palisade")

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        key = (self._cluster, held.name, held.slot)
        with contextlib.closing(db.cursor()) as cursor:
            cursor.row_factory = None
            try:
                if cursor.execute("PRAGMA synchronous").fetchone()[0] < SQLITE_SYNCHRONOUS_FULL:
                    raise _not_durable("PRAGMA synchronous is below FULL")
                cursor.execute("INSERT INTO palisade_admit (cluster, lock, slot, token) VALUES (?, ?, ?, ?)", (*key, held.token))
            except db.DatabaseError as error:
                if "palisade: stale token" in str(error):
                    cursor.execute("SELECT mark FROM palisade_marks WHERE cluster = ? AND lock = ? AND slot = ?", key)
                    raise _stale(held, cursor.fetchone()[0]) from None
                if "no such table" in str(error):
                    raise _no_marks() from error
                if getattr(error, "sqlite_errorname", "").startswith(("SQLITE_BUSY", "SQLITE_LOCKED")):
                    raise _contended() from error
                raise
        if writes and not db.in_transaction:
            raise _no_transaction()


class PostgresFence(DatabaseFence):
    """A fence for PostgreSQL 13 or newer. `db` is a connection of psycopg 3, psycopg2 or Django."""

    SCHEMA = files(__package__).joinpath("postgres.sql").read_text("utf-8")

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks in your transaction. Call it once for a new database. A second call fails."""
        with db.cursor() as cursor:
            cursor.execute(cls.SCHEMA)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        function = "palisade_admit" if writes else "palisade_claim"
        with _postgres_errors(held), db.cursor() as cursor:
            cursor.execute(f"SELECT {function}(%s, %s, %s, %s)", (self._cluster, held.name, held.slot, held.token))
        if writes and db.info.transaction_status != POSTGRES_IN_TRANSACTION:
            raise _no_transaction()


class AsyncPostgresFence(Fence):
    """Works like `PostgresFence`. `db` is a connection of asyncpg, or an `AsyncConnection` of psycopg 3."""

    @staticmethod
    async def create(db: Any) -> None:
        await db.execute(PostgresFence.SCHEMA)

    async def claim(self, db: Any, held: Held | Sequencer) -> None:
        with self.step(held, writes=False):
            await self._call(db, "palisade_claim", held)

    async def admit(self, db: Any, held: Held | Sequencer) -> None:
        with self.step(held):
            if not await self._call(db, "palisade_admit", held):
                raise _no_transaction()

    async def _call(self, db: Any, function: str, held: Held | Sequencer) -> bool:
        """Returns whether a transaction is still open after the call."""
        values = (self._cluster, held.name, held.slot, held.token)
        is_asyncpg = hasattr(db, "is_in_transaction")
        with _postgres_errors(held):
            if is_asyncpg:
                await db.execute(f"SELECT {function}($1, $2, $3, $4)", *values)
                return bool(db.is_in_transaction())
            await db.execute(f"SELECT {function}(%s, %s, %s, %s)", values)
            return bool(db.info.transaction_status == POSTGRES_IN_TRANSACTION)


def _driver_connection(db: Any) -> Any:
    """Returns the driver's own connection. A wrapper such as Django's has other placeholders and errors than its driver."""
    if hasattr(db, "__aenter__") or hasattr(db, "is_in_transaction"):
        raise TypeError("this fence cannot check tokens through an async connection; for PostgreSQL, use AsyncPostgresFence")
    with contextlib.closing(db.cursor()) as cursor:
        return cursor.connection


@contextlib.contextmanager
def _postgres_errors(held: Held | Sequencer) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        fields: Any = getattr(error, "diag", error)
        match getattr(fields, "sqlstate", None):
            case "PF412":
                # postgres.sql raises PF412 for a stale token, and PF500 for an unsafe setting.
                detail = getattr(fields, "message_detail", None) or fields.detail
                raise _stale(held, json.loads(detail)["mark"]) from None
            case "PF500":
                raise _not_durable("synchronous_commit is off") from error
            case "42883" | "42P01":  # The function or the table is missing.
                raise _no_marks() from error
            case "40001" | "40P01" | "55P03":  # These are a serialization failure, a deadlock and a lock timeout.
                raise _contended() from error
        raise


def _stale(held: Held | Sequencer, mark: int) -> StaleToken:
    return StaleToken(held.name, slot=held.slot, presented=held.token, lowest_accepted=mark)


def _no_transaction() -> FenceError:
    detail = "`admit` ran outside a transaction, so a newer holder could write between the check and your write"
    return FenceError("CANNOT_DECIDE", detail, "Begin a transaction first.")


def _no_marks() -> FenceError:
    advice = "If the data is new, call `create` once. Otherwise the marks are lost, and you must restore them first."
    return FenceError("CANNOT_DECIDE", "the database has no high-water marks", advice)


def _not_durable(setting: str) -> FenceError:
    return FenceError("CANNOT_DECIDE", f"{setting}, so a crash could lose the high-water mark", "Change this setting.")


def _contended() -> FenceError:
    return FenceError("CONTENDED", "another write happened at the same time", "Repeat the transaction with the same token.")
