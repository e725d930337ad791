"""Checks the parts of `lock_all` that only Python has. clients/conformance/lock_sets.py has the scenarios of all languages."""

import asyncio
import gc

import psycopg
import pytest
from cluster import wait_until
from support import HANG_SECONDS, break_lock, ended_hold, output_of, wait_for_release, warnings_about

from palisade_locks import Held, LockLost, LockTimeout, PalisadeError, connect, connect_async
from palisade_locks.fence import PostgresFence, StaleToken


@pytest.fixture
def names(name):
    return [f"{name}-b", f"{name}-a"]


@pytest.mark.parametrize(
    ("names", "options", "error", "text"),
    [
        ([], {}, PalisadeError, "between 1 and 64 locks, but has 0"),
        (map(str, range(64)), {"shared": ["x"]}, PalisadeError, "but has 65"),
        (["a", "b", "a"], {}, PalisadeError, "the lock a twice"),
        (["a"], {"shared": ["a"]}, PalisadeError, "the lock a twice"),
        ("ab", {}, TypeError, "`names` must be a list"),
        ([1], {}, TypeError, "`names` must be a list"),
        (["a"], {"shared": "rates"}, TypeError, "`shared` must be a list"),
        (["a"], {"capacity": 2}, TypeError, "capacity"),
    ],
)
def test_invalid_request_fails_before_it_is_sent(client, names, options, error, text):
    pytest.raises(error, client.lock_all, names, **options).match(text)


@pytest.mark.parametrize("shares_all", [False, True])
def test_each_lock_is_an_ordinary_held(client, names, name, shares_all):
    request = client.lock_all([*names, name], shared=True) if shares_all else client.lock_all(names, shared=[name])
    with request as locks:
        assert list(locks) == [*names, name]
        assert [held.shared for held in locks.values()] == [shares_all, shares_all, True]
        for each, held in locks.items():
            assert type(held) is Held
            assert client.check(held.sequencer, each, token=held.token)
    for held in (locks, *locks.values()):
        pytest.raises(LockLost, held.check).match("RELEASED")


def test_timeout_names_the_locks(client, names):
    with connect(ttl=60).lock(names[1]), pytest.raises(LockTimeout, match=", ".join(names)):
        with client.lock_all(names, timeout=0.5):
            pass


def test_request_stays_while_any_of_its_locks_is_reachable(cluster, client, names):
    request = client.lock_all(names, lock_delay=0)
    assert request.acquire()
    kept = request.held[names[1]]
    del request
    gc.collect()
    # The engine handles all garbage before this later request.
    ended_hold(client, f"{names[0]}/later")
    kept.check()
    del kept
    for name in names:
        wait_for_release(cluster, name)


def test_overlapping_request_does_not_wait_for_itself(client, names, caplog):
    with client.lock_all(names):
        pytest.raises(RuntimeError, client.lock(names[1]).acquire).match(f"already holds {names[1]}")
    with client.lock(names[1]):
        pytest.raises(RuntimeError, client.lock_all(names).acquire).match(f"already holds {names[1]}")
        assert not client.lock_all(names, timeout=2.5).acquire()
    assert warnings_about(caplog, f"{names[1]}, which it already holds")


def test_forked_child_neither_holds_nor_releases_the_locks(program):
    with program("""
        with client.lock_all([name, name + "/other"]) as locks:
            if os.fork() == 0:
                print(*(held.remaining for held in locks.values()))
                sys.exit()
            os.wait()
            print(all(client.holder(each).token == held.token for each, held in locks.items()))
    """) as process:
        assert output_of(process) == "0.0 0.0\nTrue\n"


def test_broken_lock_cancels_the_block_and_frees_the_others(cluster, names):
    async def main():
        async with connect_async(ttl=6).lock_all(names) as locks:
            break_lock(cluster, locks[names[1]])
            await asyncio.sleep(HANG_SECONDS)

    pytest.raises(LockLost, asyncio.run, main()).match(f"LOCK_BROKEN: lost {', '.join(names)}")
    assert not cluster.lock(names[0])["held"]


@pytest.mark.parametrize("index", [0, 1])
def test_write_is_rejected_after_a_successor_has_claimed(cluster, client, names, database_url, index):
    fence = PostgresFence("tests/*")
    with psycopg.connect(database_url, autocommit=True) as db:
        db.execute("CREATE TABLE orders (id int)")
        fence.install(db)
        with pytest.raises(StaleToken), client.lock_all(names) as locks, fence.attach(db, locks[names[index]]):
            db.execute("INSERT INTO orders VALUES (1)")
            for held in locks.values():
                break_lock(cluster, held)
            with psycopg.connect(database_url) as successor:
                fence.claim(successor, ended_hold(connect(ttl=60), names[index]))
            db.execute("INSERT INTO orders VALUES (2)")
        assert db.execute("SELECT id FROM orders").fetchall() == [(1,)]
    pytest.raises(LockLost, locks[names[1 - index]].check).match("STALE")


def test_loss_reaches_the_listener_of_each_lock(client, names):
    lost = []
    with pytest.raises(LockLost, match=f"held {', '.join(names)} for longer"), client.lock_all(names, hold_max=1) as locks:
        for held in (locks, *locks.values()):
            held.on_lost(lambda: lost.append(True))
        wait_until(lambda: len(lost) == 3, "all listeners have run")


def test_lock_with_several_names_points_to_lock_all(client):
    with pytest.raises(TypeError, match="lock_all"):
        client.lock(["a", "b"])
