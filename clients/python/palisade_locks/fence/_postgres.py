"""Compares tokens in PostgreSQL. postgres.sql does the comparison."""

import contextlib
import json
from collections.abc import Iterator
from importlib.resources import files
from typing import Any

from .._held import Held
from ._databases import (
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
from ._fence import Fence
from ._sequencer import Sequencer

POSTGRES_IN_TRANSACTION = 2
# Without this setting, the schema also succeeds if the marks exist, and then replaces the functions.
MUST_BE_NEW = "SET LOCAL palisade.must_be_new = 'on'; "


class PostgresFence(DatabaseFence):
    """A fence for PostgreSQL 13 or newer. `db` is a connection of psycopg 3, psycopg2 or Django."""

    SCHEMA = files(__package__).joinpath("postgres.sql").read_text("utf-8")

    @classmethod
    def create(cls, db: Any) -> None:
        """Creates the table of high-water marks in your transaction. Call it once for a new database. A second call fails."""
        with db.cursor() as cursor:
            cursor.execute(MUST_BE_NEW + cls.SCHEMA)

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
        db = _driver_connection(db)
        with _postgres_errors(held), db.cursor() as cursor:
            cursor.execute(f"SELECT {function}(%s, %s, %s, %s)", (self._cluster, held.name, held.slot, held.token))
        return bool(db.info.transaction_status == POSTGRES_IN_TRANSACTION)


class AsyncPostgresFence(Fence):
    """Works like `PostgresFence`. `db` is a connection of asyncpg, or an `AsyncConnection` of psycopg 3."""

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


@contextlib.contextmanager
def _postgres_errors(held: Held | Sequencer) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        fields: Any = getattr(error, "diag", error)
        message = getattr(fields, "message_primary", None) or str(error)
        match getattr(fields, "sqlstate", None):
            case "PF412":
                # postgres.sql raises PF412 for a stale token, and PF500 for an unsafe setting.
                detail = getattr(fields, "message_detail", None) or fields.detail
                raise _stale(held, json.loads(detail)["mark"]) from None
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
