"""What the fences for all databases share. The SQL files next to this one compare the tokens, and no driver is imported."""

import contextlib
from typing import Any, TypeVar

from .._client import connect
from .._held import Held
from ._attach import Attached
from ._errors import FenceError, StaleToken
from ._fence import Fence, is_pattern
from ._link import Link
from ._proxies import FencedConnection
from ._sequencer import Sequencer

T = TypeVar("T")


class AttachableFence(Fence):
    def attach(self, target: T, held: Held | Sequencer) -> Attached[T]:
        """Returns a context manager, in whose block each transaction through `target` checks the token.

        `target` is an engine, session or connection of SQLAlchemy, also for asyncio, Django's connection, a pool of psycopg or
        asyncpg, or a plain connection. The fence claims before the first statement, and refuses what it can't check.
        Use the value of the block as `target`.
        """
        return Attached(self, target, held)

    def _link(self, db: Any) -> Link:
        raise NotImplementedError

    def _protected_by(self) -> tuple[str, list[str]]:
        """Returns the cluster ID and the locks for the triggers of a table."""
        if patterns := sorted(filter(is_pattern, self._locks)):
            raise ValueError(f"triggers need whole lock names, but {patterns[0]} is a pattern")
        return self._cluster or connect().cluster_id(), sorted(self._locks)


class DatabaseFence(AttachableFence):
    def claim(self, db: Any, held: Held | Sequencer) -> None:
        """Moves the high-water mark up to the token, so that earlier holders can't write. Commit this before you read."""
        with self.step(held, writes=False):
            self._compare(db, held, writes=False)

    def admit(self, db: Any, held: Held | Sequencer) -> None:
        """Checks the token at the start of a transaction that writes. Raises `StaleToken` if there is a newer holder."""
        with self.step(held):
            self._compare(db, held, writes=True)

    def _compare(self, db: Any, held: Held | Sequencer, *, writes: bool) -> None:
        raise NotImplementedError


def _driver_connection(db: Any) -> Any:
    """Returns the driver's own connection. A wrapper such as Django's has other placeholders and errors than its driver."""
    db = _with_cursors(db)
    if hasattr(db, "run_async"):
        return db
    with contextlib.closing(db.cursor()) as cursor:
        return _bare(cursor.connection)


def _with_cursors(db: Any) -> Any:
    """Returns the DB-API connection of a session, of a connection of SQLAlchemy or Django, or of a schema editor."""
    if hasattr(db, "run_sync"):
        raise TypeError("this method is not async; use `await db.run_sync(fence.METHOD, held)`, or AsyncPostgresFence")
    _refuse_async(db)
    if hasattr(db, "get_bind"):
        db = db.connection()
    elif hasattr(db, "collect_sql"):
        db = db.connection
    if hasattr(db, "exec_driver_sql"):
        # Otherwise SQLAlchemy would know of no transaction, and skip the commit.
        if not db.in_transaction():
            db.begin()
        return _bare(db.connection.dbapi_connection)
    if hasattr(db, "ensure_connection"):
        db.ensure_connection()
        return _bare(db.connection)
    if not hasattr(db, "cursor"):
        raise TypeError(f"this needs a connection or a session, but got {type(db).__name__}")
    return _bare(db)


def _bare(db: Any) -> Any:
    return db._raw if isinstance(db, FencedConnection) else db


def _refuse_async(db: Any) -> None:
    if hasattr(db, "__aenter__") or hasattr(db, "is_in_transaction"):
        raise TypeError("this fence cannot check tokens through an async connection; for PostgreSQL, use AsyncPostgresFence")


def _stale(held: Held | Sequencer, mark: int) -> StaleToken:
    return StaleToken(held.name, slot=held.slot, presented=held.token, lowest_accepted=mark)


def _no_transaction() -> FenceError:
    detail = "the check ran outside a transaction, so a newer holder could write between the check and your write"
    return FenceError("CANNOT_DECIDE", detail, "Begin a transaction first.")


def _no_marks() -> FenceError:
    advice = "If the data is new, call `create` once. Otherwise the marks are lost, and you must restore them first."
    return FenceError("CANNOT_DECIDE", "the database has no high-water marks", advice)


def _no_claim(held: Held | Sequencer) -> FenceError:
    detail = f"token {held.token} of {held.name} has not claimed the database"
    return FenceError("CANNOT_DECIDE", detail, "Call `claim` and commit it, before you read.")


def _no_share() -> FenceError:
    advice = "If the data is new, call `create` once. If an earlier release set up the database, run `SCHEMA` to upgrade it."
    return FenceError("CANNOT_DECIDE", "the database has no `palisade_share`", advice)


def _unsafe(message: str) -> FenceError:
    """`message` names the setting, and says that a crash could lose the mark."""
    return FenceError("CANNOT_DECIDE", message.removeprefix("palisade: "), "Change this setting or table.")


def _malformed(message: str) -> FenceError:
    return FenceError("MALFORMED", message.removeprefix("palisade: "), "Pass the grant as you got it from the cluster.")


def _contended() -> FenceError:
    return FenceError("CONTENDED", "another write happened at the same time", "Repeat the transaction with the same token.")
