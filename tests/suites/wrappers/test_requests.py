"""A request takes the lock inside its transaction, and commits after the release. Nobody freezes."""

import contextlib
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from program import Program, insert, new_name
from stores import Postgres

# A claim ends the sessions of a lost holder after 1 s.
WORK_SECONDS = 1.6
# The limit for a claim after a release.
GRACE_SECONDS = 30
CLAIMING = {
    "postgres": "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()",
    "mysql": "SELECT 1 FROM information_schema.processlist WHERE db = database() AND state = 'User sleep'",
}


@pytest.fixture
def scoped():
    return True


@pytest.fixture
def second(language, store, start):
    return Program(start(language), store, scoped=True)


def open_request(program):
    """Returns a hold and its transaction, which has written."""
    db = program.connect()
    db.begin()
    db.execute("SELECT 1")
    hold = program.lock()
    db.within(hold).execute(insert(1))
    return hold, db.within(None)


@pytest.mark.stores("postgres", "pgbouncer", "mysql")
@pytest.mark.logs("mysql: (unexpected EOF|invalid connection)")
def test_only_a_released_holder_gets_time_to_commit(program, second, kind, store, cluster):
    first, db = open_request(program)
    with ThreadPoolExecutor() as threads:
        # A waiter learns of its grant in another way than a caller that finds the lock free.
        if kind != "postgres":
            first.release()
        later = threads.submit(lambda: second.lock(first.name).execute(insert(2)))
        if kind == "postgres":
            wait_until(lambda: cluster.lock(first.name)["queue"], "the next holder waits")
            first.release()
        wait_until(lambda: store.sql(CLAIMING[store.kind]), "the next holder claims")
        time.sleep(WORK_SECONDS)
        db.do("commit")
        later.result()
    assert store.ids() == [1, 2]

    lost, db = open_request(program)
    cluster.run("admin", "break", lost.name, "--yes", "--lock-delay", "0s")
    began = time.monotonic()
    second.lock(lost.name).execute(insert(3))
    assert time.monotonic() - began < GRACE_SECONDS - 5
    assert db.fails("commit")
    assert store.ids() == [1, 2, 3]


@pytest.mark.stores("postgres", "pgbouncer", "mysql")
@pytest.mark.logs("mysql: (unexpected EOF|invalid connection)")
def test_pool_replaces_an_ended_session_after_a_known_loss(program, second, store, cluster):
    """The fence refuses the commit by itself, so its own rollback is the first to find that the claim has ended the session."""
    lost, db = open_request(program)
    cluster.run("admin", "break", lost.name, "--yes", "--lock-delay", "0s")
    wait_until(lost.is_lost, "the holder learns of its loss")
    second.lock(lost.name).execute(insert(2))
    assert db.fails("commit")
    db.close()
    program.lock().execute(insert(3))
    assert store.ids() == [2, 3]


@pytest.mark.stores("postgres")
@pytest.mark.parametrize("full", ["pool", "pooler"])
def test_holders_do_not_wait_for_a_spare_connection(language, kind, full, postgres, small_pooler, start):
    """The waiters have all connections. If each holder waited 1 s for another one, they would pass the limit."""
    count = 40
    with contextlib.closing(Postgres(postgres[0], small_pooler if full == "pooler" else None)) as store:
        program = Program(start(language), store, size=2 if full == "pool" else count + 5, scoped=True)
        began = time.monotonic()
        program.actor.do("requests", name=new_name(), count=count)
        assert time.monotonic() - began < count * 0.75
        assert store.ids() == [0] * count
