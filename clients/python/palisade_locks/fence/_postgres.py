"""Compares tokens in PostgreSQL. postgres.sql does the comparison."""

import contextlib
import json
from collections.abc import Iterator, Sequence
from importlib.resources import files
from typing import Any

from .._client import connect
from .._held import Held
from ._databases import (
    AttachableFence,
    DatabaseFence,
    _contended,
    _driver_connection,
    _malformed,
    _no_claim,
    _no_marks,
    _no_share,
    _no_transaction,
    _stale,
    _unsafe,
)
from ._fence import is_pattern
from ._link import Link
from ._sequencer import Sequencer

POSTGRES_IN_TRANSACTION = 2
POSTGRES_IN_FAILED_TRANSACTION = 3
PSYCOPG2_HAS_BEGUN = 2
# Without this setting, the schema also succeeds if the marks exist, and then replaces the functions.
MUST_BE_NEW = "SET LOCAL palisade.must_be_new = 'on'; "
HAS_WRITTEN = "SELECT 1 WHERE pg_current_xact_id_if_assigned() IS NOT NULL"


class PostgresFence(DatabaseFence):
    """A fence for PostgreSQL 13 or newer. `db` is a connection of psycopg 3, psycopg2, SQLAlchemy or Django, or a session."""

    _KIND = "postgres"
    SCHEMA = files(__package__).joinpath("postgres.sql").read_text("utf-8")

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks in your transaction. Call it once for a new database. A second call fails."""
        PostgresLink(_driver_connection(db)).run(MUST_BE_NEW + cls.SCHEMA)

    @classmethod
    def install(cls, db: Any) -> None:
        """Creates or upgrades the table and the functions in your transaction, for example in a migration. It keeps the marks."""
        PostgresLink(_driver_connection(db)).run(cls.SCHEMA)

    def protect_tables(self, db: Any, *tables: str, roles: Sequence[str] = ()) -> None:
        """Does what `palisade fence protect` does, for this fence's locks. With `roles`, only these need a token."""
        if isinstance(roles, str):
            roles = [roles]
        cluster, locks = self._cluster or connect().cluster_id(), sorted(self._locks)
        groups = [f"{lock}/shards" for lock in locks if not is_pattern(lock)]
        arguments = f"{_texts(tables)}, {_text(cluster)}, {_texts(locks + groups)}, {_texts(roles)}"
        PostgresLink(_driver_connection(db)).run(f"SELECT palisade_fence_tables({arguments})")

    def protect(self, db: Any, *tables: str) -> None:
        """Works like `protect_tables`, but a session without a token may drop the tables, and a rebuilt one is unprotected."""
        cluster, locks = self._protected_by()
        groups = [f"{lock}/shards" for lock in locks]
        arguments = ", ".join(map(_text, [cluster, *locks, *groups]))
        link = PostgresLink(_driver_connection(db))
        for table in tables:
            link.run(f"SELECT palisade_protect({_text(table)}::regclass, {arguments})")

    def _link(self, db: Any) -> Link:
        return PostgresLink(db)

    def share(self, db: Any, held: Held | Sequencer) -> None:
        """Works like `admit`, but lets the transactions of one holder run side by side. It needs an earlier `claim`."""
        with self.step(held):
            self._check(db, "palisade_share", held)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        if writes:
            self._check(db, "palisade_admit", held)
        else:
            self._call(db, "palisade_claim", held)

    def _check(self, db: Any, function: str, held: Held | Sequencer) -> None:
        if not self._call(db, function, held):
            raise _no_transaction()

    def _call(self, db: Any, function: str, held: Held | Sequencer) -> bool:
        """Returns whether a transaction is still open after the call."""
        return PostgresLink(_driver_connection(db)).call(function, self._cluster_of(held), held)


class AsyncPostgresFence(AttachableFence):
    """Works like `PostgresFence`. `db` is a connection of asyncpg, or an async one of psycopg 3 or SQLAlchemy, or a session."""

    _KIND = "postgres"

    @staticmethod
    async def create(db: Any) -> None:
        await db.execute(MUST_BE_NEW + PostgresFence.SCHEMA)

    async def claim(self, db: Any, held: Held | Sequencer) -> None:
        with self.step(held, writes=False):
            await self._call(db, "palisade_claim", held)

    async def admit(self, db: Any, held: Held | Sequencer) -> None:
        with self.step(held):
            if not await self._call(db, "palisade_admit", held):
                raise _no_transaction()

    async def share(self, db: Any, held: Held | Sequencer) -> None:
        with self.step(held):
            if not await self._call(db, "palisade_share", held):
                raise _no_transaction()

    def _link(self, db: Any) -> Link:
        return PostgresLink(db)

    async def _call(self, db: Any, function: str, held: Held | Sequencer) -> bool:
        """Returns whether a transaction is still open after the call."""
        cluster = self._cluster_of(held)
        if hasattr(db, "run_sync"):
            return bool(await db.run_sync(lambda own: PostgresLink(_driver_connection(own)).call(function, cluster, held)))
        values = (cluster, held.name, held.slot, held.token)
        is_asyncpg = hasattr(db, "is_in_transaction")
        with _postgres_errors(held):
            if is_asyncpg:
                await db.execute(f"SELECT {function}($1, $2, $3, $4)", *values)
                return bool(db.is_in_transaction())
            await db.execute(f"SELECT {function}(%s, %s, %s, %s)", values)
            return bool(db.info.transaction_status == POSTGRES_IN_TRANSACTION)


class PostgresLink(Link):
    STORE = "postgres"
    KNOWS_ROLLBACKS = True

    def in_transaction(self) -> bool:
        return self._status() in (POSTGRES_IN_TRANSACTION, POSTGRES_IN_FAILED_TRANSACTION)

    def _status(self) -> int | None:
        driver = self.driver
        if hasattr(driver, "pgconn"):
            return int(driver.pgconn.transaction_status)
        if hasattr(driver, "is_in_transaction"):
            return POSTGRES_IN_TRANSACTION if not driver.is_closed() and driver.is_in_transaction() else None
        return None if driver.closed else int(driver.info.transaction_status)

    def begins_itself(self, sql: str) -> bool:
        return not self.raw.autocommit

    def has_written(self) -> bool:
        # A failed transaction can't commit.
        return self._status() == POSTGRES_IN_TRANSACTION and self.run(HAS_WRITTEN) == 1

    def address(self) -> object:
        return getattr(self.driver, "dsn", None) or self.driver.info.dsn

    def run(self, sql: str) -> int:
        with contextlib.closing(self.own("cursor")()) as cursor:
            # psycopg 3 prepares a repeated statement under a name, which PgBouncer may not know on the next connection.
            options = {"prepare": False} if self.driver is self.raw and hasattr(self.raw, "prepare_threshold") else {}
            cursor.execute(sql, **options)
            return int(cursor.rowcount)

    def begin(self) -> bool:
        self.run("BEGIN")
        # Inside `with connection:`, psycopg2 begins a transaction even in autocommit mode, and commits it at the end.
        return not (self.raw.autocommit and getattr(self.driver, "status", None) == PSYCOPG2_HAS_BEGUN)

    def claim(self, fence: Any, held: Held | Sequencer) -> None:
        try:
            if self.raw.autocommit:
                self.run("BEGIN")
            self.run("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE")
            self.call("palisade_claim", fence._cluster_of(held), held)
            self.end("commit")
        except BaseException:
            self.abandon()
            raise

    def check(self, fence: Any, held: Held | Sequencer) -> bool:
        share = _function_call("palisade_share", fence._cluster_of(held), held)
        sql = f"SELECT {share} WHERE current_setting('transaction_read_only') = 'off'"
        with _postgres_errors(held):
            return (self._begin_with(sql) if self._sends_begin_first() else self.run(sql)) == 1

    def _sends_begin_first(self) -> bool:
        """Returns whether psycopg 3 would begin a transaction now, and has the private members that `_begin_with` needs."""
        is_known = hasattr(self.raw, "_get_tx_start_command") and getattr(self.raw, "_autocommit", None) is False
        return is_known and not self.in_transaction()

    def _begin_with(self, sql: str) -> int:
        """Works like `run`, but sends the driver's BEGIN in the same text. So the check adds no round trip."""
        self.raw._autocommit = True
        try:
            with self.own("cursor")() as cursor:
                cursor.execute(f"{self.raw._get_tx_start_command().decode()}; {sql}", prepare=False)
                cursor.nextset()
                return int(cursor.rowcount)
        finally:
            self.raw._autocommit = False

    def call(self, function: str, cluster: str, held: Held | Sequencer) -> bool:
        """Returns whether a transaction is still open after the call."""
        with _postgres_errors(held):
            self.run(f"SELECT {_function_call(function, cluster, held)}")
        return self.in_transaction()


def _function_call(function: str, cluster: str, held: Held | Sequencer) -> str:
    return f"{function}({_text(cluster)}, {_text(held.name)}, {int(held.slot)}, {int(held.token)})"


def _text(value: str) -> str:
    """Returns an expression for a text. The drivers have different placeholders, and hex needs no quoting."""
    return f"convert_from(decode('{value.encode().hex()}', 'hex'), 'UTF8')"


def _texts(values: Sequence[str]) -> str:
    return f"ARRAY[{', '.join(map(_text, values))}]::text[]"


@contextlib.contextmanager
def _postgres_errors(held: Held | Sequencer) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        # SQLAlchemy replaces the errors of asyncpg.
        original = error.__cause__ if hasattr(error.__cause__, "sqlstate") else error
        fields: Any = getattr(original, "diag", original)
        message = getattr(fields, "message_primary", None) or str(error)
        match getattr(fields, "sqlstate", None):
            case "PF412":
                # postgres.sql raises PF412 for a stale token, and PF500 for an unsafe setting.
                detail = getattr(fields, "message_detail", None) or fields.detail
                raise _stale(held, json.loads(detail)["mark"]) from error
            case "PF500":
                raise _unsafe(message) from error
            case "PF400":
                raise _malformed(message) from error
            case "PF428":
                raise _no_claim(held) from error
            case "42883" if "palisade_share" in message:
                raise _no_share() from error
            case "42883" | "42P01":  # The function or the table is missing.
                raise _no_marks() from error
            case "40001" | "40P01" | "55P03":  # These are a serialization failure, a deadlock and a lock timeout.
                raise _contended() from error
        raise
