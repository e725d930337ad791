"""What the fences for all databases share. The SQL files next to this one compare the tokens, and no driver is imported."""

import contextlib
from typing import Any, TypeVar

from .._client import connect
from .._errors import PalisadeError
from .._held import Held
from ._attach import Attached
from ._fence import Fence, is_pattern
from ._link import Link
from ._patches import unwrapped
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
        return self._protecting_cluster(), sorted(self._locks)

    def _protecting_cluster(self) -> str:
        try:
            return self._cluster or connect().cluster_id()
        except PalisadeError as error:
            advice = "Run tests with `palisade dev -- COMMAND`. Otherwise choose a context, or give the fence a `cluster`."
            raise type(error)(error.name, f"protecting a table needs the cluster's ID, but {error.detail}", advice) from None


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
    if not isinstance(db, FencedConnection):
        return unwrapped(db)
    # The gate would otherwise clean up after its last scope later, and remove the token of the caller's own check.
    db._gate.restore_session()
    return unwrapped(db._raw)


def _refuse_async(db: Any) -> None:
    if hasattr(unwrapped(db), "__aenter__") or hasattr(db, "is_in_transaction"):
        raise TypeError("this fence cannot check tokens through an async connection; for PostgreSQL, use AsyncPostgresFence")
