"""Looks up host names in the background, and remembers their last good addresses. docs/internals/reconnecting.md has the rules."""

import asyncio
import contextlib
import math
import socket
from typing import Any

from ._clock import monotonic
from ._helper_threads import start_helper
from ._sockets import look_up
from ._threads import will_fork_in_c

# How long connections wait for a lookup before they use the last good addresses.
PROMPT_SECONDS = 0.1
# Limits the age of the addresses for a client that can't verify its cluster.
RECENT_SECONDS = 30
PREFETCH_SECONDS = 300
# A lookup can't be canceled. With its default settings, the system's resolver gives up sooner than this.
LOOKUP_SECONDS_MAX = 60

# The result of `getaddrinfo`.
Addresses = list[Any]


class HostName:
    """The addresses of one endpoint. Use it only in the engine's event loop."""

    def __init__(self, endpoint: str) -> None:
        host, _, self._port = endpoint.rpartition(":")
        self.host = host.strip("[]")
        self._addresses: Addresses = []
        with contextlib.suppress(OSError, ValueError):
            self._addresses = self._ask_system(socket.AI_NUMERICHOST)
        self._is_numeric = bool(self._addresses)
        self._running: asyncio.Future[None] | None = None
        self._asked_at = self._ended_at = -math.inf
        self._refused_at = math.inf
        self._error = ""

    async def resolve(self, *, can_verify: bool) -> tuple[Addresses, bool]:
        """Returns the addresses, and whether they are current. If they aren't, the caller must verify the cluster there."""
        if self._is_numeric:
            return self._addresses, True
        try:
            lookup = self._start()
        except RuntimeError:
            # Python can't start threads while it exits.
            self._look_up(lookup := self._begin())
        patience = max(0, self._asked_at + PROMPT_SECONDS - monotonic())
        await asyncio.wait([lookup], timeout=patience if self._is_usable(can_verify=can_verify) else None)
        if not self._is_usable(can_verify=can_verify):
            raise OSError(self._describe())
        follows_refusal = self._ended_at > self._refused_at
        if follows_refusal:
            self._refused_at = math.inf
        return self._addresses, self._is_usable(can_verify=False) and (lookup.done() or follows_refusal)

    def note_refusal(self) -> None:
        """Records that another cluster has answered. A later answer from DNS confirms the next connection."""
        self._refused_at = min(self._refused_at, monotonic())

    def prefetch(self) -> None:
        """Finds the addresses before a failover needs them."""
        if not self._is_numeric and monotonic() - self._asked_at > PREFETCH_SECONDS and not will_fork_in_c():
            with contextlib.suppress(RuntimeError):
                self._start()

    def trouble(self) -> str:
        """Returns a text if the last lookup has failed, or if the running one is late."""
        is_late = self._running and monotonic() - self._asked_at >= PROMPT_SECONDS
        return self._describe() if self._error or is_late else ""

    def _describe(self) -> str:
        outcome = f"failed ({self._error})" if self._error else "is getting no answer"
        return f"the DNS lookup of {self.host} {outcome}"

    def _is_usable(self, *, can_verify: bool) -> bool:
        is_recent = not self._error and monotonic() - self._ended_at < RECENT_SECONDS
        return bool(self._addresses) and (can_verify or is_recent)

    def _start(self) -> asyncio.Future[None]:
        """Returns the running lookup. Raises `RuntimeError` if that needs a thread, and Python can't start one."""
        if self._running:
            return self._running
        lookup = self._begin()
        try:
            # `loop.getaddrinfo` uses a thread pool that stops when the main thread ends, while other threads may still hold locks.
            start_helper(lambda: self._look_up(lookup), LOOKUP_SECONDS_MAX)
        except RuntimeError:
            self._running = None
            raise
        return lookup

    def _begin(self) -> asyncio.Future[None]:
        self._running = asyncio.get_running_loop().create_future()
        self._asked_at = monotonic()
        return self._running

    def _look_up(self, lookup: asyncio.Future[None]) -> None:
        try:
            addresses, error = self._ask_system(0), ""
        except (OSError, ValueError) as cause:
            addresses, error = [], str(cause)
        # The engine may have ended.
        with contextlib.suppress(RuntimeError):
            lookup.get_loop().call_soon_threadsafe(self._finish, lookup, addresses, error)

    def _ask_system(self, flags: int) -> Addresses:
        return look_up(self.host, self._port, flags)

    def _finish(self, lookup: asyncio.Future[None], addresses: Addresses, error: str) -> None:
        self._addresses = addresses or self._addresses
        self._error = error
        self._ended_at = monotonic()
        self._running = None
        lookup.set_result(None)
