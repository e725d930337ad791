"""Keeps one member of a group at its share of the shards. docs/use/shards.md has the rules. All this runs in the engine.

The shards are the slots of the semaphore `GROUP/shards`. Each member also holds one slot of `GROUP/members`, and computes its own
share from the live members there (_roster.py). Below its share, it waits in the queue of the semaphore.
Start reading at `Member._balance`.
"""

import asyncio
import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import cast

from ._acquisition import Acquisition, Sessions
from ._clock import monotonic
from ._engine import engine
from ._errors import LockLost, LockTimeout, PalisadeError
from ._failures import Failures, Rests, WorkEnd
from ._held import Held, Shard
from ._http import Document
from ._log import log
from ._nodes import Link
from ._outcome import Outcome
from ._roster import Roster, Target

# The capacity of `GROUP/members`. It is the same in all clients.
MEMBERS_MAX = 1_000
SHARDS_MAX = 10_000
# The time between two reads of the members. It is also the pause after a failure, and after work that has ended early.
INTERVAL_SECONDS = 1
# A member with open requests or older work keeps a failed shard until this time after its grant. A request gets the lowest free
# shard, so one bad shard could otherwise use up the requests of all members.
FAILED_HOLD_SECONDS = 3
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
Starter = Callable[[Shard], Outcome[WorkEnd]]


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

    def seats_of(self, members: Document) -> list[Document]:
        """Returns the held slots of `GROUP/members`, the oldest first.

        Each member has its count as metadata, and that of the oldest one is right. The others ignore a member with a wrong count,
        so it costs them no shard.
        """
        seats = sorted((slot["held"] for slot in members["slots"] if slot["held"]), key=lambda held: held["token"])
        if seats and (count := self._count_of(seats[0])) != self.count:
            detail = f"the group {self.name} has {count} shards, but this member expects {self.count}"
            raise PalisadeError("CAPACITY_MISMATCH", detail)
        return [seat for seat in seats if self._count_of(seat) == self.count]

    def _count_of(self, seat: Document) -> int:
        metadata = seat["holders"][0]["metadata"]
        return int(metadata) if metadata.isdecimal() else self.count


@dataclass(eq=False)
class Owned:
    acquisition: Acquisition
    shard: Shard
    work: Outcome[WorkEnd]
    began: float
    leaving_since: float | None = None


class Member:
    def __init__(self, nodes: Link, client_name: str | None, group: Group, start_work: Starter) -> None:
        self._nodes, self._group, self._start_work = nodes, group, start_work
        # A member has its own session, so that giving it up costs no other lock of its client.
        self._sessions = Sessions(nodes, client_name, Shard)
        self._target = Target()
        self._paused_until = 0.0
        self._failures = Failures()
        self._rests = Rests()
        # The member gets no work done, and another one can take over.
        self._is_failing = False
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
            if self._is_failing:
                await self._rest()
            await self._sleep()

    async def _sleep(self) -> None:
        deadline = monotonic() + INTERVAL_SECONDS
        while not self._must_leave and monotonic() < deadline:
            await self._wait_for_change()

    async def _rest(self) -> None:
        """Stays out of the group for a while, or until it has no members."""
        seconds = self._rests.begin(monotonic())
        log.warning("all work of this member fails, so it leaves %s for %d s", self._group.name, seconds)
        deadline = monotonic() + seconds
        self._is_failing = False
        while not self._must_leave and monotonic() < deadline:
            with contextlib.suppress(PalisadeError):
                if not self._group.seats_of(await self._read("members")):
                    return
            await self._sleep()

    async def _read(self, lock: str) -> Document:
        return cast(Document, (await self._nodes.ask("get_lock", {"lock": f"{self._group.name}/{lock}"}))["lock"])

    async def _take_part(self) -> None:
        """Joins the group, and returns when this process has left it or lost its seat."""
        request = self._group.request("members", MEMBERS_MAX, str(self._group.count))
        joining = Acquisition(self._sessions, request, 0)
        joining.start()
        try:
            await joining.granted.wait_async()
            seat = joining.granted.get()
            self._has_joined, self._hang = True, None
            self._failures = Failures()
            self._paused_until = 0.0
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
            while not self._must_leave and not self._is_failing:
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
        roster = Roster(self._group.count, seat.token)
        key = self._sessions.current().key
        while True:
            try:
                await self._look(roster, key)
            except PalisadeError as error:
                self._note(error)
            self._changed.set()
            await asyncio.sleep(INTERVAL_SECONDS)

    async def _look(self, roster: Roster, session_key: str) -> None:
        """Reads the group, and sets the target of this member."""
        sent = monotonic()
        roster.update(self._group.seats_of(await self._read("members")), sent, monotonic())
        if roster.must_prove_life:
            # If this fails, the others wait for the next regular renewal.
            with contextlib.suppress(PalisadeError, TimeoutError):
                async with asyncio.timeout(INTERVAL_SECONDS):
                    await self._nodes.ask("keep_alive", {"key": session_key})
        failing_since = self._failures.take_suspicion()
        shards = await self._read("shards") if failing_since or roster.needs_shards(len(self._owned)) else None
        self._target = roster.target(shards) or self._target
        if shards and failing_since and roster.has_better_member(shards, failing_since):
            self._is_failing = True

    def _accept_grants(self) -> None:
        kept = sum(owned.leaving_since is None for owned in self._owned)
        for acquisition in [each for each in self._waiting if each.granted.is_done]:
            self._waiting.remove(acquisition)
            if isinstance(error := acquisition.granted.error, PalisadeError):
                self._note(error)
            if error or kept >= self._target.wanted:
                self._end(acquisition)
                continue
            shard, kept = cast(Shard, acquisition.granted.get()), kept + 1
            work = self._start_work(shard)
            work.when_done(self._wake)
            self._failures.newest_grant = max(self._failures.newest_grant, shard.token)
            self._owned.append(Owned(acquisition, shard, work, monotonic()))

    def _keeps_failed(self, owned: Owned, now: float) -> bool:
        if now >= owned.began + FAILED_HOLD_SECONDS or owned.work.get() != "failed" or owned.shard.leaving:
            return False
        return bool(self._waiting) or any(other.shard.token < owned.shard.token and not other.work.is_done for other in self._owned)

    def _release_ended_work(self, now: float) -> None:
        ended = [owned for owned in self._owned if owned.work.is_done and not self._keeps_failed(owned, now)]
        for owned in ended:
            self._owned.remove(owned)
        oldest_running = min((owned.shard.token for owned in self._owned), default=None) if ended else None
        for owned in ended:
            # A member that still waits for shards hasn't had its chance yet.
            end = "stopped" if owned.shard.leaving or self._waiting else owned.work.get()
            pause = self._failures.note(owned.shard.token, end, now - owned.began, oldest_running)
            owned.shard._release()
            self._end(owned.acquisition)
            if owned.leaving_since is None:
                self._paused_until = max(self._paused_until, now + pause)

    def _balance(self) -> None:
        """Releases the shards whose work has ended, asks for the surplus ones back, and requests the missing ones."""
        now = monotonic()
        self._release_ended_work(now)
        kept = 0
        for owned in self._owned:
            if kept < self._target.kept and not owned.shard.leaving:
                kept += 1
            elif owned.leaving_since is None:
                owned.shard._is_leaving, owned.leaving_since = True, now
            elif now > owned.leaving_since + self._group.handover_timeout and not self._hang:
                detail = f"the work of shard {owned.shard.slot} didn't return within {self._group.handover_timeout:g} s"
                self._hang = LockLost("NOT_HANDED_OVER", detail, "Return when `shard.leaving` is true.")
                log.warning("lost all shards of %s: %s", self._group.name, self._hang)
                self._sessions.abandon(self._hang)
        missing = max(self._target.wanted - kept, 0)
        while len(self._waiting) > missing:
            self._end(self._waiting.pop())
        while len(self._waiting) < missing and now >= self._paused_until:
            acquisition = Acquisition(self._sessions, self._group.request("shards", self._group.count), None)
            acquisition.granted.when_done(self._wake)
            acquisition.start()
            self._waiting.append(acquisition)

    async def _hand_over_all(self) -> None:
        self._target = Target()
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
        self._paused_until = max(self._paused_until, monotonic() + INTERVAL_SECONDS)
        if error.name in REFUSALS:
            self._refusal = error

    def _wake(self) -> None:
        engine().call(self._changed.set)

    async def _wait_for_change(self) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(INTERVAL_SECONDS / 4):
                await self._changed.wait()
        self._changed.clear()
