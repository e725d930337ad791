"""Sends the statements of all cursors of psycopg 3 through the `Gate` of their connection, if it has one."""

import contextlib
import functools
from collections.abc import Callable, Generator, Iterator
from typing import Any

from psycopg import Cursor, ServerCursor

from .._errors import PalisadeError
from ._gate import Gate, gates
from ._proxies import text_of


def hook_psycopg(gate: Gate) -> None:
    _hook_cursors()
    vars(gate.link.raw)["_exec_command"] = functools.partial(_command, gate)


@functools.cache
def _hook_cursors() -> None:
    _replace(Cursor, "execute", Gate.run_statement)
    _replace(Cursor, "executemany", Gate.run_statement)
    _replace(Cursor, "copy", _copy)
    _replace(Cursor, "stream", _stream)
    _replace(ServerCursor, "execute", Gate.run_statement)
    for name in {"fetchone", "fetchmany", "fetchall", "__next__"}.intersection(vars(ServerCursor)):
        _replace_fetch(name)


def _replace_fetch(name: str) -> None:
    """A cursor that a function has declared begins with a fetch."""
    original = getattr(ServerCursor, name)

    @functools.wraps(original)
    def call(cursor: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = None if cursor.pgresult else gates.get(id(cursor.connection))
        with gate.statement(lambda: "FETCH") if gate else contextlib.nullcontext():
            return original(cursor, *arguments, **named)

    setattr(ServerCursor, name, call)


def _replace(kind: type, name: str, fenced: Callable[..., Any]) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    def call(cursor: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = gates.get(id(cursor.connection))
        if gate is None or not gate.is_active():
            return original(cursor, *arguments, **named)
        return fenced(gate, text_of(gate, name, arguments, named), lambda: original(cursor, *arguments, **named))

    setattr(kind, name, call)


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
