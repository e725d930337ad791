"""Checks what a caller learns while it waits: for a silent cluster, for its own lock, or for its `hold_max`."""

import asyncio
import contextlib
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import Cluster, wait_until
from support import HANG_SECONDS, wait_for_queue, warnings_about

from palisade_locks import LockLost, LockTimeout, PalisadeError, connect, connect_async

OUTAGE = "is waiting for the cluster"
SELF_WAIT = "which it already holds"


def hold(client, name, **options):
    with client.lock(name, **options) as held:
        return held.token


@pytest.mark.parametrize("timeout", [0, 0.1])
def test_short_timeout_leaves_time_for_a_second_node(cluster, name, timeout):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoints = [f"127.0.0.1:{silent.getsockname()[1]}", cluster.endpoints[0]]

        def acquires():
            # On a busy machine, the second node may be too slow as well.
            with contextlib.suppress(PalisadeError):
                return hold(connect(endpoints, ttl=30), name, timeout=timeout)

        assert any(acquires() for _ in range(5))


def test_hold_max_ends_early_for_clock_drift(client, name):
    with pytest.raises(LockLost, match="hold_max of 1 s"), client.lock(name, hold_max=1) as held:
        wait_until(lambda: not held.remaining, "the hold has ended")
    with connect(ttl=3000).lock(f"{name}/long", hold_max=50) as held:
        assert held.remaining <= 49.5


def test_each_silent_outage_logs_one_warning(caplog, name):
    with Cluster(size=1) as own, ThreadPoolExecutor(3) as threads:
        client = connect(context=own.context)
        for outages in (1, 2):
            with own.frozen(0):
                waiters = [threads.submit(hold, client, f"{name}/{number}") for number in range(3)]
                wait_until(lambda expected=outages: len(warnings_about(caplog, OUTAGE)) == expected, "the warning", 9)
                time.sleep(2)
            assert all(waiter.result(HANG_SECONDS) for waiter in waiters)
            assert len(warnings_about(caplog, OUTAGE)) == outages
    assert name in warnings_about(caplog, OUTAGE)[0]


def test_queued_waiter_warns_only_of_an_outage(caplog, name):
    with Cluster(size=1) as own, ThreadPoolExecutor(1) as thread:
        with connect(context=own.context, ttl=120).lock(name):
            waiter = thread.submit(hold, connect(context=own.context), name)
            wait_for_queue(own, name, 1)
            time.sleep(4)
            assert not warnings_about(caplog, OUTAGE)
            with own.frozen(0):
                wait_until(lambda: warnings_about(caplog, OUTAGE), "the warning", 20)
        assert waiter.result(HANG_SECONDS)


def test_observer_warns_of_an_outage_at_its_start(caplog, name):
    with Cluster(size=1) as own, ThreadPoolExecutor(1) as thread:
        with contextlib.closing(connect(context=own.context).observe(name)) as observer:
            with own.frozen(0):
                first = thread.submit(next, observer)
                wait_until(lambda: warnings_about(caplog, f"the observer of {name} {OUTAGE}"), "the warning", 9)
            assert first.result(HANG_SECONDS) is None


def test_nested_reader_behind_a_writer_is_warned_once(cluster, client, name, caplog):
    with ThreadPoolExecutor(1) as thread, client.lock(name, shared=True):
        assert hold(client, name, shared=True)
        thread.submit(hold, client, name)
        wait_for_queue(cluster, name, 1)
        for _ in range(2):
            pytest.raises(LockTimeout, hold, client, name, shared=True, timeout=2.5)
    (warning,) = warnings_about(caplog, SELF_WAIT)
    assert name in warning


def test_task_that_waits_for_itself_with_a_timeout_is_warned(cluster, name, caplog):
    client = connect_async(ttl=60)

    async def main():
        async with client.lock(name, shared=True):
            assert not await asyncio.wait_for(client.lock(name).acquire(blocking_timeout=2.5), HANG_SECONDS)

    asyncio.run(main())
    assert len(warnings_about(caplog, SELF_WAIT)) == 1


def test_other_tasks_and_free_slots_cause_no_warning(cluster, client, name, caplog):
    other = connect_async(ttl=60)

    async def wait():
        assert not await other.lock(name).acquire(blocking_timeout=1.5)

    async def main():
        async with other.lock(name):
            await asyncio.create_task(wait())

    asyncio.run(main())
    with client.lock(f"{name}/slots", capacity=2), connect(ttl=60).lock(f"{name}/slots", capacity=2):
        pytest.raises(LockTimeout, hold, client, f"{name}/slots", capacity=2, timeout=1.5)
    assert not warnings_about(caplog, SELF_WAIT)
