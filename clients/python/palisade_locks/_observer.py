"""Defines `Observer` and `AsyncObserver`, the iterators that `client.observe` returns. _holder_poll.py gives them their results."""

import asyncio
import copy
import threading
from collections.abc import AsyncIterator, Coroutine, Iterator
from typing import Any, Self

from ._engine import Engine, engine, prepare_for_fork
from ._holder_poll import Holder, HolderPoll, Sighting, Subscription
from ._log import log
from ._nodes import Link
from ._outcome import Outcome
from ._threads import will_fork_in_c


class Observers:
    """Gives all observers of a client the same poll."""

    def __init__(self, link: Link) -> None:
        self._link = link
        # This has one entry. With `setdefault`, threads that start at the same time get the same poll.
        self._polls: dict[tuple[Engine, int], HolderPoll] = {}

    def subscription_for(self, name: str) -> Subscription:
        # A forked child has a new engine, and the pytest fixture replaces the nodes.
        current, nodes = engine(), self._link.nodes
        key = current, id(nodes)
        poll = self._polls.setdefault(key, HolderPoll(current, nodes))
        self._polls = {key: poll}
        return Subscription(poll, name)


class BaseObserver:
    """Subscribes when it is first asked for a holder, and again if it is used after a loop has been left or the process forked."""

    _subscription: Subscription | None = None

    def __init__(self, observers: Observers, name: str) -> None:
        if not isinstance(name, str):
            raise TypeError(f"the name must be a str, but is {name!r}")
        self._observers = observers
        # A surrogate fails here. In a call, it would also fail the other new observers.
        self._name = name.encode().decode()
        self._reported: Sighting | None = None
        self._is_closed = False
        if will_fork_in_c() and threading.current_thread() is not threading.main_thread():
            log.warning(
                f"a thread in uWSGI's master observes {name}. The workers don't inherit that thread, and it can make them hang; "
                "start it in a `postfork` hook, or use --lazy-apps"
            )

    def __del__(self) -> None:
        self._unsubscribe()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Ends the iteration, also if it is waiting in another thread or task."""
        self._is_closed = True
        self._unsubscribe()

    def _leave_loop(self) -> None:
        self._reported = None
        self._unsubscribe()

    def _unsubscribe(self) -> None:
        subscription, self._subscription = self._subscription, None
        if subscription and not subscription.poll.engine.is_inherited:
            subscription.poll.engine.call(lambda: subscription.poll.remove(subscription))
            prepare_for_fork()

    def _subscribe(self) -> Subscription:
        known = self._subscription
        if known and not known.poll.engine.is_inherited:
            return known
        subscription = self._subscription = self._observers.subscription_for(self._name)
        subscription.poll.engine.call(lambda: subscription.poll.add(subscription))
        return subscription

    def _look(self) -> Sighting | Outcome[None] | None:
        """Returns a holder to report, or else the change to wait for. The result is `None` after `close`."""
        if self._is_closed:
            return None
        subscription = self._subscribe()
        changed = subscription.changed
        # Another thread may have closed the observer meanwhile.
        if self._is_closed or subscription.is_removed:
            self._unsubscribe()
            if subscription.error:
                raise copy.copy(subscription.error)
            return self._look()
        latest = subscription.latest
        if not latest or (self._reported and self._reported.holder == latest.holder):
            return changed
        self._reported = latest
        if will_fork_in_c():
            self._unsubscribe()
        return latest


class Observer(BaseObserver):
    """Yields the current holder of a lock, and then each different one. `None` means that nobody holds the lock."""

    def __iter__(self) -> Iterator[Holder | None]:
        # Python drops this generator as soon as the loop is left, even if the program keeps the observer.
        try:
            while sighting := self._wait():
                yield sighting.holder
        finally:
            self._leave_loop()

    def __next__(self) -> Holder | None:
        if sighting := self._wait():
            return sighting.holder
        raise StopIteration

    def _wait(self) -> Sighting | None:
        while isinstance(found := self._look(), Outcome):
            found.wait()
            # While the interpreter shuts down, `wait` returns without a result, and this raises an error.
            found.get()
        return found


class AsyncObserver(BaseObserver):
    """Works like `Observer`, for `async for`."""

    def __aiter__(self) -> AsyncIterator[Holder | None]:
        return AsyncLoop(self)

    async def __anext__(self) -> Holder | None:
        while isinstance(found := self._look(), Outcome):
            await self._wait_for(found)
        if found:
            return found.holder
        raise StopAsyncIteration

    async def _wait_for(self, changed: Outcome[None]) -> None:
        if subscription := self._subscription:
            subscription.loop = asyncio.get_running_loop()
            try:
                await changed.wait_async()
            finally:
                subscription.loop = None
            changed.get()


class AsyncLoop:
    """Stops the observer when its `async for` loop is left. An asynchronous generator would need a running event loop for that."""

    def __init__(self, observer: AsyncObserver) -> None:
        self._observer = observer

    def __aiter__(self) -> "AsyncLoop":
        return self

    # As a coroutine function, this would stay in the traceback of a cancellation, and keep the loop alive.
    def __anext__(self) -> Coroutine[Any, Any, Holder | None]:
        return self._observer.__anext__()

    def __del__(self) -> None:
        self._observer._leave_loop()
