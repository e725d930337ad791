"""Checks who can release a lock, and what happens to a lock or a client that nobody can reach."""

import asyncio
import gc
import inspect
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import create_autospec

import pytest
from cluster import wait_until
from support import HANG_SECONDS, output_of, wait_for_queue, wait_for_release

from palisade_locks import AsyncLock, PalisadeError, connect_async
from palisade_locks._engine import engine


def in_thread(work):
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result()


def test_other_threads_can_release(cluster, client, name):
    lock = client.lock(name)
    with ThreadPoolExecutor(1) as first, ThreadPoolExecutor(1) as second:
        for acquirer, releaser in [(first, first), (second, first), (first, second)]:
            assert acquirer.submit(lock.acquire).result()
            assert lock.held.token == cluster.lock(name)["token"]
            releaser.submit(lock.release).result()
            assert not cluster.lock(name)["held"]


def test_second_release_leaves_the_next_holder_alone(cluster, client, name):
    lock = client.lock(name)
    lock.acquire()
    with ThreadPoolExecutor(1) as other:
        waiting = other.submit(lock.acquire)
        wait_for_queue(cluster, name, 1)
        lock.release()
        assert waiting.result()
        pytest.raises(PalisadeError, lock.release).match("NOT_ACQUIRED")
        other.submit(lambda: lock.held.check()).result()
        other.submit(lock.release).result()


def test_ambiguous_releases_free_the_slots_together(cluster, client, name):
    lock = client.lock(name, capacity=2)
    assert in_thread(lock.acquire) and in_thread(lock.acquire)
    lock.release()
    assert all(slot["held"] for slot in cluster.lock(name)["slots"])
    lock.release()
    assert not cluster.lock(name)["held"]


def test_wait_for_acquires_for_its_caller(cluster, name):
    lock = connect_async(ttl=60).lock(name)

    async def loser():
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(lock.acquire(), 0.1)
        with pytest.raises(PalisadeError, match="NOT_ACQUIRED"):
            await lock.release()

    async def main():
        assert await asyncio.wait_for(lock.acquire(), HANG_SECONDS)
        await asyncio.create_task(loser())
        lock.held.check()
        await asyncio.shield(lock.release())

    asyncio.run(main())
    assert not cluster.lock(name)["held"]


def test_another_event_loop_can_release(cluster, name):
    lock = connect_async(ttl=60).lock(name)
    assert asyncio.run(lock.acquire())
    asyncio.run(lock.release())
    assert not cluster.lock(name)["held"]


def test_mocks_of_acquire_can_be_awaited():
    call = create_autospec(AsyncLock, instance=True).acquire()
    assert inspect.iscoroutine(call)
    call.close()


def test_garbage_lock_warns_and_ends(cluster, name, program):
    with program("""
        import warnings
        warnings.simplefilter("always", ResourceWarning)
        client.lock(name, lock_delay=0).acquire()
        sys.stdin.read()
    """) as process:
        assert "became garbage" in process.stdout.readline()
        assert "ResourceWarning" in process.stdout.readline()
        wait_for_release(cluster, name)


def test_lock_stays_while_its_held_is_in_use(cluster, client, name):
    kept = client.lock(name, lock_delay=0).__enter__()
    lost = threading.Event()
    client.lock(f"{name}/dropped", lock_delay=60).__enter__().on_lost(lost.set)
    gc.collect()
    assert lost.wait(HANG_SECONDS)
    kept.check()
    del kept
    wait_for_release(cluster, name)
    assert cluster.lock(f"{name}/dropped")["held"], "the lock-delay must pass first"


def test_closed_event_loop_ends_its_holds_waits_and_shards(cluster, name):
    client = connect_async(ttl=3)

    @connect_async(ttl=60).lock(name, lock_delay=0)
    async def work():
        await asyncio.Event().wait()

    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    shards = client.own_shards(name, 1, lambda _: asyncio.Event().wait(), lock_delay=0)
    tasks = [loop.create_task(each) for each in (work(), work(), shards)]
    loop.run_until_complete(asyncio.to_thread(wait_for_queue, cluster, name, 1))
    loop.run_until_complete(asyncio.to_thread(wait_until, lambda: cluster.lock(f"{name}/shards")["held"], "the shard is held"))
    loop.close()
    wait_for_queue(cluster, name, 0)
    wait_for_release(cluster, name)
    wait_for_release(cluster, f"{name}/shards")
    for task in tasks:
        task.get_coro().close()


def test_garbage_client_leaves_no_thread_or_file(program):
    with program("""
        import time
        def resources():
            return len(os.listdir("/proc/self/task")), len(os.listdir("/proc/self/fd"))
        gc.disable()
        before = resources()
        for _ in range(2):
            with client.lock(name), client.once(name + "/job", key="a"):
                client.holder(name)
            del client
            while resources() != before:
                time.sleep(0.1)
            client = palisade_locks.connect(ttl=60)
    """) as process:
        assert output_of(process) == ""


def test_shutdown_waits_for_no_dead_thread(program):
    with program("""
        def dependency():
            with client.lock(name):
                yield
        class Late:
            def __del__(self, client=client, write=os.write, error=palisade_locks.PalisadeError):
                self.block.close()
                try:
                    client.lock("late").acquire()
                except error as failure:
                    write(1, failure.name.encode())
        late = Late()
        late.block = dependency()
        next(late.block)
    """) as process:
        assert output_of(process) == "UNAVAILABLE"


def test_caller_times_out_although_the_engine_hangs(client, name):
    resume = threading.Event()
    engine().call(resume.wait)
    try:
        pytest.raises(PalisadeError, client.lock(name, timeout=0.1).acquire).match("UNAVAILABLE")
    finally:
        resume.set()
    with client.lock(name, timeout=HANG_SECONDS) as held:
        held.check()
