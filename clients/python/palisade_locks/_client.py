"""Defines `Client` for threads, `AsyncClient` for asyncio, and the functions that create them."""

import functools
import inspect
import os
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from typing import Any, Generic, TypeVar

from . import _context
from ._acquisition import Sessions
from ._check import Checker, CheckResult, Mode
from ._clock import monotonic
from ._engine import engine, prepare_for_fork
from ._errors import PalisadeError
from ._held import Shard
from ._holder_poll import Holder as Holder
from ._http import Document
from ._lock import AsyncLock, Lock
from ._lock_set import AsyncLockSet, LockSet, parts_of
from ._member import Group, Member, Starter
from ._nodes import CALLER_SECONDS, Link, Nodes
from ._observer import AsyncObserver, Observer, Observers
from ._once import AsyncOnce, Once
from ._record import label
from ._rules import Seconds, seconds
from ._shard_work import run_in_tasks, run_in_threads

L = TypeVar("L", Lock, AsyncLock)
T = TypeVar("T")

TTL_SECONDS_MIN = 2
TTL_SECONDS_MAX = 86_400
HOLD_MAX_SECONDS_MIN = 1
HOLD_MAX_SECONDS_MAX = 30 * 86_400


class BaseClient(Generic[L]):
    _lock_type: type[L]

    def __init__(self, nodes: Nodes, client_name: str | None) -> None:
        if not TTL_SECONDS_MIN <= nodes.ttl <= TTL_SECONDS_MAX:
            raise ValueError(f"the TTL must be between 2 s and 24 h, but is {nodes.ttl} s")
        self._nodes, self._client_name = Link(nodes), client_name
        self._sessions = Sessions(self._nodes, client_name)
        self._checker = Checker(self._nodes)
        self._observers = Observers(self._nodes)

    def lock(
        self,
        name: str,
        *,
        timeout: Seconds | None = None,
        capacity: int = 1,
        shared: bool = False,
        metadata: str = "",
        lock_delay: Seconds | None = None,
        hold_max: Seconds | None = None,
    ) -> L:
        """Returns a context manager that holds the lock during its block. It also works as a decorator.

        Args:
            timeout: Raise `LockTimeout` after this many seconds. 0 doesn't wait, and `None` waits forever.
            capacity: The number of slots of a semaphore. All its users must give the same number.
            shared: Hold the lock together with other shared holders.
            metadata: Text that others can read with `holder`, for example your address.
            lock_delay: The seconds for which nobody gets the lock after your lease expires. `None` is the cluster's setting.
            hold_max: Lose the lock after this many seconds, from 1 s to 30 days, so that work that hangs can't keep it.
        """
        if isinstance(name, list | tuple | set):
            raise TypeError(f"`lock` takes one name; use `lock_all` for {name!r}")
        request = {"lock": name, "capacity": capacity, "mode": "shared" if shared else "exclusive"}
        return self._lock_type(self._sessions, request | _options(metadata, lock_delay, hold_max), timeout)

    def _member(self, name: str, count: int, lock_delay: Seconds | None, handover: Seconds) -> Callable[[Starter], Member]:
        group = Group(name, count, None if lock_delay is None else seconds(lock_delay), seconds(handover))
        return functools.partial(Member, self._nodes, self._client_name, group)

    async def _holder(self, name: str) -> Holder | None:
        for slot in (await self._nodes.ask("get_lock", {"lock": name}))["lock"]["slots"]:
            if slot["held"] and slot["held"]["holders"]:
                first = slot["held"]["holders"][0]
                return Holder(first["token"], first["client"], first["metadata"])
        return None

    async def _cluster_id(self) -> str:
        return str((await self._nodes.ask("get_status", {"local": True}))["cluster_id"])


class Client(BaseClient[Lock]):
    """Acquires locks. Threads can share a client, and it continues to work after a fork. Create it with `connect`."""

    _lock_type = Lock

    def lock_all(
        self,
        names: Iterable[str],
        *,
        timeout: Seconds | None = None,
        shared: bool | Iterable[str] = False,
        metadata: str = "",
        lock_delay: Seconds | None = None,
        hold_max: Seconds | None = None,
    ) -> LockSet:
        """Works like `lock`, but acquires up to 64 locks in one request: all of them or none, so their order doesn't matter.

        The value of the block maps each name to its `Held`. `shared` lists further locks to hold in shared mode, or is `True` to
        share all of `names`. The other options apply to every lock.
        """
        return LockSet(self._sessions, {"locks": parts_of(names, shared)} | _options(metadata, lock_delay, hold_max), timeout)

    def observe(self, name: str) -> Observer:
        """Returns an iterator over the current holder of a lock and each later one, with `None` while nobody holds it.

        It continues through outages, and skips holders that have already gone when you ask for the next one.
        Leave the loop or call `close` to stop it.
        """
        return Observer(self._observers, name)

    def holder(self, name: str) -> Holder | None:
        """Returns the current holder, or the first of several. It may have changed by the time you use the result."""
        return _call(self._holder(name))

    def cluster_id(self) -> str:
        """Asks a node for the ID of its cluster, which is part of each high-water mark."""
        return _call(self._cluster_id())

    def check(
        self,
        sequencer: str | None,
        lock: str,
        *,
        mode: Mode | None = None,
        slot: int | None = None,
        capacity: int | None = None,
        token: int | None = None,
        timeout: Seconds | None = None,
    ) -> CheckResult:
        """Asks the cluster whether the sender of a sequencer still holds `lock`. The result is true if it does.

        The sequencer must also match each option that you give. With `capacity`, its slot must be below that number.
        The holder can lose the lock right after the call, so still compare the token in one step with your write.

        Concurrent checks share requests. Without a verdict, the call raises `PalisadeError` after 10 s or a shorter `timeout`.
        """
        request = {"sequencer": sequencer, "lock": lock, "mode": mode, "slot": slot, "capacity": capacity, "token": token}
        return self._checker.check(request, timeout)

    def once(
        self,
        name: str,
        key: str,
        *,
        timeout: Seconds | None = None,
        lock_delay: Seconds | None = None,
        hold_max: Seconds | None = None,
    ) -> Once:
        """Returns a context manager for a job that must succeed once for each key. Put the work below `if run:`.

        The block holds the lock `name`, with the options of `lock`. The key is recorded if the block ends without an exception.
        With a `timeout`, it also waits while no node is reachable, and logs a warning.
        """
        return Once(self.lock(name, timeout=timeout, metadata=label(key), lock_delay=lock_delay, hold_max=hold_max), key)

    def own_shards(
        self,
        group: str,
        count: int,
        work: Callable[[Shard], object],
        *,
        lock_delay: Seconds | None = None,
        handover_timeout: Seconds = 30,
        stop: threading.Event | None = None,
    ) -> None:
        """Joins a group whose members share `count` shards, and calls `work` in a thread for each shard of this member.

        `work` must return soon after `shard.leaving` becomes true. The shard is released then. An error of `work` is logged.
        If all work of this member keeps failing, it leaves its shards to the others for 30 s to 5 min.
        After a loss, the member joins again once all its work has returned. Ctrl-C and `sys.exit` hand all shards over.

        Args:
            lock_delay: The seconds for which this member's shards have no owner after its lease expires.
            handover_timeout: If `work` ignores `leaving` for this many seconds, the member loses all its shards.
            stop: Set this event to hand all shards over and return.
        """
        if inspect.iscoroutinefunction(work):
            raise TypeError("this function would never run; use `connect_async` for async functions")
        run_in_threads(self._member(group, count, lock_delay, handover_timeout), work, stop)


class AsyncClient(BaseClient[AsyncLock]):
    """Acquires locks in asyncio. Several event loops can share a client. Create it with `connect_async`."""

    _lock_type = AsyncLock

    def lock_all(
        self,
        names: Iterable[str],
        *,
        timeout: Seconds | None = None,
        shared: bool | Iterable[str] = False,
        metadata: str = "",
        lock_delay: Seconds | None = None,
        hold_max: Seconds | None = None,
    ) -> AsyncLockSet:
        """Works like `Client.lock_all`, for `async with`."""
        return AsyncLockSet(self._sessions, {"locks": parts_of(names, shared)} | _options(metadata, lock_delay, hold_max), timeout)

    def observe(self, name: str) -> AsyncObserver:
        """Works like `Client.observe`, for `async for`. Canceling the task also stops it."""
        return AsyncObserver(self._observers, name)

    async def holder(self, name: str) -> Holder | None:
        """Works like `Client.holder`."""
        return await _call_async(self._holder(name))

    async def cluster_id(self) -> str:
        """Works like `Client.cluster_id`."""
        return await _call_async(self._cluster_id())

    async def check(
        self,
        sequencer: str | None,
        lock: str,
        *,
        mode: Mode | None = None,
        slot: int | None = None,
        capacity: int | None = None,
        token: int | None = None,
        timeout: Seconds | None = None,
    ) -> CheckResult:
        """Works like `Client.check`."""
        request = {"sequencer": sequencer, "lock": lock, "mode": mode, "slot": slot, "capacity": capacity, "token": token}
        return await self._checker.check_async(request, timeout)

    def once(
        self,
        name: str,
        key: str,
        *,
        timeout: Seconds | None = None,
        lock_delay: Seconds | None = None,
        hold_max: Seconds | None = None,
    ) -> AsyncOnce:
        """Works like `Client.once`, for `async with`."""
        return AsyncOnce(self.lock(name, timeout=timeout, metadata=label(key), lock_delay=lock_delay, hold_max=hold_max), key)

    async def own_shards(
        self,
        group: str,
        count: int,
        work: Callable[[Shard], Awaitable[object]],
        *,
        lock_delay: Seconds | None = None,
        handover_timeout: Seconds = 30,
    ) -> None:
        """Works like `Client.own_shards`, with a task for each shard. A loss cancels the task. To leave, cancel this call."""
        await run_in_tasks(self._member(group, count, lock_delay, handover_timeout), work)


def _options(metadata: str, lock_delay: Seconds | None, hold_max: Seconds | None) -> Document:
    """Returns the fields that an acquire request has for all its locks."""
    options: Document = {"metadata": metadata}
    if lock_delay is not None:
        options["lock_delay_ms"] = round(seconds(lock_delay) * 1000)
    if hold_max is not None:
        if not HOLD_MAX_SECONDS_MIN <= seconds(hold_max) <= HOLD_MAX_SECONDS_MAX:
            raise PalisadeError("BAD_ARGUMENT", f"hold_max must be between 1 s and 30 days, but is {seconds(hold_max)} s")
        options["hold_max_ms"] = round(seconds(hold_max) * 1000)
    return options


def _call(work: Coroutine[Any, Any, T]) -> T:
    current = engine()
    outcome = current.submit(work)
    try:
        outcome.wait(monotonic() + CALLER_SECONDS)
    finally:
        current.withdraw(outcome)
        prepare_for_fork()
    return outcome.get()


async def _call_async(work: Coroutine[Any, Any, T]) -> T:
    current = engine()
    outcome = current.submit(work)
    try:
        await outcome.wait_async(monotonic() + CALLER_SECONDS)
    finally:
        current.withdraw(outcome)
        prepare_for_fork()
    return outcome.get()


def connect(
    endpoints: Sequence[str] | None = None,
    *,
    context: str | os.PathLike[str] | None = None,
    ttl: Seconds = 10.0,
    client_name: str | None = None,
) -> Client:
    """Returns a client. This reads the context, but sends nothing yet.

    Args:
        endpoints: The nodes as "host:port". If `context` or PALISADE_CONTEXT names a context, this list replaces its endpoints.
            Otherwise the client connects to these nodes without TLS.
        context: The name or path of a context. The default is PALISADE_CONTEXT, and then the one that you have selected with
            `palisade context`.
        ttl: The seconds for which the cluster keeps a lock without a renewal. Choose at least twice the time of your longest
            call that blocks all Python threads, such as sorting a huge list.
        client_name: The name that others see. The default has the host, the program and the process ID.
    """
    return Client(Nodes(_context.find(context, endpoints), seconds(ttl)), client_name)


def connect_async(
    endpoints: Sequence[str] | None = None,
    *,
    context: str | os.PathLike[str] | None = None,
    ttl: Seconds = 10.0,
    client_name: str | None = None,
) -> AsyncClient:
    """Works like `connect`, and returns a client for asyncio. You don't await this function."""
    return AsyncClient(Nodes(_context.find(context, endpoints), seconds(ttl)), client_name)
