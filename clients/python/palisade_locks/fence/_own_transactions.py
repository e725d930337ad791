"""Keeps a claim from waiting for a transaction that only the claiming thread could finish.

After a release, a claim gives open transactions 30 s to commit. The database can't tell which of them belong to the caller, and
a claim without that grace period would end them all. So the claim asks for it as usual, and the caller ends its own sessions.
"""

import asyncio
import contextlib
import sys
import threading
import weakref
from collections.abc import Iterator
from typing import Protocol

from ._awaiting import awaited_call
from ._holds import Hold, is_after_release

# The time that the database gives a transaction without a grace period. Another thread may be about to commit it.
WAIT_SECONDS = 1


class Blocker(Protocol):
    # The value of `current_caller` at the last statement.
    last_caller: object

    def blocks(self, held: Hold, server: object) -> bool: ...

    def end_session(self, held: Hold, server: object, caller: object) -> None: ...


class _OfThread(threading.local):
    def __init__(self) -> None:
        # Unlike a thread's ID, this is never reused.
        self.identity = object()
        self.gates: weakref.WeakSet[Blocker] = weakref.WeakSet()


_own = _OfThread()


def current_caller() -> object:
    """Identifies the running code, or returns `None` under an event loop, whose other tasks can commit during a claim."""
    if asyncio._get_running_loop():
        return None
    greenlet = sys.modules["greenlet"].getcurrent() if "greenlet" in sys.modules else None
    return (_own.identity, greenlet if greenlet is not None and greenlet.parent is not None else None, awaited_call())


def change_caller() -> None:
    """Stops counting the thread's open transactions as those of the running code."""
    _own.identity = object()


def note_use(gate: Blocker) -> None:
    if (caller := current_caller()) != gate.last_caller:
        gate.last_caller = caller
        _own.gates.add(gate)


@contextlib.contextmanager
def ending_own_transactions(held: Hold, server: object) -> Iterator[None]:
    """Wraps a claim. If it has to wait, this ends the sessions in which the caller has checked an earlier hold of the lock."""
    caller = current_caller() if is_after_release(held) else None
    blockers = [gate for gate in _own.gates if gate.last_caller == caller and gate.blocks(held, server)] if caller else []
    timers = [threading.Timer(WAIT_SECONDS, gate.end_session, (held, server, caller)) for gate in blockers]
    try:
        for timer in timers:
            timer.start()
        yield
    finally:
        for timer in timers:
            timer.cancel()
