"""Sends the calls of an attached psycopg2 connection, and those of all its cursors, through its `Gate`.

The objects of psycopg2 are written in C, and a program can make cursors of any subclass. So the hooks replace methods of the two
base classes. For a connection that isn't attached, they only call the original method.
"""

import functools
import gc
import weakref
from collections.abc import Callable
from types import BuiltinMethodType
from typing import Any

from psycopg2.extensions import connection, cursor  # type: ignore[import-untyped]

from . import _patches
from ._errors import refused
from ._gate import Gate, gates
from ._proxies import BUILDING, EXECUTING, UNCHECKABLE, text_of


@functools.cache
def hook_psycopg2() -> None:
    for name in (*EXECUTING, *BUILDING):
        _replace(cursor, name, _execute)
    for name in ("commit", "rollback"):
        _replace(connection, name, _end)
    for name in ("close", "reset"):
        _replace(connection, name, _close)
    _replace(connection, "lobject", _open_large_object)
    for name in UNCHECKABLE.intersection(vars(connection)) - {"lobject"}:
        _replace(connection, name, _refuse)


@functools.cache
def _stored_methods() -> list[weakref.ref[Any]]:
    """Returns the methods of cursors that the program has stored before the hooks existed. Their calls skip the gate."""
    methods = (each for each in gc.get_objects() if type(each) is BuiltinMethodType and each.__name__ in (*EXECUTING, *BUILDING))
    return [weakref.ref(method) for method in methods if isinstance(method.__self__, cursor)]


def refuse_stored_methods(raw: object) -> None:
    for reference in _stored_methods():
        method = reference()
        if method and method.__self__.connection is raw and not method.__self__.closed:
            raise refused(
                f"a stored `cursor.{method.__name__}`", "Store the cursor instead, or look up its method inside the fenced scope."
            )


def _replace(kind: type, name: str, fenced: Callable[..., Any]) -> None:
    original = getattr(kind, name)

    @functools.wraps(original)
    def call(target: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = gates.get(id(target if kind is connection else target.connection))
        if gate is None or not gate.is_active() or gate.has_called():
            return original(target, *arguments, **named)
        return fenced(gate, original, target, *arguments, **named)

    (_patches.PSYCOPG2_CONNECTION if kind is connection else _patches.PSYCOPG2_CURSOR).install(kind, name, call)


def _execute(gate: Gate, method: Any, target: Any, /, *arguments: Any, **named: Any) -> Any:
    return gate.run_statement(text_of(gate, method.__name__, arguments, named), lambda: method(target, *arguments, **named))


def _end(gate: Gate, method: Any, _target: Any) -> None:
    gate.end(method.__name__)


def _close(gate: Gate, method: Any, target: Any) -> None:
    try:
        method(target)
    finally:
        gate.close()


def _open_large_object(gate: Gate, method: Any, /, *arguments: Any, **named: Any) -> Any:
    """A large object stays open only in the transaction that this checks."""
    with gate.statement(lambda: "SELECT lo_open()"):
        return method(*arguments, **named)


def _refuse(_gate: Gate, method: Any, /, *_: Any, **__: Any) -> None:
    raise refused(f"`{method.__name__}`")
