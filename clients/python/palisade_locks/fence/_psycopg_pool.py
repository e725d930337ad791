"""Attaches a hold to a pool of psycopg 3. A connection gets its gate when a block first uses it."""

import contextlib
import functools
import weakref
from collections.abc import Iterator
from typing import Any

from psycopg import Connection, Cursor, ServerCursor
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from . import _patches
from ._async_gate import detach_method
from ._attachment import Attachment
from ._context import attachments_of, in_context, installing, run_with
from ._in_place import hook
from ._psycopg import _hook_cursors
from ._psycopg_async import hook_async_classes

# These run the pool's own statements and callbacks, which must also work after a loss.
UPKEEP = _patches.PSYCOPG_POOL.names.split()


@contextlib.contextmanager
def attach_psycopg_pool(target: Any, attachment: Attachment) -> Iterator[Any]:
    with installing:
        if isinstance(target, AsyncConnectionPool):
            _hook_async_pools()
        else:
            _hook_pools()
    attachment.database = target
    with in_context(attachment):
        yield target


@functools.cache
def _hook_async_pools() -> None:
    hook_async_classes()
    for name in UPKEEP:
        detach_method(_patches.ASYNC_POOL, AsyncConnectionPool, name)


@functools.cache
def _hook_pools() -> None:
    _hook_cursors()
    # A pool has no list of the connections that it has lent before the block.
    for name in ("execute", "executemany", "copy", "stream"):
        _add_gate_before(_patches.PSYCOPG_CURSOR, Cursor, name)
    for name in {"execute", "fetchone", "fetchmany", "fetchall", "__next__"}.intersection(vars(ServerCursor)):
        _add_gate_before(_patches.PSYCOPG_SERVER_CURSOR, ServerCursor, name)
    for name in ("transaction", "tpc_begin"):
        _add_gate_before(_patches.PSYCOPG_CONNECTION, Connection, name)
    for name in UPKEEP:
        _patches.PSYCOPG_POOL.wrap(ConnectionPool, name, functools.partial(run_with, ()))


def _add_gate_before(patch: _patches.Patch, kind: type, name: str) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    def call(owner: Any, /, *arguments: Any, **named: Any) -> Any:
        # The gate's own hooks may enclose this one, so the call starts again.
        if _add_gate(owner.connection) and kind is Connection:
            return getattr(owner, name)(*arguments, **named)
        return original(owner, *arguments, **named)

    patch.install(kind, name, call)


def _add_gate(connection: Any) -> bool:
    """Returns whether this is the first use of the connection in a block of its pool."""
    attachments = attachments_of(getattr(connection, "_pool", None))
    if not attachments or hasattr(connection, "_palisade_follows_pool"):
        return False
    pool = weakref.ref(connection._pool)
    hook(connection, attachments[0], "pool", lambda: attachments_of(pool()))
    connection._palisade_follows_pool = True
    return True
