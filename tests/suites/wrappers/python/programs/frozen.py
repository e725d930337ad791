"""A test's clock neither ends a lease or a wait, nor keeps them from ending. The client is loaded while that clock is frozen."""

import asyncio
import importlib
import time
from unittest import mock

import pytest
from freezegun import freeze_time

DAY = 86_400


def check_threads(locks, clock):
    client = locks.connect(ttl=60)
    with client.lock("frozen") as held:
        clock.tick(DAY)
        held.check()
        clock.move_to("2001-01-01")
        with pytest.raises(locks.LockTimeout), locks.connect().lock("frozen", timeout=0.2):
            pass
    with pytest.raises(locks.LockLost), client.lock("frozen/short", hold_max=1, lock_delay=0) as held:
        while held.remaining:
            time.sleep(0.05)


async def check_tasks(locks, clock):
    client = locks.connect_async(ttl=60)

    async def wait():
        async with client.lock("frozen/task", timeout=60):
            pass

    async with client.lock("frozen/task"):
        waiting = asyncio.create_task(wait())
        for _ in range(5):
            await asyncio.sleep(0)
            clock.tick(DAY)
    await waiting


with freeze_time("2024-01-31") as frozen:
    package = importlib.import_module("palisade_locks")
    check_threads(package, frozen)
    asyncio.run(check_tasks(package, frozen))
with mock.patch("time.monotonic", return_value=0), mock.patch("time.time", return_value=0), package.connect().lock("frozen"):
    pass
print("done")
