"""Compares tokens in PostgreSQL. postgres.sql does the comparison."""

from collections.abc import Sequence
from importlib.resources import files
from typing import Any

from .._client import connect
from .._held import Held
from ._databases import AttachableFence, DatabaseFence, _driver_connection, _no_transaction
from ._fence import is_pattern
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
    tuple_rows,
)
from ._sequencer import Sequencer

# Without this setting, the schema also succeeds if the marks exist, and then replaces the functions.
MUST_BE_NEW = "SET LOCAL palisade.must_be_new = 'on'; "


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
            function = await _prefix(db, held) + function
            if is_asyncpg:
                await db.execute(f"SELECT {function}($1, $2, $3, $4)", *values)
                return bool(db.is_in_transaction())
            await db.execute(f"SELECT {function.replace('%', '%%')}(%s, %s, %s, %s)", values)
            return bool(db.info.transaction_status == POSTGRES_IN_TRANSACTION)


async def _prefix(db: Any, held: Held | Sequencer) -> str:
    key = ("schema", address_of(db))
    if not held._claims.get(key):
        held._claims[key] = prefix_of(first_value(await _rows(db, FIND_SCHEMA)))
    return str(held._claims[key])


async def _rows(db: Any, sql: str) -> Any:
    if hasattr(db, "is_in_transaction"):
        return await db.fetch(sql)
    async with db.cursor(row_factory=tuple_rows) as cursor:
        await cursor.execute(sql, prepare=False)
        return await cursor.fetchall()
