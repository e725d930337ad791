"""Attaches a hold to an engine, session or connection of SQLAlchemy 2.

The pool hands out a wrapper of the driver's connection. While that is checked out, it gets a `FencedConnection` instead of the
driver's own. So raw connections are fenced too, and the pool keeps no state.
"""

import contextlib
import dataclasses
import functools
import weakref
from collections.abc import Iterator
from typing import Any

from sqlalchemy import Connection, Engine, event
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, scoped_session

from ._context import attachments_of, in_context, installing
from ._errors import refused
from ._gate import Attachment, Gate
from ._proxies import FencedConnection

STORES = {"postgresql": "postgres", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}

# The attachments of single sessions and connections. A session shares its list with its connections.
_own: weakref.WeakKeyDictionary[Session | Connection, list[Attachment]] = weakref.WeakKeyDictionary()
_of_sessions: weakref.WeakKeyDictionary[Connection, list[Attachment]] = weakref.WeakKeyDictionary()
_hooked: weakref.WeakSet[Any] = weakref.WeakSet()


@contextlib.contextmanager
def attach_sqlalchemy(target: Any, attachment: Attachment) -> Iterator[Any]:
    match own := _synchronous(target):
        case Engine():
            engine = own
            manager = in_context(attachment)
        case Connection():
            engine = own.engine
            manager = _attach_connection(own, attachment)
        case Session():
            engine = _engine_of(own)
            manager = _attach_session(own, attachment)
        case _:
            raise TypeError(f"`attach` needs an engine, a session or a connection, but got {type(target).__name__}")
    _prepare(engine, attachment)
    try:
        with manager:
            yield target
    except DBAPIError as error:
        if error.connection_invalidated and not engine.dialect.is_async:
            attachment.explain(error, lambda: _bare_connection(engine))
        raise


@contextlib.contextmanager
def _bare_connection(engine: Engine) -> Iterator[Any]:
    with contextlib.closing(engine.raw_connection()) as pooled:
        raw = pooled.dbapi_connection
        yield raw._raw if isinstance(raw, FencedConnection) else raw


def _synchronous(target: Any) -> Any:
    if isinstance(target, scoped_session) or type(target).__name__ == "async_scoped_session":
        target = target()
    # An async connection also has the attribute `sync_engine`.
    return next(
        (getattr(target, name) for name in ("sync_session", "sync_connection", "sync_engine") if hasattr(target, name)), target
    )


def _engines_of(session: Session) -> set[Engine]:
    binds = [session.bind, *getattr(session, "binds", {}).values()]
    return {bind.engine for bind in binds if bind is not None}


def _engine_of(session: Session) -> Engine:
    engines = _engines_of(session) or {session.get_bind().engine}
    if len({engine.dialect for engine in engines}) > 1:
        raise refused("a session with several engines", "Attach each engine that has the marks.")
    return engines.pop()


def _prepare(engine: Engine, attachment: Attachment) -> None:
    if STORES.get(engine.dialect.name) != attachment.fence._KIND:
        raise TypeError(f"a {type(attachment.fence).__name__} cannot check an engine for {engine.dialect.name}")
    # Copies of an engine with other options share its dialect.
    attachment.database = engine.dialect
    with installing:
        _hook_sessions()
        if engine.dialect not in _hooked:
            _hook_engine(engine)
            _hooked.add(engine.dialect)


def _hook_engine(engine: Engine) -> None:
    dialect: Any = engine.dialect

    class FencedContext(dialect.execution_ctx_cls):  # type: ignore[misc]
        def create_cursor(self) -> Any:
            _fence(self._dbapi_connection, dialect, self.root_connection)
            return super().create_cursor()

    dialect.execution_ctx_cls = FencedContext
    event.listen(engine, "checkout", lambda _driver, _record, pooled: _fence(pooled, dialect, None))


def _fence(pooled: Any, dialect: Any, connection: Connection | None) -> None:
    """Gives a checked-out connection its gate, if a hold is attached."""
    own = [] if connection is None else _own.get(connection, [])
    of_session = [] if connection is None else _of_sessions.get(connection, [])

    def find() -> tuple[Attachment, ...]:
        return (*attachments_of(dialect), *own, *of_session)

    if isinstance(pooled.dbapi_connection, FencedConnection):
        pooled.dbapi_connection._gate.find = find
    # A new engine inspects the server through a connection that the pool hasn't handed out.
    elif (attachments := find()) and hasattr(pooled, "_counter"):
        fence: Any = attachments[0].fence
        gate = Gate(fence._link(pooled.dbapi_connection), find)
        pooled.dbapi_connection = FencedConnection(pooled.dbapi_connection, gate)
        pooled.__class__ = _without_driver(pooled.__class__)


@functools.cache
def _without_driver(kind: Any) -> type:
    class FencedPooledConnection(kind):  # type: ignore[misc]
        __slots__ = ()

        @property
        def driver_connection(self) -> Any:
            fenced = self.dbapi_connection
            if not isinstance(fenced, FencedConnection) or not fenced._gate.is_active():
                return super().driver_connection
            if fenced._gate.link.driver is not fenced._raw:
                raise refused("the connection of an async driver")
            return fenced

    return FencedPooledConnection


@contextlib.contextmanager
def _attach_connection(connection: Connection, attachment: Attachment) -> Iterator[None]:
    attachments = _own.setdefault(connection, [])
    attachments.append(attachment)
    try:
        _fence(connection.connection, connection.dialect, connection)
        yield
    finally:
        attachments.remove(attachment)


@contextlib.contextmanager
def _attach_session(session: Session, attachment: Attachment) -> Iterator[None]:
    engine = _engine_of(session)
    # With SQLite, programs send BEGIN from an event that comes before `after_begin`. So the claim can't wait for that.
    if engine.dialect.name == "sqlite" and not engine.dialect.is_async and not session.in_transaction() and session.bind is engine:
        with in_context(attachment), engine.connect() as connection:
            connection.connection.dbapi_connection._gate.claim()  # type: ignore[union-attr]
    attachments = _add_to_session(session, attachment)
    try:
        yield
    finally:
        # Otherwise the session could flush the changes of the block unchecked. `_end_transaction` removes the attachment.
        if not session.in_transaction():
            attachments.remove(attachment)


def _add_to_session(session: Session, attachment: Attachment) -> list[Attachment]:
    attachments = _own.setdefault(session, [])
    attachments[:] = [other for other in attachments if not (other.is_over and other.held is attachment.held)]
    attachments.append(attachment)
    if transaction := session.get_transaction():
        for connection, *_ in list(transaction._connections.values()):
            _join(session, transaction, connection)
    return attachments


def _join(session: Session, _transaction: object, connection: Connection) -> None:
    if session in _own:
        _of_sessions[connection] = _own[session]
        if all(attachment.database is connection.dialect for attachment in _own[session]):
            _fence(connection.connection, connection.dialect, connection)
        else:
            raise refused("a session with several engines", "Attach each engine that has the marks.")


def _end_transaction(session: Session, transaction: Any) -> None:
    if transaction.parent is None and session in _own:
        _own[session][:] = [attachment for attachment in _own[session] if not attachment.is_over]


def _add_object(session: Session, _instance: object) -> None:
    """Keeps an object that was added in the block of an engine fenced, even if the session flushes it afterwards."""
    if session.bind is None:
        return
    for attachment in attachments_of(session.bind.dialect):
        if not any(other.held is attachment.held for other in _own.get(session, [])):
            _add_to_session(session, dataclasses.replace(attachment, is_over=True))


@functools.cache
def _hook_sessions() -> None:
    event.listen(Session, "after_begin", _join)
    event.listen(Session, "after_transaction_end", _end_transaction)
    event.listen(Session, "before_attach", _add_object)
