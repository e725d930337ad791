"""Remembers the attachments of the running thread or task, and passes them on to the threads that it starts."""

import contextlib
import dataclasses
import functools
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextvars import ContextVar
from typing import Any

from ._attachment import Attachment

_current: ContextVar[tuple[Attachment, ...]] = ContextVar("palisade_attachments", default=())
# This guards the installation of hooks.
installing = threading.Lock()


def attachments_of(database: object) -> tuple[Attachment, ...]:
    current = _current.get()
    if len(current) == 1 and current[0].origin is None:
        return current if current[0].database == database else ()
    return current and innermost([each for each in current if each.database == database and not _has_expired(each)])


def innermost(attachments: Sequence[Attachment]) -> tuple[Attachment, ...]:
    """Returns the last attachment for each lock. Those of other locks still count, because tables may need their tokens."""
    return tuple({attachment.mark: attachment for attachment in attachments}.values() if len(attachments) > 1 else attachments)


def _has_expired(attachment: Attachment) -> bool:
    """A daemon thread that a block has started may be the worker of a pool, which later serves other callers."""
    origin = attachment.origin
    # After a loss, it may still be doing the work of the stale holder.
    return origin is not None and origin.is_over and origin.is_released()


@contextlib.contextmanager
def detached() -> Iterator[None]:
    """Hides the attachments, for example while a framework sets up a connection."""
    token = _current.set(())
    try:
        yield
    finally:
        _current.reset(token)


@contextlib.contextmanager
def in_context(attachment: Attachment) -> Iterator[None]:
    with installing:
        _pass_on_to_threads()
    # A task that outlives its block stays fenced, until it attaches another hold.
    kept = [other for other in _current.get() if not ((other.origin or other).is_over and other.database == attachment.database)]
    _current.set((*kept, attachment))
    try:
        yield
    finally:
        _current.set(tuple(other for other in _current.get() if other is not attachment))


def _run_with(attachments: tuple[Attachment, ...], work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
    token = _current.set(attachments)
    try:
        return work(*arguments, **named)
    finally:
        _current.reset(token)


@functools.cache
def _pass_on_to_threads() -> None:
    """Python starts a thread with an empty context, so its writes would skip the check."""
    start = threading.Thread.start
    submit: Any = ThreadPoolExecutor.submit

    @functools.wraps(start)
    def start_attached(thread: threading.Thread) -> None:
        if attachments := _current.get():
            if thread.daemon:
                attachments = tuple(dataclasses.replace(each, origin=each.origin or each) for each in attachments)
            vars(thread)["run"] = functools.partial(_run_with, attachments, thread.run)
        start(thread)

    @functools.wraps(submit)
    def submit_attached(executor: ThreadPoolExecutor, work: Callable[..., Any], /, *arguments: Any, **named: Any) -> Any:
        if attachments := _current.get():
            work = functools.partial(_run_with, attachments, work)
        # A thread that the executor starts now will also serve other callers.
        return _run_with((), submit, executor, work, *arguments, **named)

    threading.Thread.start = start_attached  # type: ignore[method-assign,assignment]
    ThreadPoolExecutor.submit = submit_attached  # type: ignore[method-assign,assignment]
