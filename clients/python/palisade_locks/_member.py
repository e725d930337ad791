"""Keeps one member of a group at its share of the shards. docs/use/shards.md has the rules. All this runs in the engine.

The shards are the slots of the semaphore `GROUP/shards`. Each member also holds one slot of `GROUP/members`, and computes its own
share from its rank there. Below its share, it waits in the queue of the semaphore. Start reading at `Member._balance`.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import cast

from ._acquisition import Acquisition, Sessions
from ._engine import engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import Held, Shard
from ._http import Document
from ._log import log
from ._nodes import RESPONSE_SECONDS, Link
from ._outcome import Outcome
from ._rules import share

# The capacity of `GROUP/members`. It is the same in all clients.
MEMBERS_MAX = 1_000
SHARDS_MAX = 10_000
# The time between two reads of the members. It is also the pause after a failure, and after work that has ended early.
INTERVAL_SECONDS = 1
# After these errors, another attempt would fail in the same way.
REFUSALS = (
    "BAD_ARGUMENT",
    "CAPACITY_MISMATCH",
    "LOCK_DELAY_OUT_OF_RANGE",
    "PERMISSION_DENIED",
    "TLS_FAILED",
    "UNAUTHENTICATED",
    "UNKNOWN_CALL",
)

# Starts the work for a shard in another thread or event loop. The outcome completes when the work has ended.
Starter = Callable[[Shard], Outcome[None]]


@dataclass(frozen=True)
class Group:
    """The arguments of `own_shards`. Times are in seconds."""

    name: str
    count: int
    lock_delay: float | None
    handover_timeout: float

    def __post_init__(self) -> None:
        if not self.name or not isinstance(self.count, int) or not 1 <= self.count <= SHARDS_MAX:
            raise ValueError(f"a group needs a name and 1 to {SHARDS_MAX} shards, but {self.name!r} has {self.count!r}")

    def request(self, lock: str, capacity: int, metadata: str = "") -> Document:
        request = {"lock": f"{self.name}/{lock}", "capacity": capacity, "mode": "exclusive", "metadata": metadata}
        return request if self.lock_delay is None else request | {"lock_delay_ms": round(self.lock_delay * 1000)}

    def share_of(self, members: Document, token: int) -> int | None:
        """Returns the share of the member with this token, or `None` if there is no such member.

        Each member has its count as metadata, and that of the oldest one is right. The others ignore a member with a wrong count,
        so it costs them no shard.
        """
        holders = [slot["held"]["holders"][0] for slot in members["slots"] if slot["held"]]
        counts = sorted((each["token"], int(each["metadata"]) if each["metadata"].isdecimal() else self.count) for each in holders)
        if counts and counts[0][1] != self.count:
            detail = f"the group {self.name} has {counts[0][1]} shards, but this member expects {self.count}"
            raise PalisadeError("CAPACITY_MISMATCH", detail)
        tokens = [member for member, count in counts if count == self.count]
        return share(self.count, len(tokens), tokens.index(token)) if token in tokens else None


@dataclass(eq=False)
class Owned:
    acquisition: Acquisition
    shard: Shard
    work: Outcome[None]
    leaving_since: float | None = None


class Member:
    def __init__(self, nodes: Link, client_name: str | None, group: Group, start_work: Starter) -> None:
        self._nodes, self._group, self._start_work = nodes, group, start_work
        # A member has its own session, so that giving it up costs no other lock of its client.
        self._sessions = Sessions(nodes, client_name, Shard)
        self._share, self._paused_until = 0, 0.0
        self._waiting: list[Acquisition] = []
        # The oldest comes first.
        self._owned: list[Owned] = []
        self._releases: set[Outcome[LockLost | None]] = set()
        self._changed = asyncio.Event()
        self._must_leave = self._has_joined = False
        self._refusal: PalisadeError | None = None
        # Why the member has stopped waiting for the work of a shard.
        self._hang: LockLost | None = None

    def leave(self) -> None:
        """Makes `run` hand all shards over and return. Any thread can call this."""
        self._must_leave = True
        self._wake()

    def abandon(self, reason: LockLost) -> None:
        """Makes `run` end without waiting for the work. The shards expire with their lock-delay."""
        self._hang, self._must_leave = reason, True
        self._sessions.abandon(reason)
        self._wake()

    async def run(self) -> None:
        while not self._must_leave:
            try:
                await self._take_part()
            except PalisadeError as error:
                if not self._has_joined or self._must_leave or error.name in REFUSALS:
                    raise
                log.warning("joining %s again after this error: %s", self._group.name, error)
            deadline = time.monotonic() + INTERVAL_SECONDS
            while not self._must_leave and time.monotonic() < deadline:
                await self._wait_for_change()

    async def _take_part(self) -> None:
        """Joins the group, and returns when this process has left it or lost its seat."""
        request = self._group.request("members", MEMBERS_MAX, str(self._group.count))
        joining = Acquisition(self._sessions, request, 0, RESPONSE_SECONDS)
        joining.start()
        try:
            await joining.granted.wait_async()
            seat = joining.granted.get()
            self._has_joined, self._hang = True, None
            await self._keep_share(seat)
        except LockTimeout:
            raise PalisadeError("LIMIT_REACHED", f"the group {self._group.name} has {MEMBERS_MAX} members already") from None
        finally:
            # The others can begin to wait for the shards.
            self._end(joining)
            await self._hand_over_all()
        if self._hang:
            raise self._hang

    async def _keep_share(self, seat: Held) -> None:
        reader = asyncio.create_task(self._read_shares(seat))
        try:
            while not self._must_leave:
                if self._refusal:
                    raise self._refusal
                # After the loss of their session, requests wait on in a new one, in which this process is no member.
                seat.check()
                self._accept_grants()
                self._balance()
                await self._wait_for_change()
        finally:
            reader.cancel()

    async def _read_shares(self, seat: Held) -> None:
        while True:
            try:
                share = self._group.share_of((await self._nodes.ask("get_lock", {"lock": seat.name}))["lock"], seat.token)
                self._share = self._share if share is None else share
            except PalisadeError as error:
                self._note(error)
            self._changed.set()
            await asyncio.sleep(INTERVAL_SECONDS)

    def _accept_grants(self) -> None:
        kept = sum(owned.leaving_since is None for owned in self._owned)
        for acquisition in [each for each in self._waiting if each.granted.is_done]:
            self._waiting.remove(acquisition)
            if isinstance(error := acquisition.granted.error, PalisadeError):
                self._note(error)
            if error or kept >= self._share:
                self._end(acquisition)
                continue
            shard, kept = cast(Shard, acquisition.granted.get()), kept + 1
            work = self._start_work(shard)
            work.when_done(self._wake)
            self._owned.append(Owned(acquisition, shard, work))

    def _balance(self) -> None:
        """Releases the shards whose work has ended, asks for the surplus ones back, and requests the missing ones."""
        now, missing = time.monotonic(), self._share
        for owned in self._owned.copy():
            if owned.work.is_done:
                self._owned.remove(owned)
                owned.shard._release()
                self._end(owned.acquisition)
                if owned.leaving_since is None:
                    self._paused_until = now + INTERVAL_SECONDS
            elif missing and not owned.shard.leaving:
                missing -= 1
            elif owned.leaving_since is None:
                owned.shard._is_leaving, owned.leaving_since = True, now
            elif now > owned.leaving_since + self._group.handover_timeout and not self._hang:
                detail = f"the work of shard {owned.shard.slot} didn't return within {self._group.handover_timeout:g} s"
                self._hang = LockLost("NOT_HANDED_OVER", detail, "Return when `shard.leaving` is true.")
                log.warning("lost all shards of %s: %s", self._group.name, self._hang)
                self._sessions.abandon(self._hang)
        while len(self._waiting) > missing:
            self._end(self._waiting.pop())
        while len(self._waiting) < missing and now >= self._paused_until:
            acquisition = Acquisition(self._sessions, self._group.request("shards", self._group.count), None)
            acquisition.granted.when_done(self._wake)
            acquisition.start()
            self._waiting.append(acquisition)

    async def _hand_over_all(self) -> None:
        self._share = 0
        self._balance()
        # Work that hangs keeps the member from joining again, but not from leaving.
        while self._releases or (self._owned and not (self._hang and (self._must_leave or self._refusal))):
            await self._wait_for_change()
            self._balance()

    def _end(self, acquisition: Acquisition) -> None:
        self._releases.add(acquisition.ended)
        acquisition.ended.when_done(lambda: self._releases.discard(acquisition.ended))
        acquisition.ended.when_done(self._wake)
        acquisition.end()

    def _note(self, error: PalisadeError) -> None:
        self._paused_until = time.monotonic() + INTERVAL_SECONDS
        if error.name in REFUSALS:
            self._refusal = error

    def _wake(self) -> None:
        engine().call(self._changed.set)

    async def _wait_for_change(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(INTERVAL_SECONDS / 4):
                await self._changed.wait()
        self._changed.clear()
