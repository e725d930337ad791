"""Attaches a hold to an engine, session or connection of SQLAlchemy 2.

The pool hands out a wrapper of the driver's connection. While that is checked out, it gets a `FencedConnection` instead of the
driver's own, so raw connections are fenced too. A connection of psycopg gets hooks instead, which apply until the checkin.
"""

import contextlib
import functools
import sys
import weakref
from collections.abc import Iterator, Sequence
from typing import Any

from sqlalchemy import Connection, Engine, event
from sqlalchemy.engine import ExceptionContext
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session, scoped_session
from sqlalchemy.pool import NullPool, QueuePool, _ConnectionFairy
from sqlalchemy.util.concurrency import await_only, in_greenlet

from .._pending import recording_deadline
from .._uncommitted import Job, Uncommitted
from . import _patches
from ._context import attachments_of, detached, extended, in_context, innermost, installing, scoped_sessions
from ._errors import refused
from ._follower import Find
from ._gate import Attachment, Gate
from ._in_place import hook, postgres_driver, remove_source
from ._notices import instances_of
from ._proxies import FencedConnection

STORES = {"postgresql": "postgres", "mysql": "mysql", "mariadb": "mysql", "sqlite": "sqlite"}

# The attachments of single sessions and connections. A session shares its list with its connections.
_own: weakref.WeakKeyDictionary[Session | Connection, list[Attachment]] = weakref.WeakKeyDictionary()
_of_sessions: weakref.WeakKeyDictionary[Connection, list[Attachment]] = weakref.WeakKeyDictionary()
# The changes that a session hasn't flushed at the end of a `once` block.
_unflushed: weakref.WeakKeyDictionary[Session, dict[Job, Uncommitted]] = weakref.WeakKeyDictionary()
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
            manager = (_attach_scoped if _is_scoped(target) else _attach_session)(own, attachment)
        case _:
            raise TypeError(f"`attach` needs an engine, a session or a connection, but got {type(target).__name__}")
    _prepare(engine, attachment)
    if own is not engine:
        dialect: Any = engine.dialect
        _patches.SQLALCHEMY_DIALECT.install(dialect, "execution_ctx_cls", _fenced_context(dialect.execution_ctx_cls))
    try:
        with manager:
            yield target
    except DBAPIError as error:
        if error.connection_invalidated and not engine.dialect.is_async:
            attachment.explain(error, lambda: _bare_connection(engine))
        raise


@contextlib.contextmanager
def _bare_connection(engine: Engine) -> Iterator[Any]:
    """Yields a connection from a copy of the pool, because the original may have no free one."""
    if not isinstance(engine.pool, QueuePool | NullPool):
        raise ConnectionError("this pool has only one connection")
    pool = engine.pool.recreate()
    try:
        with detached(), contextlib.closing(pool.connect()) as pooled:
            try:
                yield pooled.dbapi_connection
            finally:
                # The pool would otherwise reset the connection, and log an error if the fence has broken it to end a wait.
                pooled.invalidate()
    finally:
        pool.dispose()


def _is_scoped(target: object) -> bool:
    return isinstance(target, scoped_session) or type(target).__name__ == "async_scoped_session"


def _synchronous(target: Any) -> Any:
    if _is_scoped(target):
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
        raise refused("a session with several engines", "Attach each engine that stores the high-water marks.")
    return engines.pop()


def _prepare(engine: Engine, attachment: Attachment) -> None:
    attachment.require_store(STORES.get(engine.dialect.name), f"an engine for {engine.dialect.name}")
    # Copies of an engine with other options share its dialect.
    attachment.database = engine.dialect
    attachment.connect = functools.partial(_bare_connection, engine)
    attachment.adopt = functools.partial(_adopt, str(engine.url))
    _install_hooks(engine)


def _install_hooks(engine: Engine) -> None:
    with installing:
        _hook_sessions()
        _hook_raw_connections()
        if engine.dialect not in _hooked:
            _hook_engine(engine)
            _hooked.add(engine.dialect)


class SameUrl:
    """Stands for the parent's engine in a worker process. It equals the dialect of each engine there with the same URL."""

    def __init__(self, url: str) -> None:
        self._url = url

    def __eq__(self, other: object) -> bool:
        return self._url == (other._url if isinstance(other, SameUrl) else getattr(other, "_palisade_url", None))

    def __hash__(self) -> int:
        return hash(self._url)


def _adopt(url: str, attachment: Attachment) -> None:
    attachment.database = SameUrl(url)
    _follow_all_engines()


@functools.cache
def _follow_all_engines() -> None:
    raw_connection = Engine.raw_connection

    @functools.wraps(raw_connection)
    def followed_connection(engine: Engine) -> Any:
        _follow(engine)
        return raw_connection(engine)

    _patches.SQLALCHEMY_ENGINE.install(Engine, "raw_connection", followed_connection)
    for engine in instances_of(Engine):
        _follow(engine)


def _follow(engine: Engine) -> None:
    if not hasattr(engine.dialect, "_palisade_url"):
        _install_hooks(engine)
        vars(engine.dialect)["_palisade_url"] = str(engine.url)


def _hook_engine(engine: Engine) -> None:
    dialect = engine.dialect
    event.listen(engine, "checkout", lambda _driver, _record, pooled: _fence(pooled, dialect, None))
    event.listen(engine, "checkin", _check_in)
    event.listen(engine, "handle_error", _report_disconnect)


@functools.cache
def _fenced_context(kind: Any) -> Any:
    """Keeps a session or connection fenced after it has reconnected."""
    if kind.__module__ == __name__:
        return kind

    class FencedContext(kind):  # type: ignore[misc]
        def create_cursor(self) -> Any:
            _fence(self._dbapi_connection, self.dialect, self.root_connection)
            return super().create_cursor()

    return FencedContext


@functools.cache
def _hook_raw_connections() -> None:
    """Fences a connection that the pool has handed out before the block."""
    cursor = _ConnectionFairy.cursor

    @functools.wraps(cursor)
    def fenced_cursor(pooled: Any, /, *arguments: Any, **named: Any) -> Any:
        if attachments_of(pooled._pool._dialect) and not _has_gate(pooled):
            _fence(pooled, pooled._pool._dialect, None)
        return cursor(pooled, *arguments, **named)

    _patches.SQLALCHEMY_POOLED.install(_ConnectionFairy, "cursor", fenced_cursor)


def _has_gate(pooled: Any) -> bool:
    # In a StaticPool, the checkin of one user also ends the hooks for the others.
    notes = pooled.record_info
    return "_palisade_gate" in vars(pooled) and (notes is None or "palisade_gate" in notes)


def _check_in(raw: object, record: Any) -> None:
    if gate := record.record_info.pop("palisade_gate", None):
        remove_source(raw, "sqlalchemy")
        # An invalidated connection is already closed.
        if raw is not None:
            gate.restore_session()
            if gate.link.is_discarded:
                record.invalidate()
        gate.close()


def _report_disconnect(context: ExceptionContext) -> None:
    """Invalidates a connection whose session has ended, although the error doesn't say so.

    For example, the fence refuses a lost holder's commit, and only its own rollback finds that the next claim has ended the
    session. SQLAlchemy would keep using that connection, and its pool would log an error.
    """
    connection = context.connection
    if context.is_disconnect or connection is None or connection.closed or connection.invalidated:
        return
    gate = getattr(connection.connection, "_palisade_gate", None)
    if gate and gate.link.is_closed():
        context.is_disconnect = True
        context.invalidate_pool_on_disconnect = False


def _find(dialect: object, own: Sequence[Attachment], of_session: Sequence[Attachment]) -> tuple[Attachment, ...]:
    found = (*attachments_of(dialect), *own, *of_session)
    leftovers = [attachment for attachment in found if attachment.is_leftover]
    return (*innermost([attachment for attachment in found if not attachment.is_leftover]), *leftovers)


def _fence(pooled: Any, dialect: Any, connection: Connection | None) -> None:
    """Gives a checked-out connection its gate, if a hold is attached."""
    if connection is not None and (connection in _own or connection in _of_sessions):
        find = functools.partial(_find, dialect, _own.get(connection, ()), _of_sessions.get(connection, ()))
    elif attachments_of(dialect):
        find = functools.partial(attachments_of, dialect)
    else:
        return
    raw = pooled.dbapi_connection
    if isinstance(raw, FencedConnection):
        raw._gate.find = find
    # A new engine inspects the server through a connection that the pool hasn't handed out.
    elif raw is not None and (attachments := find()) and hasattr(pooled, "_counter"):
        pooled._palisade_gate = _add_gate(pooled, attachments[0], find)
        if (notes := pooled.record_info) is not None:
            notes["palisade_gate"] = pooled._palisade_gate


def _add_gate(pooled: Any, attachment: Attachment, find: Find) -> Gate:
    raw = pooled.dbapi_connection
    if postgres_driver(raw):
        return hook(raw, attachment, "sqlalchemy", find)
    gate = Gate(attachment.new_link(raw), find)
    pooled.dbapi_connection = FencedConnection(raw, gate)
    _patches.SQLALCHEMY_POOLED.install(pooled, "__class__", _without_driver(pooled.__class__))
    return gate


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
    attachments = _add_to_session(session, attachment)
    try:
        yield
    finally:
        attachments.remove(attachment)
        if session.in_transaction():
            _keep_in_session(session, attachment)


@contextlib.contextmanager
def _attach_scoped(session: Session, attachment: Attachment) -> Iterator[None]:
    """Also fences the sessions that replace this one, for example after `remove`."""
    with extended(scoped_sessions, (type(session), attachment)), _attach_session(session, attachment):
        yield


def _keep_in_session(session: Session, attachment: Attachment) -> None:
    """Keeps a hold until the session's transaction ends. Otherwise the session could flush the changes of the block unchecked."""
    if not any(other.is_leftover and other.key == attachment.key for other in _own.get(session, [])):
        _add_to_session(session, attachment.leftover)
    if (job := attachment.job) and job not in _unflushed.setdefault(session, {}):
        _unflushed[session][job] = job.begin(functools.partial(_has_changes, weakref.ref(session)))


def _has_changes(reference: weakref.ref[Session]) -> bool:
    session = reference()
    return session is not None and bool(session.new or session.deleted or any(map(session.is_modified, session.dirty)))


def _add_to_session(session: Session, attachment: Attachment) -> list[Attachment]:
    attachments = _own.setdefault(session, [])
    attachments.append(attachment)
    if transaction := session.get_transaction():
        for connection, *_ in list(transaction._connections.values()):
            _join(session, transaction, connection)
    return attachments


def _begin(session: Session, transaction: object, connection: Connection) -> None:
    for kind, attachment in scoped_sessions.get():
        if type(session) is kind and attachment.database is connection.dialect and attachment not in _own.get(session, ()):
            _keep_in_session(session, attachment)
    if attachments_of(connection.dialect) and len(_engines_of(session)) == 1:
        _note_use(session)
    _join(session, transaction, connection)


def _join(session: Session, _transaction: object, connection: Connection) -> None:
    if session in _own:
        _of_sessions[connection] = _own[session]
        if all(attachment.database == connection.dialect for attachment in _own[session]):
            _fence(connection.connection, connection.dialect, connection)
        else:
            raise refused("a session with several engines", "Attach each engine that stores the high-water marks.")


def _commit(session: Session) -> None:
    if session in _unflushed and not session.in_nested_transaction():
        _end_work(session, is_committed=True)


def _end_transaction(session: Session, transaction: Any) -> None:
    if transaction.parent is None and session in _own:
        _own[session][:] = [attachment for attachment in _own[session] if not attachment.is_leftover]
        _end_work(session, is_committed=False)


def _end_work(session: Session, *, is_committed: bool) -> None:
    records = [work.end(is_committed=is_committed) for work in _unflushed.pop(session, {}).values()]
    for record in filter(None, records):
        if "greenlet" in sys.modules and in_greenlet():
            await_only(record.wait_async(recording_deadline()))
        else:
            record.wait(recording_deadline())


def _note_use(session: Session, *_: object) -> None:
    """Keeps the objects that were added or loaded in the block of an engine fenced, even if the session flushes them afterwards."""
    if session.bind is not None:
        for attachment in attachments_of(session.bind.dialect):
            _keep_in_session(session, attachment)


@functools.cache
def _hook_sessions() -> None:
    event.listen(Session, "after_begin", _begin)
    event.listen(Session, "after_commit", _commit)
    event.listen(Session, "after_transaction_end", _end_transaction)
    event.listen(Session, "before_attach", _note_use)
