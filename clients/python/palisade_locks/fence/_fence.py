"""Defines `Fence`, which checks a holder's cluster, lock, slot and mode. Its subclasses compare its token."""

import contextlib
import copy
import functools
import os
import re
from collections.abc import Iterator

from .._client import _call
from .._errors import LockLost
from .._held import Held, Shard
from .._nodes import Link, Nodes
from ._errors import RESPONSES, FenceError, StaleToken
from ._holds import lose, nodes_of
from ._reporter import Reporter, report_own_rejection
from ._sequencer import Sequencer, claims_of

TOKEN_MAX = 2**53 - 1
TOKEN = re.compile("[0-9]{1,16}")
CLUSTER_ID = re.compile("[0-9a-f]{32}")


class Fence:
    """Says which holders may use a resource. Threads can share it.

    Use this base class directly only if there is no subclass for your kind of storage.

    Args:
        lock: The lock or the group of shards that protects the resource, or a pattern such as `customers/*`.
        more_locks: Other locks or patterns whose holders may use the resource. Each lock has its own high-water mark.
        cluster: The cluster ID, from `Client.cluster_id` or `palisade status -o json`. The default is the holder's cluster.
        capacity: The number of slots, if the lock is a semaphore. The default is 1, or the count of a group of shards.
        shared_writers: Let shared holders write. By default they can only claim.
        reporter: Tells the cluster about all rejections. Without it, a stale `Held` reports through its own client.
        resource: The name of the resource in the reports of a `Held`. The default is the kind of the store.
    """

    _KIND = "store"

    def __init__(
        self,
        lock: str,
        *more_locks: str,
        cluster: str | None = None,
        capacity: int = 1,
        shared_writers: bool = False,
        reporter: Reporter | None = None,
        resource: str | None = None,
    ) -> None:
        # The ID is part of the key of each high-water mark. Writers that spell it differently wouldn't fence each other.
        if cluster is not None and not CLUSTER_ID.fullmatch(cluster):
            raise ValueError(f"the cluster ID must be 32 hex digits in lower case, but is {cluster!r}")
        self._locks, self._cluster, self._capacity = {lock, *more_locks}, cluster, capacity
        self._shared_writers, self._reporter = shared_writers, reporter
        self._resource = resource or self._KIND

    @contextlib.contextmanager
    def step(self, held: Held | Sequencer, *, writes: bool = True) -> Iterator[None]:
        """Wraps one claim or write in a store of your own. Pass `writes=False` for a claim.

        Before the block runs, this checks the holder's cluster, lock, slot and mode. Inside the block, compare the token with
        your high-water mark, and raise `StaleToken` if it is too low. The fence then marks `held` as lost and tells the reporter.
        """
        self._check_hold(held)
        with self._store_step(held, writes=writes):
            yield

    def _check_hold(self, held: Held | Sequencer) -> None:
        try:
            # A drill tests the store, so the late write must reach it.
            if not isinstance(held, Held) or os.environ.get("PALISADE_DRILL") != "first":
                held.check()
        except (LockLost, FenceError):
            self._count("NOT_HOLDING")
            raise

    @contextlib.contextmanager
    def _store_step(self, held: Held | Sequencer, *, writes: bool) -> Iterator[None]:
        try:
            self._check_scope(held)
            if writes and held.shared and not self._shared_writers:
                raise FenceError("WRONG_MODE", f"{held.name} is held in shared mode", "Acquire it exclusively to write.")
            yield
        except StaleToken as stale:
            self._reject(held, stale)
            raise
        except FenceError as error:
            self._count(error.name)
            raise

    def _reject(self, held: Held | Sequencer, stale: StaleToken) -> None:
        lose(held, copy.copy(stale))
        if self._reporter:
            self._reporter._count_stale(held, stale.lowest_accepted)
        elif isinstance(held, Held):
            report_own_rejection(held, self._resource, stale.lowest_accepted)

    def _cluster_of(self, held: Held | Sequencer) -> str:
        """Returns the cluster ID in the key of the holder's high-water mark."""
        if self._cluster:
            return self._cluster
        cluster = _issuer(held.sequencer, "").removeprefix("palisade:")
        if not cluster and (nodes := nodes_of(held)):
            cluster = nodes.cluster_id = nodes.cluster_id or _ask_for_cluster(nodes)
        if not CLUSTER_ID.fullmatch(cluster):
            raise FenceError("MALFORMED", f"the grant of {held.name} names no cluster", "Give the fence a `cluster`.")
        return cluster

    def _accepts_lock(self, held: Held | Sequencer) -> bool:
        if held.name in self._locks or (isinstance(held, Shard) and held.name.removesuffix("/shards") in self._locks):
            return True
        return any(held.name.startswith(lock[:-1]) if is_pattern(lock) else held.name == lock for lock in self._locks)

    def _check_scope(self, held: Held | Sequencer) -> None:
        # A program can make a `Sequencer` from any values. NaN would be neither above nor below a mark.
        if not TOKEN.fullmatch(str(held.token)) or not 1 <= int(held.token) <= TOKEN_MAX:
            raise FenceError("MALFORMED", f"{held.token!r} is not a token", "Pass the grant as you got it from the cluster.")
        expected = f"palisade:{self._cluster}"
        # A cluster without a cluster key returns empty sequencers. They have no issuer to compare, so they pass this check.
        if self._cluster and (issuer := _issuer(held.sequencer, expected)) != expected:
            detail = f"the lock was granted by {issuer}, but this resource belongs to {expected}"
            raise FenceError("WRONG_CLUSTER", detail, "Check to which cluster the holder connects.")
        if not self._accepts_lock(held):
            advice = f"Acquire {' or '.join(sorted(self._locks))}."
            raise FenceError("WRONG_LOCK", f"{held.name} does not protect this resource", advice)
        # Slots don't fence each other, so a lock that has become a semaphore by mistake must be refused.
        capacity = held.slot + 1 if isinstance(held, Shard) and self._capacity == 1 else self._capacity
        if not 0 <= held.slot < capacity:
            detail = f"slot {held.slot} of {held.name} does not exist here, because the capacity is {capacity}"
            raise FenceError("WRONG_SLOT", detail, "Increase the capacity of the fence first.")

    def _settings(self) -> tuple[tuple[str, object], ...]:
        """Returns the fields of a copy of this fence in another process. They are hashable and picklable, unlike a reporter."""
        fields = {name: getattr(self, name) for name in ("_cluster", "_capacity", "_shared_writers", "_resource")}
        return (*fields.items(), ("_locks", frozenset(self._locks)), ("_reporter", None))

    def _count(self, error_name: str) -> None:
        if self._reporter:
            self._reporter._count_other(RESPONSES[error_name][1])


def is_pattern(lock: str) -> bool:
    return lock == "*" or lock.endswith("/*")


@functools.lru_cache(maxsize=1024)
def _issuer(sequencer: str, default: str) -> str:
    return str(claims_of(sequencer).get("iss", default))


def _ask_for_cluster(nodes: Nodes) -> str:
    link = Link(nodes)
    return str(_call(link.ask("get_status", {"local": True}))["cluster_id"])
