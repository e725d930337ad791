"""Compares tokens in PostgreSQL. postgres.sql does the comparison."""

import sys
from collections.abc import Sequence
from importlib.resources import files
from typing import Any

from .._held import Held
from ._databases import AttachableFence, DatabaseFence, _driver_connection
from ._fence import is_pattern
from ._holds import notes_of
from ._link import Link
from ._postgres_link import (
    FIND_SCHEMA,
    POSTGRES_IN_TRANSACTION,
    PostgresLink,
    _postgres_errors,
    _text,
    _texts,
    address_of,
    first_value,
    prefix_of,
    token_argument,
    tuple_rows,
)
from ._sequencer import Sequencer
from ._store_errors import _no_transaction

# Without this setting, the schema also succeeds if the marks exist, and then replaces the functions.
MUST_BE_NEW = "SET LOCAL palisade.must_be_new = 'on'; "
FENCES_DDL = """SELECT 1 FROM pg_catalog.pg_event_trigger JOIN pg_catalog.pg_proc AS f ON f.oid = evtfoid
    WHERE proname = 'palisade_check_ddl' AND evtenabled IN ('A', 'O')"""
UNFENCED_DDL = (
    "palisade: DDL is not fenced, so a stale job could still drop or alter these tables; "
    "`palisade fence status` says how a superuser can change that"
)
OTHER_DRIVERS = {"sqlite3", "pymysql", "MySQLdb", "mysql"}


class PostgresFence(DatabaseFence):
    """A fence for PostgreSQL 13 or newer. `db` is a connection of psycopg 3, psycopg2, SQLAlchemy or Django, or a session."""

    _KIND = "postgres"
    SCHEMA = files(__package__).joinpath("postgres.sql").read_text("utf-8")

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks in your transaction. Call it once for a new database. A second call fails."""
        _migration_link(db).run(MUST_BE_NEW + cls.SCHEMA)

    @classmethod
    def install(cls, db: Any) -> None:
        """Creates or upgrades the table and the functions in your transaction, for example in a migration. It keeps the marks."""
        _migration_link(db).run(cls.SCHEMA)

    def report_tables(self, db: Any, *tables: str, roles: Sequence[str] = ()) -> None:
        """The step before `protect_tables`: the tables reject stale tokens, but only count the writes without one.

        `palisade fence status` shows the counts. A table that enforces its rule stays so, until you call `unprotect_tables`.
        """
        self._set_rule(db, "palisade_report_tables", tables, roles)

    def protect_tables(self, db: Any, *tables: str, roles: Sequence[str] = ()) -> None:
        """Makes the tables refuse each write without a current token of this fence's locks. With `roles`, only these need one."""
        self._set_rule(db, "palisade_fence_tables", tables, roles)

    @staticmethod
    def unprotect_tables(db: Any, *tables: str) -> None:
        """Undoes `report_tables` and `protect_tables`, for example to reverse a migration. The high-water marks stay."""
        _migration_link(db).run(f"SELECT palisade_unprotect_tables({_texts(tables)})")

    def _set_rule(self, db: Any, function: str, tables: Sequence[str], roles: Sequence[str]) -> None:
        if isinstance(roles, str):
            roles = [roles]
        link = _migration_link(db)
        locks = sorted(self._locks)
        groups = [f"{lock}/shards" for lock in locks if not is_pattern(lock)]
        cluster = self._protecting_cluster()
        link.run(f"SELECT {function}({_texts(tables)}, {_text(cluster)}, {_texts(locks + groups)}, {_texts(roles)})")
        # Alembic's usual setup disables other loggers, and a filter could turn a warning into an error.
        if not link.run(FENCES_DDL):
            print(UNFENCED_DDL, file=sys.stderr)

    def protect(self, db: Any, *tables: str) -> None:
        """Prefer `protect_tables`. With this, a session without a token may drop the tables, and rebuilt ones are unprotected."""
        cluster, locks = self._protected_by()
        groups = [f"{lock}/shards" for lock in locks]
        arguments = ", ".join(map(_text, [cluster, *locks, *groups]))
        link = _migration_link(db)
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
        token = token_argument(function, held, "$4::bigint" if is_asyncpg else "%s")
        with _postgres_errors(held):
            function = await _prefix(db, held) + function
            if is_asyncpg:
                await db.execute(f"SELECT {function}($1, $2, $3, {token})", *values)
                return bool(db.is_in_transaction())
            await db.execute(f"SELECT {function.replace('%', '%%')}(%s, %s, %s, {token})", values)
            return bool(db.info.transaction_status == POSTGRES_IN_TRANSACTION)


def _migration_link(db: Any) -> PostgresLink:
    raw = _driver_connection(db)
    if others := OTHER_DRIVERS & {kind.__module__.partition(".")[0] for kind in type(raw).__mro__}:
        raise TypeError(f"a PostgresFence needs PostgreSQL, but this connection comes from {others.pop()}; skip this step there")
    return PostgresLink(raw)


async def _prefix(db: Any, held: Held | Sequencer) -> str:
    key = ("schema", address_of(db))
    if not notes_of(held).get(key):
        notes_of(held)[key] = prefix_of(first_value(await _rows(db, FIND_SCHEMA)))
    return str(notes_of(held)[key])


async def _rows(db: Any, sql: str) -> Any:
    if hasattr(db, "is_in_transaction"):
        return await db.fetch(sql)
    async with db.cursor(row_factory=tuple_rows) as cursor:
        await cursor.execute(sql, prepare=False)
        return await cursor.fetchall()
