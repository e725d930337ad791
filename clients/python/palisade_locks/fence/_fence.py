"""Defines `Fence`, which checks a holder's cluster, lock, slot and mode. Its subclasses compare its token."""

import contextlib
import copy
import os
import re
from collections.abc import Iterator

from .._errors import LockLost
from .._held import Held
from ._errors import RESPONSES, FenceError, StaleToken
from ._reporter import Reporter
from ._sequencer import Sequencer, claims_of

TOKEN_MAX = 2**53 - 1


class Fence:
    """Says which holders may use a resource. Threads can share it.

    Use this base class directly only if there is no subclass for your kind of storage.

    Args:
        lock: The lock that protects the resource.
        more_locks: Other locks whose holders may use the resource. Each lock has its own high-water mark.
        cluster: The cluster ID, from `Client.cluster_id` or `palisade status -o json`.
        capacity: The number of slots, if the lock is a semaphore.
        shared_writers: Let shared holders write. By default they can only claim.
        reporter: Tells the cluster about rejections.
    """

    def __init__(
        self,
        lock: str,
        *more_locks: str,
        cluster: str,
        capacity: int = 1,
        shared_writers: bool = False,
        reporter: Reporter | None = None,
    ) -> None:
        # The ID is part of the key of each high-water mark. Writers that spell it differently wouldn't fence each other.
        if not re.fullmatch("[0-9a-f]{32}", cluster):
            raise ValueError(f"the cluster ID must be 32 hex digits in lower case, but is {cluster!r}")
        self._locks, self._cluster, self._capacity = {lock, *more_locks}, cluster, capacity
        self._shared_writers, self._reporter = shared_writers, reporter

    @contextlib.contextmanager
    def step(self, held: Held | Sequencer, *, writes: bool = True) -> Iterator[None]:
        """Wraps one claim or write in a store of your own. Pass `writes=False` for a claim.

        Before the block runs, this checks the holder's cluster, lock, slot and mode. Inside the block, compare the token with
        your high-water mark, and raise `StaleToken` if it is too low. The fence then marks `held` as lost and tells the reporter.
        """
        try:
            # A drill tests the store, so the late write must reach it.
            if not isinstance(held, Held) or os.environ.get("PALISADE_DRILL") != "first":
                held.check()
        except (LockLost, FenceError):
            self._count("NOT_HOLDING")
            raise
        try:
            self._check_scope(held)
            if writes and held.shared and not self._shared_writers:
                raise FenceError("WRONG_MODE", f"{held.name} is held in shared mode", "Acquire it exclusively to write.")
            yield
        except StaleToken as stale:
            held._lose(copy.copy(stale))
            if self._reporter:
                self._reporter._count_stale(held, stale.lowest_accepted)
            raise
        except FenceError as error:
            self._count(error.name)
            raise

    def _check_scope(self, held: Held | Sequencer) -> None:
        # A program can make a `Sequencer` from any values. NaN would be neither above nor below a mark.
        if not re.fullmatch("[0-9]{1,16}", str(held.token)) or not 1 <= int(held.token) <= TOKEN_MAX:
            raise FenceError("MALFORMED", f"{held.token!r} is not a token", "Pass the grant as you got it from the cluster.")
        expected = f"palisade:{self._cluster}"
        # A cluster without a cluster key returns empty sequencers. They have no issuer to compare, so they pass this check.
        if (issuer := claims_of(held.sequencer).get("iss", expected)) != expected:
            detail = f"the lock was granted by {issuer}, but this resource belongs to {expected}"
            raise FenceError("WRONG_CLUSTER", detail, "Check to which cluster the holder connects.")
        if held.name not in self._locks:
            advice = f"Acquire {' or '.join(sorted(self._locks))}."
            raise FenceError("WRONG_LOCK", f"{held.name} does not protect this resource", advice)
        if not 0 <= held.slot < self._capacity:
            detail = f"slot {held.slot} of {held.name} does not exist here, because the capacity is {self._capacity}"
            raise FenceError("WRONG_SLOT", detail, "Increase the capacity of the fence first.")

    def _count(self, error_name: str) -> None:
        if self._reporter:
            self._reporter._count_other(RESPONSES[error_name][1])
