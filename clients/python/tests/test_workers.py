"""Work that a scope has handed to a pool or a process continues without the hold after a clean release, and only then."""

import asyncio
import contextlib
import functools
import multiprocessing
import os
import pathlib
import threading
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing.pool import ThreadPool

import pytest
import sqlalchemy
import test_attach
from cluster import wait_until
from sqlalchemy.orm import scoped_session, sessionmaker
from support import break_lock
from test_attach import INSERT, count, fence, write

import palisade_locks
from palisade_locks._outbox import Failure, Outbox, Result
from palisade_locks._session import Session
from palisade_locks.fence import StaleToken

engine = test_attach.engine
old = test_attach.old
overtake = test_attach.overtake
FORK = multiprocessing.get_context("fork")
SPAWN = multiprocessing.get_context("spawn")
pytestmark = pytest.mark.filterwarnings("ignore:.*use of fork:DeprecationWarning")


def write_later(url, folder):
    """Waits for a signal, and leaves the name of the outcome in a file."""
    wait_until((folder / "go").exists, "the dispatcher is done")
    own = engines.get(os.getpid()) or sqlalchemy.create_engine(url, poolclass=sqlalchemy.NullPool)
    try:
        write(own)
        outcome = "written"
    except palisade_locks.LockLost:
        outcome = "refused"
    except sqlalchemy.exc.DBAPIError:
        outcome = "protected"
    (folder / "outcome").write_text(outcome)


# A thread must use the attached engine, and a forked process must not.
engines = {}


def start_process(stack, work):
    process = FORK.Process(target=work)
    process.start()
    stack.callback(process.join)


def add_callback(stack, work):
    future = stack.enter_context(ThreadPoolExecutor(1)).submit(wait_until, (work.args[1] / "go").exists, "the dispatcher is done")
    future.add_done_callback(lambda _: work())


def through_another_process(work):
    with ProcessPoolExecutor(1, FORK) as pool:
        pool.submit(work).result()


DISPATCHERS = {
    "thread executor": lambda stack, work: stack.enter_context(ThreadPoolExecutor(1)).submit(work),
    "process executor": lambda stack, work: stack.enter_context(ProcessPoolExecutor(1, FORK)).submit(work),
    "spawned executor": lambda stack, work: stack.enter_context(ProcessPoolExecutor(1, SPAWN)).submit(work),
    "thread pool": lambda stack, work: stack.callback(stack.enter_context(ThreadPool(1)).apply_async(work).get),
    "process pool": lambda stack, work: stack.callback(stack.enter_context(FORK.Pool(1)).apply_async(work).get),
    "process": start_process,
    "grandchild": lambda stack, work: start_process(stack, functools.partial(through_another_process, work)),
    "callback": add_callback,
}


@pytest.mark.parametrize("end", ["released", "protected", "broken", "sequencer"])
@pytest.mark.parametrize("dispatcher", DISPATCHERS)
def test_worker_drops_only_a_cleanly_released_hold(engine, cluster, client, name, old, overtake, tmp_path, dispatcher, end):
    engines[os.getpid()] = engine
    if end == "protected":
        with engine.begin() as db:
            fence.protect_tables(db, "orders")
    with contextlib.ExitStack() as workers:
        with pytest.raises(palisade_locks.LockLost) if end == "broken" else contextlib.nullcontext():
            with client.lock(name) as held, fence.attach(engine, old if end == "sequencer" else held):
                DISPATCHERS[dispatcher](workers, functools.partial(write_later, engine.url, tmp_path))
                if end == "broken":
                    break_lock(cluster, held)
        overtake()
        (tmp_path / "go").touch()
    assert (tmp_path / "outcome").read_text() == {"released": "written", "protected": "protected"}.get(end, "refused")
    assert count(engine) == (end == "released")


def test_worker_that_cannot_confirm_the_release_is_refused(engine, client, name, overtake, tmp_path):
    with ProcessPoolExecutor(1, FORK) as pool:
        with client.lock(name) as held, fence.attach(engine, held):
            pool.submit(write_later, engine.url, tmp_path)
        for receipts in pathlib.Path(multiprocessing.util.get_temp_dir()).glob("palisade-*"):
            receipts.unlink()
        overtake()
        (tmp_path / "go").touch()
    assert (tmp_path / "outcome").read_text() == "refused"


def break_unnoticed(cluster, held, monkeypatch):
    """Breaks a lock so that only the answer to its release can report the loss."""
    monkeypatch.setattr(Session, "_is_gone", lambda *_: False)
    break_lock(cluster, held)


async def fail_to_reach_the_cluster(*_, **__):
    return Failure(Result("call", 0, "UNAVAILABLE"), palisade_locks.PalisadeError("UNAVAILABLE", "no node has answered"))


def start_daemon(stack, work):
    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    stack.callback(thread.join)


@pytest.mark.parametrize("dispatcher", ["thread executor", "process executor", "daemon"])
def test_failed_release_frees_only_daemon_threads(engine, cluster, client, name, overtake, tmp_path, dispatcher):
    engines[os.getpid()] = engine
    with contextlib.ExitStack() as workers:
        with pytest.MonkeyPatch.context() as patch, client.lock(name) as held, fence.attach(engine, held):
            DISPATCHERS.get(dispatcher, start_daemon)(workers, functools.partial(write_later, engine.url, tmp_path))
            break_unnoticed(cluster, held, patch)
            patch.setattr(Outbox, "_post", fail_to_reach_the_cluster)
        overtake()
        (tmp_path / "go").touch()
    assert (tmp_path / "outcome").read_text() == ("written" if dispatcher == "daemon" else "refused")


def test_loss_reported_by_the_release_fails_the_commit(engine, cluster, client, name, monkeypatch):
    with engine.connect() as db:
        with pytest.raises(palisade_locks.LockLost), client.lock(name) as held, fence.attach(engine, held):
            db.exec_driver_sql(INSERT)
            break_unnoticed(cluster, held, monkeypatch)
            assert held.remaining
        with pytest.raises(palisade_locks.LockLost):
            db.commit()
    assert count(engine) == 0


def test_ended_session_of_a_worker_is_a_rejection(engine, old, overtake):
    def work():
        with engine.begin() as db:
            db.exec_driver_sql(INSERT)
            overtake()
            db.exec_driver_sql(INSERT)

    with pytest.raises(StaleToken), fence.attach(engine, old), ThreadPoolExecutor(1) as threads:
        threads.submit(work).result()


def test_only_a_detached_task_outlives_its_scope(engine, client, name):
    async def task():
        write(engine)

    async def main():
        with client.lock(name) as held, fence.attach(engine, held):
            tasks = [asyncio.create_task(task())]
            with palisade_locks.fence.detached():
                tasks.append(asyncio.create_task(task()))
        return await asyncio.gather(*tasks, return_exceptions=True)

    assert [type(result) for result in asyncio.run(main())] == [palisade_locks.LockLost, type(None)]


def test_attached_session_stays_fenced_in_detached_code(engine, old, overtake):
    overtake()
    registry = scoped_session(sessionmaker(engine))
    with pytest.raises(StaleToken), fence.attach(registry, old), palisade_locks.fence.detached():
        registry.execute(sqlalchemy.text(INSERT))
    registry.remove()


def test_lost_hold_still_counts_in_a_scope_of_its_worker(engine, cluster, client, name, tmp_path):
    def work():
        wait_until((tmp_path / "go").exists, "the dispatcher is done")
        with client.lock(f"{name}/inner") as inner, fence.attach(engine, inner):
            write(engine)

    with ThreadPoolExecutor(1) as threads:
        with pytest.raises(palisade_locks.LockLost), client.lock(name) as held, fence.attach(engine, held):
            result = threads.submit(work)
            break_lock(cluster, held)
        (tmp_path / "go").touch()
    assert isinstance(result.exception(), palisade_locks.LockLost)


def test_hold_lost_during_a_scope_of_its_worker_counts(engine, cluster, client, name, tmp_path):
    def work():
        wait_until((tmp_path / "left").exists, "the dispatcher has left its scope")
        with client.lock(f"{name}/inner") as inner, fence.attach(engine, inner):
            (tmp_path / "attached").touch()
            wait_until((tmp_path / "go").exists, "the dispatcher is done")
            write(engine)

    with ThreadPoolExecutor(1) as threads:
        with pytest.raises(palisade_locks.LockLost), client.lock(name) as held:
            with fence.attach(engine, held):
                result = threads.submit(work)
            (tmp_path / "left").touch()
            wait_until((tmp_path / "attached").exists, "the worker has opened its scope")
            break_lock(cluster, held)
        (tmp_path / "go").touch()
    assert isinstance(result.exception(), palisade_locks.LockLost)
