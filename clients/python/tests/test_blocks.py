"""Checks `acquire` and `release`, and that the end of a block releases the right slot."""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from datetime import timedelta

import pytest

import palisade_locks
from palisade_locks import LockLost, PalisadeError
from palisade_locks._rules import Moment


def held_slots(cluster, name):
    return [slot["slot"] for slot in cluster.lock(name)["slots"] if slot["held"]]


def test_acquire_holds_the_lock_for_its_thread_until_release(cluster, name):
    client = palisade_locks.connect(ttl=timedelta(minutes=1))
    lock = client.lock(name, timeout=timedelta(minutes=1), lock_delay=timedelta())
    assert lock.acquire() and lock.held.token == cluster.lock(name)["token"]
    with pytest.raises(RuntimeError, match="already acquired"):
        lock.acquire()
    with ThreadPoolExecutor(1) as other:
        assert not other.submit(lock.acquire, blocking=False).result()
        assert not other.submit(lock.acquire, blocking_timeout=timedelta(seconds=0.2)).result()
        with pytest.raises(PalisadeError, match="NOT_ACQUIRED"):
            other.submit(lock.release).result()
    lock.release()
    assert not held_slots(cluster, name)


def test_release_reports_a_loss(cluster, name):
    async def main():
        lock = palisade_locks.connect_async(ttl=60).lock(name)
        assert await lock.acquire()
        cluster.call("break_lock", lock=name, token=lock.held.token)
        with pytest.raises(LockLost):
            await lock.release()

    asyncio.run(main())


def test_each_stack_releases_its_own_slot(cluster, client, name):
    lock, first, second = client.lock(name, capacity=2), ExitStack(), ExitStack()
    first.enter_context(lock)
    working = second.enter_context(lock)
    first.close()
    assert held_slots(cluster, name) == [working.slot]
    second.close()
    assert not held_slots(cluster, name)


def test_slots_that_cannot_be_told_apart_stay_held_until_both_have_ended(cluster, client, name):
    lock, first, second = client.lock(name, capacity=2), ExitStack(), ExitStack()
    first.enter_context(lock)
    working = second.enter_context(lock)
    first.pop_all().close()
    assert working.slot in held_slots(cluster, name)
    second.close()
    assert not held_slots(cluster, name)


def test_stack_within_a_block_releases_its_own_slot(cluster, client, name):
    lock = client.lock(name, capacity=2)
    with lock as outer:
        with ExitStack() as stack:
            stack.enter_context(lock)
        assert held_slots(cluster, name) == [outer.slot]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a boot clock")
def test_step_of_the_wall_clock_takes_nothing_from_a_lease(monkeypatch):
    before, tomorrow = Moment.now(), time.time() + 86_400
    monkeypatch.setattr(time, "time", lambda: tomorrow)
    assert Moment.now().since(before) < 3_600
