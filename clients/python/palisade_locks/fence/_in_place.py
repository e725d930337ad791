"""Gives a driver's own connection a gate for the rest of its life. Drivers and libraries don't accept a stand-in everywhere.

While the gate isn't active, the hooks only call the driver.
"""

import functools
import weakref
from typing import Any

from . import _patches
from ._attachment import Attachment
from ._context import installing
from ._errors import refused
from ._follower import Find
from ._gate import Gate, gates
from ._patches import unwrapped
from ._proxies import UNCHECKABLE, FencedConnection

# Each connection of psycopg gets its own replacement for this method.
OF_INSTANCE = "_exec_command"

# The methods through which the drivers for MySQL send the program's statements.
SENDING = ("query", "cmd_query", "cmd_query_iter", "cmd_stmt_execute", "begin", "start_transaction")

# This has the same keys as `gates`.
_sources: dict[int, dict[object, Find]] = {}


def postgres_driver(raw: object) -> str | None:
    """Returns the package of a connection, if its cursors can have hooks."""
    kind: type = type(unwrapped(raw))
    return _package_of(kind)


@functools.cache
def _package_of(kind: type) -> str | None:
    packages = {base.__module__.partition(".")[0] for base in kind.__mro__}
    return next(iter(packages & {"psycopg", "psycopg2"}), None)


def hook(raw: Any, attachment: Attachment, source: object, find: Find) -> Gate:
    """Returns the gate of a connection. It applies the attachments of all sources, and `find` returns those of this one."""
    raw = unwrapped(raw)
    key = id(raw)
    if key not in gates:
        with installing:
            if key not in gates:
                _add_gate(raw, attachment)
    _sources[key][source] = find
    return gates[key]


def remove_source(raw: object, source: object) -> None:
    _sources.get(id(unwrapped(raw)), {}).pop(source, None)


def _add_gate(raw: Any, attachment: Attachment) -> None:
    sources: dict[object, Find] = {}
    gate = Gate(attachment.new_link(raw), functools.partial(_find_all, sources))
    gate.link.weaken()
    kind: type = type(raw)
    match postgres_driver(raw):
        case "psycopg2":
            from ._psycopg2 import hook_psycopg2

            hook_psycopg2()
        case "psycopg":
            from ._psycopg import hook_psycopg

            hook_psycopg(gate)
            _replace_methods(_patches.PSYCOPG_CONNECTION, kind)
        case _:
            if not hasattr(kind, "cursor"):
                raise refused(f"a connection behind a proxy of the type {kind.__name__}", "Attach the driver's own connection.")
            _replace_methods(_patches.OTHER_CONNECTION, kind)
    _sources[id(raw)] = sources
    gates[id(raw)] = gate
    weakref.finalize(raw, _forget, id(raw)).atexit = False


def _find_all(sources: dict[object, Find]) -> tuple[Attachment, ...]:
    found: tuple[Attachment, ...] = ()
    for find in tuple(sources.values()):
        found += find()
    return found


def _forget(key: int) -> None:
    del _sources[key]
    gates.pop(key).close()


@functools.cache
def _replace_methods(patch: _patches.Patch, kind: type) -> None:
    for name in patch.names.split():
        if name != OF_INSTANCE and callable(getattr(kind, name, None)):
            _replace(patch, kind, name)


def _replace(patch: _patches.Patch, kind: type, name: str) -> None:
    original = getattr(kind, name)
    is_uncheckable = name in UNCHECKABLE

    @functools.wraps(original)
    def call(raw: Any, /, *arguments: Any, **named: Any) -> Any:
        gate = gates.get(id(raw))
        # A subclass has hooks of its own.
        if gate is None or (is_uncheckable and gate.is_busy) or type(raw) is not kind:
            return original(raw, *arguments, **named)
        if not gate.is_active():
            if name in SENDING:
                gate.restore_session()
            return original(raw, *arguments, **named)
        if name == "_start_query":
            raise refused("this method of a cursor", "Store the cursor instead, or look up its method inside the fenced scope.")
        return getattr(FencedConnection(raw, gate), name)(*arguments, **named)

    patch.install(kind, name, call)
