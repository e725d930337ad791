"""Checks how locks and the cancellation of tasks work together."""

import asyncio

import pytest
from cluster import wait_until
from support import HANG_SECONDS, break_lock, wait_for_queue, wait_for_release

from palisade_locks import LockLost, connect_async
from palisade_locks.fence import Fence, StaleToken


def test_cancellation_ends_a_wait_and_a_hold(cluster, name):
    @connect_async(ttl=60).lock(name)
    async def work():
        await asyncio.sleep(HANG_SECONDS)

    async def main():
        tasks = [asyncio.create_task(work()) for _ in range(2)]
        await asyncio.to_thread(wait_for_queue, cluster, name, 1)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        assert all(task.cancelled() for task in tasks)

    asyncio.run(main())
    wait_for_queue(cluster, name, 0)
    wait_for_release(cluster, name)


def test_timeout_at_any_moment_leaves_no_lock(cluster, name):
    async def main():
        for milliseconds in range(20):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(milliseconds / 1000), connect_async(ttl=60).lock(name):
                    await asyncio.sleep(HANG_SECONDS)

    asyncio.run(main())
    wait_for_queue(cluster, name, 0)
    wait_for_release(cluster, name)


def test_loss_cancels_only_the_block_of_that_lock(cluster, name):
    async def main():
        async with connect_async(ttl=60).lock(f"{name}/outer"):
            with pytest.raises(LockLost):
                async with connect_async(ttl=6).lock(name) as held:
                    break_lock(cluster, held)
                    await asyncio.sleep(HANG_SECONDS)
                    pytest.fail("the block has continued")
            assert asyncio.current_task().cancelling() == 0

    asyncio.run(main())


def test_loss_keeps_a_cancellation_from_outside(cluster, name):
    """The lost lock cancels the task, and other code cancels it too. The task must end as canceled, not with LockLost."""

    async def main():
        async with connect_async(ttl=6).lock(name) as held:
            break_lock(cluster, held)
            try:
                await asyncio.sleep(HANG_SECONDS)
            finally:
                asyncio.current_task().cancel()

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(main())


def test_block_that_ignores_a_rejection_is_canceled(client, name):
    fence = Fence(name, cluster=client.cluster_id())

    async def main():
        async with connect_async(ttl=60).lock(name) as held:
            with pytest.raises(StaleToken), fence.step(held):
                raise StaleToken(name, slot=0, presented=held.token, lowest_accepted=held.token + 1)
            await asyncio.sleep(HANG_SECONDS)
            pytest.fail("the block has continued")

    with pytest.raises(StaleToken):
        asyncio.run(main())


def test_lock_is_renewed_while_the_event_loop_is_blocked(cluster, name):
    async def main():
        async with connect_async().lock(name) as held:
            first = held._local_lease.lease
            wait_until(lambda: held._local_lease.lease != first, "the lease is renewed")

    asyncio.run(main())
