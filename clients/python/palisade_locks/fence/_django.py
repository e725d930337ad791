"""Attaches a hold to a database of Django.

Each thread has its own connection object, so the hooks are on its class. A connection of psycopg gets hooks of its own. With other
drivers, the attribute `connection` is a `FencedConnection` while a hold is attached, except in Django's own setup.
"""

import contextlib
import functools
from collections.abc import Callable, Iterator
from typing import Any

from django.conf import settings
from django.db import OperationalError, connections
from django.db.backends.signals import connection_created
from django.db.backends.utils import CursorWrapper

from . import _patches
from ._context import attachments_of, detached, in_context, installing
from ._gate import Attachment, Gate
from ._in_place import hook, postgres_driver
from ._link import CONNECT_SECONDS
from ._proxies import FencedConnection, FencedCursor

STORES = {"postgresql": "postgres", "mysql": "mysql", "sqlite": "sqlite"}


@contextlib.contextmanager
def attach_django(target: Any, attachment: Attachment) -> Iterator[Any]:
    vendor = getattr(target, "vendor", type(target).__name__)
    attachment.require_store(STORES.get(vendor), vendor)
    # `django.db.connection` is a proxy, but its methods are bound to the real object.
    wrapper = target.get_autocommit.__self__
    attachment.database = ("django", wrapper.alias)
    attachment.connect = functools.partial(_bare_connection, wrapper)
    attachment.adopt = functools.partial(_adopt, wrapper.alias)
    _hook_class_of(wrapper)
    try:
        with in_context(attachment):
            # The program may have the driver's connection already.
            _gate_of(wrapper)
            yield target
    except OperationalError as error:
        if wrapper.vendor != "sqlite":
            attachment.explain(error, attachment.connect)
        raise


def _adopt(alias: str, attachment: Attachment) -> None:
    """A worker process may set Django up only in its task, or never."""
    attachment.database = ("django", alias)
    attachment.connect = lambda: _bare_connection(connections[alias])
    connection_created.connect(_hook_class_of)
    for connection in connections.all(initialized_only=True) if settings.configured else ():
        _hook_class_of(connection)


def _hook_class_of(connection: Any, **_: object) -> None:
    with installing:
        _hook(connection.__class__)


@contextlib.contextmanager
def _bare_connection(wrapper: Any) -> Iterator[Any]:
    with detached(), contextlib.closing(wrapper.copy()) as other:
        # The pool may have no free connection.
        other.settings_dict["OPTIONS"].pop("pool", None)
        other.settings_dict["OPTIONS"]["connect_timeout"] = CONNECT_SECONDS
        other.ensure_connection()
        yield vars(other)["connection"]


def _gate_of(wrapper: Any) -> Gate | None:
    """Gives the connection a gate if a hold is attached. Returns that gate if it needs a stand-in."""
    state = vars(wrapper)
    raw = state.get("connection")
    if raw is None or state.get("_palisade_is_bare") or state.get("_palisade_is_hooked"):
        return None
    gate: Gate | None = state.get("_palisade_gate")
    database = ("django", wrapper.alias)
    if gate is None and (attachments := attachments_of(database)):
        find = functools.partial(attachments_of, database)
        if postgres_driver(raw):
            state.update(_palisade_gate=hook(raw, attachments[0], database, find), _palisade_is_hooked=True)
            return None
        gate = state["_palisade_gate"] = Gate(attachments[0].new_link(raw), find)
    return gate if gate and (gate.is_active() or gate.link.has_changed_session) else None


def _get_connection(wrapper: Any) -> Any:
    gate = _gate_of(wrapper)
    return FencedConnection(gate.link.raw, gate) if gate else vars(wrapper).get("connection")


def _set_connection(wrapper: Any, raw: Any) -> None:
    connection = raw._raw if isinstance(raw, FencedConnection) else raw
    vars(wrapper).update(connection=connection, _palisade_gate=None, _palisade_is_hooked=False)


def _with_bare_connection(kind: Any, name: str) -> Callable[..., Any]:
    own = vars(kind).get(name)

    @functools.wraps(getattr(kind, name))
    def call(wrapper: Any, /, *arguments: Any, **named: Any) -> Any:
        # Tests and monitoring tools may replace the method of the base class later.
        method = own.__get__(wrapper) if own else getattr(super(kind, wrapper), name)
        was_bare = vars(wrapper).get("_palisade_is_bare")
        wrapper._palisade_is_bare = True
        try:
            if name == "create_cursor":
                return method(*arguments, **named)
            if name == "_close" and (gate := vars(wrapper).get("_palisade_gate")):
                # A backend with a pool keeps the session.
                gate.restore_session()
                gate.close()
            with detached():
                return method(*arguments, **named)
        finally:
            wrapper._palisade_is_bare = was_bare

    return call


def _get_cursor(cursor: Any) -> Any:
    """Returns the driver's cursor inside one of Django's. This also fences a cursor that is older than the block."""
    state = vars(cursor)
    gate = _gate_of(cursor.db)
    if gate and not isinstance(state["cursor"], FencedCursor):
        state["cursor"] = FencedCursor(state["cursor"], gate)
    return state["cursor"]


def _set_cursor(cursor: Any, raw: Any) -> None:
    vars(cursor)["cursor"] = raw


@functools.cache
def _hook(kind: Any) -> None:
    _patches.DJANGO_DATABASE.install(kind, "connection", property(_get_connection, _set_connection))
    for name in ("connect", "create_cursor", "_close", "is_usable"):
        _patches.DJANGO_DATABASE.install(kind, name, _with_bare_connection(kind, name))
    _patches.DJANGO_CURSOR.install(CursorWrapper, "cursor", property(_get_cursor, _set_cursor))
