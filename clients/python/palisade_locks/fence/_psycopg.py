"""Sends the statements of all cursors of psycopg 3 through the `Gate` of their connection, if it has one."""

import contextlib
import functools
from collections.abc import Callable, Generator, Iterator
from typing import Any

from psycopg import Cursor, ServerCursor

from .._errors import PalisadeError
from . import _patches
from ._gate import Gate, gate_of
from ._proxies import text_of


def hook_psycopg(gate: Gate) -> None:
    _hook_cursors()
    _patches.PSYCOPG_CONNECTION.install(gate.link.raw, "_exec_command", functools.partial(_command, gate))


@functools.cache
def _hook_cursors() -> None:
    _replace(_patches.PSYCOPG_CURSOR, Cursor, "execute", Gate.run_statement)
    _replace(_patches.PSYCOPG_CURSOR, Cursor, "executemany", Gate.run_statement)
    _replace(_patches.PSYCOPG_CURSOR, Cursor, "copy", _copy)
    _replace(_patches.PSYCOPG_CURSOR, Cursor, "stream", _stream)
    _replace(_patches.PSYCOPG_SERVER_CURSOR, ServerCursor, "execute", Gate.run_statement)
    for name in {"fetchone", "fetchmany", "fetchall", "__next__"}.intersection(vars(ServerCursor)):
        _replace_fetch(name)


def _replace_fetch(name: str) -> None:
    """A cursor that a function has declared begins with a fetch."""
    original = getattr(ServerCursor, name)

    @functools.wraps(original)
    def call(cursor: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = None if cursor.pgresult else gate_of(cursor.connection)
        with gate.statement(lambda: "FETCH") if gate else contextlib.nullcontext():
            return original(cursor, *arguments, **named)

    _patches.PSYCOPG_SERVER_CURSOR.install(ServerCursor, name, call)


def _replace(patch: _patches.Patch, kind: type, name: str, fenced: Callable[..., Any]) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    def call(cursor: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = gate_of(cursor.connection)
        if gate is None or not gate.is_active():
            return original(cursor, *arguments, **named)
        return fenced(gate, text_of(gate, name, arguments, named), lambda: original(cursor, *arguments, **named))

    patch.install(kind, name, call)


@contextlib.contextmanager
def _copy(gate: Gate, text: Callable[[], str], run: Callable[[], Any]) -> Iterator[Any]:
    with gate.statement(text), run() as copy:
        yield copy


def _stream(gate: Gate, text: Callable[[], str], run: Callable[[], Any]) -> Iterator[Any]:
    with gate.statement(text):
        yield from run()


def _command(gate: Gate, command: Any, /, *arguments: Any, **named: Any) -> Any:
    sending = gate.link.own("_exec_command")(command, *arguments, **named)
    if gate.is_busy or not isinstance(command, bytes) or not gate.is_active():
        return sending
    return _observe(gate, command.decode(errors="replace"), sending)


def _observe(gate: Gate, sql: str, sending: Generator[Any, Any, Any]) -> Generator[Any, Any, Any]:
    """Follows the end of a `transaction()` that began before the block."""
    try:
        if sql == "COMMIT":
            gate.check_commit()
    except PalisadeError:
        yield from _command(gate, b"ROLLBACK")
        raise
    with gate.observe(sql):
        result = yield from sending
        if pipeline := gate.link.raw._pipeline:
            yield from pipeline._sync_gen()
    return result
