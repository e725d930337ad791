"""Checks how Python's observers start and stop. clients/conformance/observers.py has the scenarios of all languages."""

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from support import HANG_SECONDS, output_of

from palisade_locks import PalisadeError, connect_async
from palisade_locks._engine import engine

# A poll of the tests' clients stays open for 20 s.
STOP_SECONDS = 10


def open_polls():
    async def count():
        return sum("Call._try" in repr(task) for task in asyncio.all_tasks())

    outcome = engine().submit(count())
    outcome.wait()
    return outcome.get()


def wait_for_polls(count):
    wait_until(lambda: open_polls() == count, f"{count} polls are open", STOP_SECONDS)


def test_leaving_the_loop_stops_an_observer_that_is_kept(client, name):
    observer = client.observe(name)
    for _ in range(2):
        for holder in observer:
            assert holder is None
            wait_for_polls(1)
            break
        wait_for_polls(0)


def test_slow_observer_gets_only_the_latest_holder(client, name):
    with client.observe(name) as slow, client.observe(name) as prompt:
        assert next(slow) is None
        with client.lock(name) as first:
            assert next(prompt).token == first.token
        with client.lock(name, metadata="second") as second:
            while (holder := next(prompt)) is None:
                pass
            assert next(slow) == holder == client.holder(name)
            assert holder.token == second.token


def test_dropped_observer_stops(client, name):
    assert next(client.observe(name)) is None
    wait_for_polls(0)


def test_close_ends_the_loop_of_another_thread(client, name):
    observer = client.observe(name)
    assert next(observer) is None
    with ThreadPoolExecutor(1) as thread:
        rest = thread.submit(list, observer)
        wait_until(rest.running, "the loop has begun")
        observer.close()
        assert rest.result(STOP_SECONDS) == []
    wait_for_polls(0)


@pytest.mark.parametrize("end", ["break", "cancel", "close"])
def test_async_observer_stops(cluster, name, end):
    observer = connect_async(ttl=60).observe(name)
    seen = []

    async def follow():
        async for holder in observer:
            seen.append(holder)
            await asyncio.to_thread(wait_for_polls, 1)
            seen.append("polled")
            if end == "break":
                break

    async def main():
        task = asyncio.create_task(follow())
        await asyncio.to_thread(wait_until, lambda: "polled" in seen, "the observer has reported")
        {"cancel": task.cancel, "close": observer.close, "break": int}[end]()
        await asyncio.wait([task], timeout=STOP_SECONDS)
        assert task.done() and task.cancelled() == (end == "cancel")
        await asyncio.to_thread(wait_for_polls, 0)

    asyncio.run(main())
    assert seen == [None, "polled"]


def test_timeout_around_anext_loses_and_repeats_no_holder(client, name):
    async def main():
        with connect_async(ttl=60).observe(name) as observer:
            assert await anext(observer) is None
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(observer), 0.2)
            with client.lock(name) as held:
                assert (await asyncio.wait_for(anext(observer), HANG_SECONDS)).token == held.token

    asyncio.run(main())


def test_closed_event_loop_stops_its_observer(cluster, name):
    observer = connect_async(ttl=60).observe(name)
    loop = asyncio.new_event_loop()
    loop.set_exception_handler(lambda *_: None)
    loop.run_until_complete(anext(observer))
    task = loop.create_task(anext(observer))
    loop.run_until_complete(asyncio.to_thread(wait_for_polls, 1))
    loop.close()
    wait_for_polls(0)
    task.get_coro().close()


def test_ctrl_c_ends_the_loop(program):
    with program("for holder in client.observe(name): print(holder)") as process:
        assert process.stdout.readline() == "None\n"
        process.send_signal(signal.SIGINT)
        assert output_of(process, -signal.SIGINT).endswith("KeyboardInterrupt\n")


def test_observer_works_after_a_fork_and_does_not_block_the_exit(program):
    with program("""
        observer = client.observe(name)
        print(next(observer))
        with client.lock(name) as held:
            if os.fork() == 0:
                print(next(observer).token == held.token)
                sys.exit()
            os.wait()
            print(next(observer).token == held.token)
        threading.Thread(target=list, args=[client.observe(name)], daemon=True).start()
    """) as process:
        assert output_of(process) == "None\nTrue\nTrue\n"


def test_only_the_observer_beyond_the_limit_fails(cluster, name):
    async def main():
        client = connect_async(ttl=60)
        observers = [client.observe(f"{name}/{number}") for number in [*range(1001), 0]]
        return await asyncio.gather(*map(anext, observers), return_exceptions=True)

    results = asyncio.run(main())
    error = results.pop(1000)
    assert results == [None] * 1001
    assert isinstance(error, PalisadeError) and error.name == "LIMIT_REACHED"


def test_observer_in_a_thread_of_the_uwsgi_master_warns(program):
    with program("""
        import types
        sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0)
        next(client.observe("main"))
        threading.Thread(target=lambda: next(client.observe("thread"))).start()
    """) as process:
        output = output_of(process)
    assert "uWSGI's master observes thread" in output and "observes main" not in output
