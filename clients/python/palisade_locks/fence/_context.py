"""Remembers the attachments of the running thread or task."""

import contextlib
import threading
from collections.abc import Callable, Iterator, Sequence
from contextvars import ContextVar
from typing import Any, TypeVar

from ._attachment import Attachment
from ._awaiting import enter_for_task, leave_for_task
from ._own_transactions import change_caller

T = TypeVar("T")

_current: ContextVar[tuple[Attachment, ...]] = ContextVar("palisade_attachments", default=())
# The attachments of SQLAlchemy's scoped sessions, with the class that their factory creates.
scoped_sessions: ContextVar[tuple[tuple[type, Attachment], ...]] = ContextVar("palisade_scoped_sessions", default=())
# This guards the installation of hooks.
installing = threading.Lock()


def attachments_of(database: object) -> tuple[Attachment, ...]:
    found = _current.get()
    if len(found) == 1 and found[0].worker is None:
        return found if found[0].database == database else ()
    return found and innermost([each for each in found if each.database == database and not each.has_expired()])


def innermost(attachments: Sequence[Attachment]) -> tuple[Attachment, ...]:
    """Returns the last attachment for each lock. Those of other locks still count, because tables may need their tokens."""
    return tuple({attachment.mark: attachment for attachment in attachments}.values() if len(attachments) > 1 else attachments)


@contextlib.contextmanager
def detached() -> Iterator[None]:
    """Runs a block outside the caller's fenced scopes. The tasks and workers that it starts don't inherit them either.

    An attached session or connection stays fenced, and an open transaction keeps its token.
    """
    token = _current.set(())
    sessions_token = scoped_sessions.set(())
    try:
        yield
    finally:
        scoped_sessions.reset(sessions_token)
        _current.reset(token)


@contextlib.contextmanager
def in_context(attachment: Attachment) -> Iterator[None]:
    def is_replaced(other: Attachment) -> bool:
        return other.database == attachment.database and other.yields_to_new_scope()

    with extended(_current, attachment, is_replaced):
        yield


@contextlib.contextmanager
def extended(variable: ContextVar[tuple[T, ...]], entry: T, is_replaced: Callable[[T], bool] = lambda _: False) -> Iterator[None]:
    """Adds an entry to a variable during a block, also for the task for which this thread has entered the block."""

    def add() -> None:
        variable.set((*(other for other in variable.get() if not is_replaced(other)), entry))

    def remove() -> None:
        variable.set(tuple(other for other in variable.get() if other is not entry))

    enter_for_task(add, add)
    add()
    try:
        yield
    finally:
        remove()
        leave_for_task(add, remove)


def current() -> tuple[Attachment, ...]:
    return _current.get()


def run_for_task(work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
    """Runs a call that an event loop has given to an executor. The thread's earlier transactions may belong to other tasks."""
    change_caller()
    return work(*arguments, **named)


def run_with(attachments: tuple[Attachment, ...], work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
    token = _current.set(attachments)
    try:
        return work(*arguments, **named)
    finally:
        _current.reset(token)
