"""Notices a thread or task that requests a lock that it holds itself. Locks aren't reentrant, so it could wait forever."""

import weakref
from contextvars import ContextVar

from ._acquisition import Acquisition
from ._log import log
from ._request import modes_of

WARNING_SECONDS = 1

# What the current thread or task has acquired, with the owners. A new task inherits the entries, but isn't their owner.
_enclosing: ContextVar[tuple[tuple[object, weakref.ref[Acquisition]], ...]] = ContextVar("palisade_locks.enclosing", default=())


def note_hold(owner: object, acquisition: Acquisition) -> None:
    running = [entry for entry in _enclosing.get() if (other := entry[1]()) and not other.has_ended]
    _enclosing.set((*running, (owner, weakref.ref(acquisition))))


def guard_against_self_wait(acquisition: Acquisition, owner: object, caller: object) -> None:
    """Raises `RuntimeError` if the wait could never end. If it only might not, this arranges for a warning.

    `caller` is the task for which `owner` acquires, as with `asyncio.wait_for`.
    """
    entries = _enclosing.get()
    if not entries or acquisition.timeout == 0:
        return
    capacity = acquisition.options.get("capacity", 1)
    for name, mode in modes_of(acquisition.options).items():
        own = [
            (holder, other)
            for holder, reference in entries
            if (holder is owner or holder is caller) and (other := reference()) and _holds(other, name, acquisition)
        ]
        if not own or len(own) < capacity:
            continue
        holder, other = own[0]
        # A shared request waits only if a writer is queued, which in turn waits for the first hold.
        is_blocked = "exclusive" in (mode, modes_of(other.options)[name])
        if is_blocked and holder is owner and capacity == 1 and acquisition.timeout is None:
            raise RuntimeError(f"this thread or task already holds {name}, so it would wait for itself forever")
        _schedule_warning(acquisition, other, name)


def _holds(other: Acquisition, name: str, request: Acquisition) -> bool:
    is_same_lock = other.sessions is request.sessions and name in modes_of(other.options)
    return is_same_lock and not other.is_over and other.granted.get().remaining > 0


def _schedule_warning(waiter: Acquisition, own: Acquisition, name: str) -> None:
    def warn() -> None:
        # Warn once for each hold, so that a loop can't fill the log.
        if waiter.granted.is_done or waiter.is_over or own.is_over or own.was_requested_again:
            return
        if not waiter.was_queued:
            schedule()
            return
        own.was_requested_again = True
        advice = "locks aren't reentrant, so pass the held lock to the code that needs it"
        log.warning("a waiting thread or task has requested %s, which it already holds; %s", name, advice)

    def schedule() -> None:
        waiter.engine.loop.call_later(WARNING_SECONDS, warn)

    waiter.on_start.append(schedule)
