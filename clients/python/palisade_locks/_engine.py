"""Runs the engine: one asyncio event loop per process, in a daemon thread, that all clients share.

The engine does all network I/O, so a caller that blocks its own thread or event loop doesn't delay renewals. The thread doesn't
survive a fork, so a child process starts its own engine. The engine ends when the last client has become garbage.

A signal handler can raise an exception at almost any point of the main thread. So the functions that callers use here take no
mutex that is written in Python, and catch no exception that such a handler might raise.
"""

import _thread
import asyncio
import atexit
import contextlib
import os
import select
import selectors
import socket
import weakref
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from ._clock import monotonic
from ._context import Context
from ._helper_threads import has_other_threads, wait_for_helpers
from ._http import Pool
from ._log import log
from ._outcome import Outcome
from ._threads import new_mutex, unpatched, wait_until_gone, will_fork_in_c

T = TypeVar("T")

# An exiting process waits at most this long for its unlock requests, and for the reports that fences send to the cluster.
EXIT_SECONDS = 5
# How often the engine looks for closed event loops, and for connections that no client needs.
TIDY_SECONDS = 1


class User(Protocol):
    @property
    def context(self) -> Context: ...


class OpenSession(Protocol):
    """What the engine uses of a session (_session.py)."""

    def is_in_use(self) -> bool: ...
    def leave_queues(self) -> None: ...
    def stop(self) -> None: ...


class Watch(weakref.ref[object]):
    """A weak reference whose callback is `Engine.dropped.append`. The engine then runs `work`.

    A callback in Python would run in the application's thread, and swallow an exception from a signal handler.
    """

    __slots__ = ("work",)
    work: Callable[[], None]


class RealTimeLoop(asyncio.SelectorEventLoop):
    """Its timers renew the leases, so they must not follow a clock that a test has replaced."""

    def time(self) -> float:
        return monotonic()


class Engine:
    def __init__(self) -> None:
        self._pid = os.getpid()
        # `loop.call_soon_threadsafe` ignores each OSError, including a TimeoutError from a signal handler.
        # This comes before the loop, which prints a confusing second error if it can't create its own sockets.
        self._bell, self._ear = socket.socketpair()
        self.loop = RealTimeLoop(_new_selector())
        self.pool = Pool()
        self.sessions: set[OpenSession] = set()
        # What callers are waiting for, apart from locks. All other work is canceled before a fork in C.
        self.awaited: set[object] = set()
        # These run every TIDY_SECONDS.
        self.checks: set[Callable[[], None]] = set()
        self.dropped: deque[Watch] = deque()
        self._unfinished: set[asyncio.Task[Any]] = set()
        self._submitted: set[asyncio.Task[Any]] = set()
        self._inbox: deque[Callable[[], object]] = deque()
        self._is_woken = self._is_stopping = False
        self._stopped: Outcome[None] = Outcome()
        self._thread_id = 0
        self._bell.setblocking(False)
        self._ear.setblocking(False)
        unpatched(_thread, "start_new_thread")(self._run, ())

    @property
    def is_inherited(self) -> bool:
        """Returns whether this engine was inherited through a fork. A fork in C runs no hooks, so this compares process IDs."""
        return self._pid != os.getpid()

    def call(self, work: Callable[[], object]) -> None:
        """Runs `work` in the loop. Calls from many threads share one wakeup, which is a system call."""
        try:
            self._inbox.append(work)
            if not self._is_woken:
                self._is_woken = True
                self._ring()
        except BaseException:
            # Otherwise a KeyboardInterrupt at this moment would leave all later work in the inbox.
            self._ring()
            raise

    def submit(self, work: Coroutine[Any, Any, T]) -> Outcome[T]:
        outcome: Outcome[T] = Outcome()

        async def run() -> None:
            try:
                outcome.succeed(await work)
            except Exception as error:
                outcome.fail(error)
            finally:
                self.awaited.discard(outcome)

        def start() -> None:
            self.awaited.add(outcome)
            self.start(run())

        self.call(start)
        return outcome

    def withdraw(self, outcome: Outcome[T]) -> None:
        """Notes that the caller of `submit` has stopped waiting."""
        if not outcome.is_done:
            self.call(lambda: self.awaited.discard(outcome))

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs `work` in the background. Call this inside the loop."""
        return self._keep(work, self._submitted)

    def finish_before_exit(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Runs `work` in the background. An exiting process waits up to EXIT_SECONDS for it. Call this inside the loop."""
        return self._keep(work, self._unfinished)

    async def drain(self) -> None:
        """Ends all waits for locks, and waits for the work of `finish_before_exit`. This runs when the process exits."""
        # Held locks stay held. A daemon thread may still be working, and a release would skip the lock-delay.
        for session in list(self.sessions):
            session.leave_queues()
        if self._unfinished:
            await asyncio.wait(self._unfinished)

    def run_inbox(self) -> None:
        self._is_woken = False
        count = len(self._inbox)
        try:
            # A block that has ended comes before the next request of its thread.
            while self.dropped:
                self.dropped.popleft().work()
            for _ in range(count):
                self._inbox.popleft()()
        finally:
            if self._inbox:
                self.loop.call_soon(self.run_inbox)

    def stop_if_idle(self) -> None:
        """Ends the thread and its helpers unless a lock or a caller needs them, and waits for that."""
        # The garbage collector can call this in any thread.
        if _thread.get_native_id() == self._thread_id:
            return
        is_stopping: Outcome[bool] = Outcome()
        self.call(lambda: self.start(self._stop_if_idle(is_stopping)))
        deadline = monotonic() + 2 * EXIT_SECONDS
        if is_stopping.wait(deadline) and is_stopping.get():
            self._stopped.wait(deadline)
            wait_until_gone(self._thread_id, deadline)
            wait_for_helpers()

    def _keep(self, work: Coroutine[Any, Any, None], tasks: set[asyncio.Task[Any]]) -> asyncio.Task[None]:
        task = self.loop.create_task(work)
        tasks.add(task)
        task.add_done_callback(tasks.discard)
        return task

    def _ring(self) -> None:
        if not self._is_stopping:
            with contextlib.suppress(BlockingIOError):
                self._bell.send(b"!")

    def _answer_bell(self) -> None:
        with contextlib.suppress(BlockingIOError):
            self._ear.recv(4096)
        self.run_inbox()

    def _run(self) -> None:
        self._thread_id = _thread.get_native_id()
        self.loop.add_reader(self._ear.fileno(), self._answer_bell)
        self.loop.call_later(TIDY_SECONDS, self._tidy)
        self.loop.run_forever()
        self.loop.run_until_complete(self._close_connections())
        self.loop.close()
        self._bell.close()
        self._ear.close()
        self._stopped.succeed(None)

    async def _close_connections(self) -> None:
        await _cancel_other_tasks()
        self.pool.keep_only(set())
        # A transport closes its socket in the next turn of the loop.
        await asyncio.sleep(0)

    def _tidy(self) -> None:
        global _current
        if self._is_stopping:
            return
        self.loop.call_later(TIDY_SECONDS, self._tidy)
        self.run_inbox()
        for check in list(self.checks):
            check()
        self.pool.keep_only({user.context for user in users()})
        if not self._is_idle() or self._submitted or (_users and _current is self):
            return
        with _mutex():
            if _current is self:
                # `engine` reads `_current` without the mutex. Its caller is a user by then, so look for users afterwards.
                _current = None
                if _users:
                    _current = self
                    return
        self._stop()

    def _is_idle(self) -> bool:
        return not (self.sessions or self._unfinished or self._inbox)

    def _is_needed(self) -> bool:
        return bool(self.awaited or self._inbox) or any(session.is_in_use() for session in self.sessions)

    async def _stop_if_idle(self, is_stopping: Outcome[bool]) -> None:
        """Gives releases and reports as much time as an exit does, and then cancels the remaining work."""
        global _current
        if not self._is_needed():
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(EXIT_SECONDS):
                    await self.drain()
        if not self._is_needed():
            for session in list(self.sessions):
                session.stop()
            # A task that outlived `_current` would start the next engine.
            await _cancel_other_tasks()
        if not self._is_needed():
            _current = None
            self._stop()
        is_stopping.succeed(self._is_stopping)

    def _stop(self) -> None:
        self._is_stopping = True
        self.loop.stop()


_current: Engine | None = None
# One mutex for each process, because a thread that doesn't survive a fork may have held that of the parent.
_mutexes: dict[int, contextlib.AbstractContextManager[object]] = {}
_users: set[weakref.ref[User]] = set()
# A forked child keeps a reference to each inherited engine. Otherwise the garbage collector would run the cleanup code of the
# parent's tasks in the child.
_inherited: list[Engine] = []


def add_user(user: User) -> None:
    """Keeps the engine, and the idle connections with the user's context, for as long as `user` exists."""
    _users.add(weakref.ref(user, _users.discard))


def users() -> list[User]:
    return [user for each in _users.copy() if (user := each())]


def engine() -> Engine:
    """Returns the engine of this process, and starts it if necessary."""
    global _current
    current = _current
    if current and not current.is_inherited:
        return current
    with _mutex():
        _forget_inherited()
        if _current is None:
            _current = Engine()
        return _current


def prepare_for_fork() -> None:
    """Stops an idle engine in the master of uWSGI. A worker hangs if it inherits a thread's mutex or request for the GIL."""
    if will_fork_in_c() and _current and not _current.is_inherited and not has_other_threads():
        _current.stop_if_idle()


async def _cancel_other_tasks() -> None:
    if others := asyncio.all_tasks() - {asyncio.current_task()}:
        for task in others:
            task.cancel()
        await asyncio.wait(others)


def _mutex() -> contextlib.AbstractContextManager[object]:
    return _mutexes.setdefault(os.getpid(), new_mutex())


def _new_selector() -> selectors.BaseSelector:
    # With epoll, a forked child would share the list of watched sockets with its parent.
    if not hasattr(selectors, "PollSelector"):
        return selectors.SelectSelector()

    class Selector(selectors.PollSelector):
        # gevent replaces this attribute of the base class.
        _selector_cls = unpatched(select, "poll")

    return Selector()


def _forget_inherited() -> None:
    global _current
    if _current and _current.is_inherited:
        _inherited.append(_current)
        _current.loop.set_exception_handler(lambda *_: None)
        _current = None


def _reset_in_child() -> None:
    # After a fork in C, the sockets stay open. The host may have given their numbers to other files before the next call.
    if _current:
        _current.pool.close_in_child()
    _mutexes.clear()
    _forget_inherited()


@atexit.register
def _drain() -> None:
    current = _current
    if current and not current.is_inherited and not current._is_idle():
        current.submit(current.drain()).wait(monotonic() + EXIT_SECONDS)
    log.flush()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_reset_in_child)
