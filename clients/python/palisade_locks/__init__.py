"""Distributed locks that stay safe when their holder freezes.

    import palisade_locks

    client = palisade_locks.connect()
    with client.lock("orders/shard-7") as held:
        save(report, token=held.token)

The client renews the lock while the block runs. Send the token with every write, so that your storage can reject an earlier
holder. `palisade_locks.fence` does this in databases, and `palisade_locks.web` in services.
"""

from ._check import CheckResult
from ._client import AsyncClient, Client, Holder, connect, connect_async
from ._errors import LockLost, LockTimeout, PalisadeError
from ._held import Held, Shard
from ._lock import AsyncLock, Lock
from ._lock_set import AsyncLockSet, HeldSet, LockSet
from ._observer import AsyncObserver, Observer
from ._once import Run

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AsyncLockSet",
    "AsyncObserver",
    "CheckResult",
    "Client",
    "Held",
    "HeldSet",
    "Holder",
    "Lock",
    "LockLost",
    "LockSet",
    "LockTimeout",
    "Observer",
    "PalisadeError",
    "Run",
    "Shard",
    "connect",
    "connect_async",
]
