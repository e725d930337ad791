"""Checks the parts of `once` and `hold_max` that are special in Python. The conformance suite has the others."""

import asyncio

import pytest
from support import HANG_SECONDS, wait_for_release

from palisade_locks import LockLost, PalisadeError, connect_async


def test_skipped_run_has_no_token(cluster, client, name):
    cluster.run("lock", name, "--once", "a", "--", "true")
    with client.once(name, key="a") as run:
        assert not run and run.idempotency_key == f"{name}:a"
        with pytest.raises(RuntimeError, match="if run"):
            print(run.token)


def test_canceled_job_runs_again(cluster, name):
    client = connect_async(ttl=60)

    async def main():
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(None) as limit, client.once(name, key="a"):
                limit.reschedule(0)
                await asyncio.sleep(HANG_SECONDS)
        for is_due in (True, False):
            async with client.once(name, key="a") as run:
                assert bool(run) == is_due

    asyncio.run(main())


def test_hold_max_cancels_a_job_that_hangs(cluster, name):
    client = connect_async(ttl=60)

    async def main():
        async with client.lock(f"{name}/other") as other:
            with pytest.raises(LockLost, match="hold_max"):
                async with client.once(name, key="a", hold_max=2, lock_delay=0):
                    await asyncio.sleep(HANG_SECONDS)
            other.check()
            wait_for_release(cluster, name)

    asyncio.run(main())


@pytest.mark.parametrize("hold_max", [0, -1, 0.5, float("nan"), float("inf")])
def test_impossible_hold_max_is_refused(client, name, hold_max):
    with pytest.raises(PalisadeError, match="BAD_ARGUMENT: hold_max"):
        client.lock(name, hold_max=hold_max)
