"""Defines the context managers of `client.lock_all`, and `HeldSet`, the value of their blocks."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping

from ._errors import PalisadeError
from ._held import Held
from ._http import Document
from ._lock import AsyncLocking, Locking

# The cluster's limit for one request.
LOCKS_MAX = 64


class HeldSet(Mapping[str, Held]):
    """The locks of one request, by name. They are lost and released together."""

    def __init__(self, first: Held) -> None:
        self._first = first
        # Each copy keeps the anchor alive, so the request is garbage only when none of its locks is reachable.
        self._locks = {first.name: first} | {held.name: held._with_anchor(first._anchor) for held in first._others}

    def __getitem__(self, name: str) -> Held:
        return self._locks[name]

    def __iter__(self) -> Iterator[str]:
        return iter(self._locks)

    def __len__(self) -> int:
        return len(self._locks)

    def __repr__(self) -> str:
        return f"HeldSet({list(self.values())})"

    @property
    def remaining(self) -> float:
        """Works like `Held.remaining`."""
        return self._first.remaining

    def check(self) -> None:
        """Raises `LockLost` unless you hold all the locks."""
        self._first.check()

    def on_lost(self, listener: Callable[[], object]) -> None:
        """Works like `Held.on_lost`."""
        self._first.on_lost(listener)


class LockSet(Locking[HeldSet]):
    """Works like `Lock`, for several locks in one request."""

    def _value_of(self, held: Held) -> HeldSet:
        return HeldSet(held)


class AsyncLockSet(AsyncLocking[HeldSet]):
    """Works like `AsyncLock`, for several locks in one request."""

    def _value_of(self, held: Held) -> HeldSet:
        return HeldSet(held)


def parts_of(names: Iterable[str], shared: bool | Iterable[str]) -> list[Document]:
    """Returns the field `locks` of an acquire request, or raises an error for arguments that the cluster would refuse."""
    parts = [{"lock": name, "mode": "shared" if shared is True else "exclusive"} for name in _listed(names, "names")]
    if not isinstance(shared, bool):
        parts += [{"lock": name, "mode": "shared"} for name in _listed(shared, "shared")]
    if not 1 <= len(parts) <= LOCKS_MAX:
        raise PalisadeError("BAD_ARGUMENT", f"a request must have between 1 and {LOCKS_MAX} locks, but has {len(parts)}")
    name, count = Counter(part["lock"] for part in parts).most_common(1)[0]
    if count > 1:
        raise PalisadeError("BAD_ARGUMENT", f"the request has the lock {name} twice", "List it once, in `names` or in `shared`.")
    return parts


def _listed(names: Iterable[str], argument: str) -> list[str]:
    if not isinstance(names, str | bytes) and isinstance(names, Iterable):
        names = list(names)
        if all(isinstance(name, str) for name in names):
            return names
    raise TypeError(f"`{argument}` must be a list of lock names, but is {names!r}")
