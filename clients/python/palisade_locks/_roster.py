"""Tells the live members of a group from the seats of dead ones, and derives how many shards this member should have.

A seat outlives its process by up to a TTL, and so do its requests in the queue. The only sign of life is that its lease grows
between two reads. docs/use/shards.md has the rules, which are the same in all clients.
"""

import collections
import itertools
import math
from dataclasses import dataclass

from ._http import Document
from ._rules import share

# A lease must grow by more than this to count as renewed, because clocks differ in speed.
RENEWAL_SECONDS_MIN = 0.1
# After a seat has come or gone, a member renews its lease with this many reads, so that the others soon see that it is alive.
PROOF_READS = 4


@dataclass
class Seat:
    """What this member knows about one held slot of `GROUP/members`. Times are in seconds, and reads are numbered from 1."""

    session: int
    first_read: int
    lease: float = 0
    lease_longest: float = 0
    # The latest time at which the lease ends, unless it is renewed.
    expires: float = math.inf
    # The lease was renewed after this read.
    renewed_after: int = 0
    # The last read in which an older seat looked dead, or 0. This seat may then belong to a process that keeps restarting.
    doubted_in: int = 0
    # The seat has outlived all older seats that are dead. Only then do the others make room for it.
    is_established: bool = False

    @property
    def is_overdue(self) -> bool:
        """A live member renews after a third of its TTL."""
        return self.lease < self.lease_longest / 2


@dataclass
class Target:
    """A member requests shards until it has `wanted`, and gives up those beyond `kept`."""

    wanted: int = 0
    kept: int = 0


class Roster:
    def __init__(self, count: int, own_token: int) -> None:
        self._count = count
        self._own_token = own_token
        # By token. The oldest comes first.
        self._seats: dict[int, Seat] = {}
        self._reads = 0
        self._changed_in = 0

    def update(self, held_slots: list[Document], sent: float, received: float) -> None:
        """Takes in a read of the seats. The oldest must come first."""
        self._reads += 1
        earlier = self._seats
        self._seats = {}
        for held in held_slots:
            seat = earlier.get(held["token"]) or Seat(held["holders"][0]["session"], self._reads)
            seat.lease = held["lease_remaining_ms"] / 1000
            seat.lease_longest = max(seat.lease_longest, seat.lease)
            if sent + seat.lease > seat.expires + RENEWAL_SECONDS_MIN:
                seat.renewed_after = self._reads - 1
            seat.expires = received + seat.lease
            self._seats[held["token"]] = seat
        if earlier.keys() != self._seats.keys():
            self._changed_in = self._reads
        self._establish()

    def _establish(self) -> None:
        older: list[Seat] = []
        for token, seat in self._seats.items():
            is_own = token == self._own_token
            if not seat.is_established:
                silent = [other.lease for other in older if other.renewed_after < seat.first_read]
                if not silent:
                    seat.is_established = is_own or seat.renewed_after >= seat.doubted_in
                elif min(silent) < seat.lease_longest / 2:
                    seat.doubted_in = self._reads
            if not is_own:
                older.append(seat)

    @property
    def must_prove_life(self) -> bool:
        return self._reads < self._changed_in + PROOF_READS

    def _shares(self) -> dict[int, int]:
        """Returns the sessions among which the shards are divided, with their shares. The oldest comes first."""
        sessions = [
            seat.session
            for token, seat in self._seats.items()
            if token == self._own_token or (not seat.is_overdue and (seat.is_established or token < self._own_token))
        ]
        return {session: share(self._count, len(sessions), rank) for rank, session in enumerate(sessions)}

    def needs_shards(self, owned: int) -> bool:
        """Returns whether `target` needs the state of the shards. A group at rest doesn't read it, because it can be large."""
        target = self.target(None)
        return len(self._shares()) < len(self._seats) or (target is not None and owned > target.wanted)

    def target(self, shards: Document | None) -> Target | None:
        """Returns `None` if the cluster doesn't list this member."""
        own = self._seats.get(self._own_token)
        if own is None:
            return None
        shares = self._shares()
        # If this process dies soon, its requests would take shards for a whole lease and lock-delay.
        is_on_probation = not own.is_established and own.doubted_in > 0
        target = Target(wanted=0 if is_on_probation else shares[own.session], kept=self._count)
        if shards is None:
            return target
        held = collections.Counter(owner["session"] for owner in _owners(shards))

        # The oldest members give first, so that two don't give up a shard for the same request.
        requests = self._live_requests(shards, shares, held)
        for session, its_share in shares.items():
            given = min(max(held[session] - its_share, 0), requests)
            requests -= given
            if session == own.session and given:
                target.kept = held[session] - given
        return target

    def _live_requests(self, shards: Document, shares: dict[int, int], held: collections.Counter[int]) -> int:
        """Counts the requests at the head of the queue that deserve a shard. A released shard would go to the first other one."""
        deserves = {
            seat.session: seat.is_established and held[seat.session] < shares.get(seat.session, 0) for seat in self._seats.values()
        }
        return len(list(itertools.takewhile(lambda waiter: deserves.get(waiter["session"], True), shards["queue"])))

    def has_better_member(self, shards: Document, token: int) -> bool:
        """Returns whether another member has nothing to do, or has kept a shard since before the grant with this token."""
        others = self._shares()
        if own := self._seats.get(self._own_token):
            del others[own.session]
        return 0 in others.values() or any(owner["token"] < token and owner["session"] in others for owner in _owners(shards))


def _owners(shards: Document) -> list[Document]:
    return [slot["held"]["holders"][0] for slot in shards["slots"] if slot["held"]]
