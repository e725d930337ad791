"""Attaches a hold to a driver's own connection, so that the program can go on using the same variable."""

import contextlib
import functools
from collections.abc import Iterator
from typing import Any

from ._errors import refused
from ._gate import Attachment, Gate
from ._proxies import UNCHECKABLE, FencedConnection
from ._sqlite_in_place import guard_sqlite

REPLACED = ("cursor", "commit", "rollback", "transaction", "query", "begin", "start_transaction", "autocommit", "ping")
# An attribute that each driver for the store has.
SIGNS = {"postgres": "tpc_begin", "mysql": "ping", "sqlite": "set_authorizer"}

# The attachments of each connection, by its ID. Some connections support no weak reference and no attribute.
_attached: dict[int, tuple[list[Attachment], Any]] = {}


@contextlib.contextmanager
def attach_plain(target: Any, attachment: Attachment) -> Iterator[Any]:
    raw = target._raw if isinstance(target, FencedConnection) else target
    fence: Any = attachment.fence
    if not hasattr(raw, SIGNS[fence._KIND]):
        raise TypeError(f"a {type(fence).__name__} cannot check a connection of {type(raw).__module__}")
    link = fence._link(raw)
    attachment.database = link.address()
    with contextlib.ExitStack() as stack:
        if id(raw) not in _attached:
            _hook(Gate(link, lambda: tuple(_attached[id(raw)][0])), stack)
        attachments, fenced = _attached[id(raw)]
        attachments.append(attachment)
        stack.callback(attachments.remove, attachment)
        fenced._gate.claim()
        if link.STORE == "sqlite" and len(attachments) == 1:
            stack.enter_context(guard_sqlite(fenced._gate))
        yield fenced if link.STORE == "sqlite" else raw
        # The gate doesn't see a commit after the block.
        fenced._gate.check_writes()


def _hook(gate: Gate, stack: contextlib.ExitStack) -> None:
    raw = gate.link.raw
    fenced = FencedConnection(raw, gate)
    _attached[id(raw)] = ([], fenced)
    stack.callback(_attached.pop, id(raw))
    stack.callback(gate.detach)
    if any(kind.__module__ == "psycopg2.extensions" for kind in type(raw).__mro__):
        from ._psycopg2 import guard_psycopg2

        stack.enter_context(guard_psycopg2(gate))
    elif gate.link.STORE != "sqlite":
        for name, method in _replacements(fenced).items():
            vars(raw)[name] = method
            stack.callback(vars(raw).pop, name)


def _replacements(fenced: FencedConnection) -> dict[str, Any]:
    kind = type(fenced._raw)
    methods = {name: getattr(fenced, name) for name in REPLACED if callable(getattr(kind, name, None))}
    # psycopg 3 calls `_start_query` for each cursor, also for one that the fence hasn't made.
    for name in (*UNCHECKABLE, "_start_query"):
        if callable(getattr(kind, name, None)):
            methods[name] = functools.partial(_only_for_the_driver, fenced._gate, name)
    return methods


def _only_for_the_driver(gate: Gate, name: str, /, *arguments: Any, **named: Any) -> Any:
    if gate.is_busy:
        return gate.link.own(name)(*arguments, **named)
    if name == "_start_query":
        raise refused("this cursor", "Call `cursor()` inside the block.")
    raise refused(f"`{name}`")
