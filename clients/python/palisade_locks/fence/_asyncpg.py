"""Attaches a hold to a pool or a connection of asyncpg. Its objects take no attributes, so the hooks are on their classes."""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

from asyncpg import Connection, InvalidCachedStatementError, Pool, Record, connect_utils
from asyncpg.cursor import BaseCursor, Cursor
from asyncpg.pool import PoolConnectionHolder
from asyncpg.prepared_stmt import PreparedStatement

from . import _patches
from ._async_gate import Adapter, active_gate, attach_connection, detach_method, gates
from ._attachment import Attachment
from ._context import in_context, installing
from ._patches import unwrapped


class AsyncpgAdapter(Adapter):
    autocommit = True

    @staticmethod
    def pool_of(connection: Any) -> object:
        proxy = connection._proxy
        return None if proxy is None else proxy._holder._pool

    async def connect(self) -> Any:
        own = self.driver_connection
        settings = {"addr": own._addr, "loop": own._loop, "params": own._params, "config": own._config}
        return await connect_utils._connect_addr(**settings, connection_class=Connection, record_class=Record)

    async def count_rows(self, sql: str) -> int:
        # A program behind PgBouncer turns this cache off if it can't use prepared statements.
        if self.driver_connection._stmt_cache_enabled and sql.startswith("SELECT"):
            return len(await self.driver_connection.fetch(sql))
        status = await self.driver_connection.execute(sql)
        return int(status.split()[1]) if status.startswith("SELECT ") else 0

    def cursor(self) -> "CursorAdapter":
        return CursorAdapter(self)

    def commit(self) -> None:
        self.wait(self.count_rows("COMMIT"))

    def rollback(self) -> None:
        self.wait(self.count_rows("ROLLBACK"))


class CursorAdapter:
    def __init__(self, adapter: Adapter) -> None:
        self._adapter = adapter

    def execute(self, sql: str) -> None:
        self._rows = self._adapter.run_async(lambda connection: connection.fetch(sql, record_class=Record))
        self.rowcount = len(self._rows)

    def fetchall(self) -> Any:
        return self._rows

    def close(self) -> None:
        pass


@contextlib.contextmanager
def attach_asyncpg(target: Any, attachment: Attachment) -> Iterator[Any]:
    with installing:
        _hook()
    # A pool lends a proxy of its connection.
    connection = unwrapped(getattr(target, "_con", target))
    if isinstance(target, Pool):
        attachment.database = unwrapped(target)
        block = in_context(attachment)
    elif isinstance(connection, Connection):
        block = attach_connection(connection, AsyncpgAdapter, attachment)
    else:
        raise TypeError(f"`attach` needs a pool of asyncpg or a connection that is in use, but got {target!r}")
    with block:
        yield target


@functools.cache
def _hook() -> None:
    for name in ("execute", "_execute", "_executemany", "_copy_in", "_copy_out"):
        _replace(_patches.ASYNCPG_CONNECTION, Connection, name, lambda _, query, *rest, **named: query)
    _replace(_patches.ASYNCPG_CONNECTION, Connection, "copy_records_to_table", lambda *_, **named: "COPY")
    _replace(_patches.ASYNCPG_STATEMENT, PreparedStatement, "_PreparedStatement__do_execute", _prepared_text)
    for name in ("_bind", "_bind_exec", "_exec"):
        _replace(_patches.ASYNCPG_BASE_CURSOR, BaseCursor, name, _prepared_text)
    _replace(_patches.ASYNCPG_CURSOR, Cursor, "forward", _prepared_text)
    for name in ("acquire", "release"):
        detach_method(_patches.ASYNCPG_POOL, PoolConnectionHolder, name)
    _patches.ASYNCPG_CONNECTION.wrap(Connection, "_cleanup", _clean_up)


def _prepared_text(statement: Any, /, *_: object, **named: object) -> str:
    return str(statement._query)


def _replace(patch: _patches.Patch, kind: type, name: str, text_of: Callable[..., str]) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    async def call(owner: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = active_gate(owner if kind is Connection else owner._connection, AsyncpgAdapter)
        if gate is None:
            return await original(owner, *arguments, **named)
        text = functools.partial(text_of, owner, *arguments, **named)
        send = functools.partial(original, owner, *arguments, **named)
        try:
            return await gate.execute(text, send)
        except InvalidCachedStatementError:
            # After a change of the schema, asyncpg repeats a lone statement. It couldn't in the transaction of the fence.
            if name not in ("execute", "_execute", "_executemany") or owner.is_in_transaction():
                raise
        return await gate.execute(text, send)

    patch.install(kind, name, call)


def _clean_up(original: Callable[[Any], None], connection: Any) -> None:
    if gate := gates.get(id(connection)):
        gate.close()
    original(connection)
