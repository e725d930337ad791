"""Attaches a hold to an `AsyncConnection` of psycopg 3. The hooks are on its classes, so they also see earlier cursors."""

import contextlib
import functools
import weakref
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any

from psycopg import AsyncConnection, AsyncCursor, AsyncServerCursor
from psycopg.rows import tuple_row

from . import _patches
from ._async_gate import Adapter, AsyncGate, active_gate, attach_connection, entered
from ._attachment import Attachment
from ._context import installing
from ._errors import refused
from ._proxies import text_of
from ._psycopg import _command


class PsycopgAdapter(Adapter):
    def __init__(self, connection: Any) -> None:
        super().__init__(connection)
        self._connection = weakref.ref(connection)

    @property
    def autocommit(self) -> bool:
        return bool(self.driver_connection.autocommit)

    @property
    def _pipeline(self) -> Any:
        return self.driver_connection._pipeline

    @staticmethod
    def pool_of(connection: Any) -> object:
        return getattr(connection, "_pool", None)

    async def connect(self) -> Any:
        info = self.driver_connection.info
        server = {"host": info.host, "port": info.port, "dbname": info.dbname, "user": info.user, "password": info.password}
        return await AsyncConnection.connect(**info.get_parameters() | server)

    async def count_rows(self, sql: str) -> int:
        # psycopg prepares a repeated statement under a name, which PgBouncer may not know on the next connection.
        cursor = await self.driver_connection.cursor(row_factory=tuple_row).execute(sql, prepare=False)
        cursor.nextset()
        return int(cursor.rowcount)

    def cursor(self) -> "CursorAdapter":
        return CursorAdapter(self)

    def commit(self) -> None:
        self.wait(self.driver_connection.commit())

    def rollback(self) -> None:
        self.wait(self.driver_connection.rollback())

    def _exec_command(self, *arguments: Any, **named: Any) -> Any:
        connection: Any = self._connection()
        return type(connection)._exec_command(connection, *arguments, **named)

    def hook(self, gate: AsyncGate) -> None:
        """Follows the end of a `transaction()` that began before the block."""

        async def wait(*arguments: Any, **named: Any) -> Any:
            connection: Any = self._connection()
            result = await type(connection).wait(connection, *arguments, **named)
            await gate.link.wait_for_records()
            return result

        _patches.ASYNC_CONNECTION.install(self._connection(), "_exec_command", functools.partial(_command, gate))
        _patches.ASYNC_CONNECTION.install(self._connection(), "wait", wait)


class CursorAdapter:
    def __init__(self, adapter: Adapter) -> None:
        self._wait = adapter.wait
        self._cursor = adapter.driver_connection.cursor(row_factory=tuple_row)

    @property
    def rowcount(self) -> int:
        return int(self._cursor.rowcount)

    def execute(self, sql: str) -> None:
        self._wait(self._cursor.execute(sql, prepare=False))

    def fetchall(self) -> Any:
        return self._wait(self._cursor.fetchall())

    def close(self) -> None:
        self._wait(self._cursor.close())


class TransactionAdapter(contextlib.AbstractContextManager[Any]):
    def __init__(self, adapter: Adapter, manager: contextlib.AbstractAsyncContextManager[Any]) -> None:
        self._adapter = adapter
        self._manager = manager

    def __enter__(self) -> Any:
        return self._adapter.wait(self._manager.__aenter__())

    def __exit__(self, *error: Any) -> Any:
        return self._adapter.wait(self._manager.__aexit__(*error))


@contextlib.contextmanager
def attach_psycopg_async(target: Any, attachment: Attachment) -> Iterator[Any]:
    with installing:
        hook_async_classes()
    with attach_connection(target, PsycopgAdapter, attachment):
        yield target


@functools.cache
def hook_async_classes() -> None:
    _replace_async(_patches.ASYNC_CURSOR, AsyncCursor, "execute", _execute)
    _replace_async(_patches.ASYNC_CURSOR, AsyncCursor, "executemany", _execute)
    _replace_async(_patches.ASYNC_SERVER_CURSOR, AsyncServerCursor, "execute", _execute)
    for name in {"fetchone", "fetchmany", "fetchall", "__anext__"}.intersection(vars(AsyncServerCursor)):
        _replace_async(_patches.ASYNC_SERVER_CURSOR, AsyncServerCursor, name, _fetch)
    _replace_async(_patches.ASYNC_CONNECTION, AsyncConnection, "commit", lambda gate, _: gate.call(gate.end, "commit"))
    _replace_async(_patches.ASYNC_CONNECTION, AsyncConnection, "rollback", lambda gate, _: gate.call(gate.end, "rollback"))
    _replace_async(_patches.ASYNC_CONNECTION, AsyncConnection, "close", _close)
    for name in ("tpc_begin", "tpc_prepare", "tpc_commit"):
        _replace_async(_patches.ASYNC_CONNECTION, AsyncConnection, name, _refuse)
    _replace(_patches.ASYNC_CURSOR, AsyncCursor, "copy", _copy)
    _replace(_patches.ASYNC_CURSOR, AsyncCursor, "stream", _stream)
    _replace(_patches.ASYNC_CONNECTION, AsyncConnection, "transaction", _transaction)


Send = functools.partial[Any]
Fenced = Callable[[AsyncGate, Send], Any]


def _replace(patch: _patches.Patch, kind: type, name: str, fenced: Fenced) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    def call(owner: Any, /, *arguments: Any, **named: Any) -> Any:
        if gate := active_gate(owner.connection, PsycopgAdapter):
            return fenced(gate, functools.partial(original, owner, *arguments, **named))
        return original(owner, *arguments, **named)

    patch.install(kind, name, call)


def _replace_async(patch: _patches.Patch, kind: type, name: str, fenced: Fenced) -> None:
    """Works like `_replace`, but looks for the gate in the task that awaits."""
    _replace(patch, kind, name, fenced)
    choose = getattr(kind, name)

    @functools.wraps(choose)
    async def call(*arguments: Any, **named: Any) -> Any:
        return await choose(*arguments, **named)

    patch.install(kind, name, call)


def _text(gate: AsyncGate, send: Send) -> Callable[[], str]:
    return text_of(gate, "execute", send.args[1:], send.keywords)


async def _execute(gate: AsyncGate, send: Send) -> Any:
    return await gate.execute(_text(gate, send), send)


async def _fetch(gate: AsyncGate, send: Send) -> Any:
    """A cursor that the program has declared in SQL begins with a fetch."""
    return await (send() if send.args[0].pgresult else gate.execute(lambda: "FETCH", send))


@contextlib.asynccontextmanager
async def _copy(gate: AsyncGate, send: Send) -> AsyncIterator[Any]:
    async with gate.turn, entered(gate.statement(_text(gate, send)), gate.step), send() as copy:
        yield copy


async def _stream(gate: AsyncGate, send: Send) -> AsyncIterator[Any]:
    async with gate.turn, entered(gate.statement(_text(gate, send)), gate.step), contextlib.aclosing(send()) as rows:
        async for row in rows:
            yield row


def _transaction(gate: AsyncGate, send: Send) -> Any:
    return entered(gate.block(TransactionAdapter(gate.link.raw, send())), gate.call)


async def _close(gate: AsyncGate, send: Send) -> None:
    await send()
    # A pool with `close_returns` has rolled back, and may have lent the connection again.
    if gate.link.driver.closed:
        gate.close()
        await gate.link.wait_for_records()


def _refuse(_gate: AsyncGate, send: Send) -> None:
    raise refused(f"`{send.func.__name__}`")
