"""One pool is wrapped once. Its statements take the hold of their block, and what works on the plain pool works on it."""

import os
import random
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import freeze
from program import Program, insert, new_name

SERVERS = ("postgres", "pgbouncer", "mysql")
MAINTENANCE = {
    "postgres": ["VACUUM ANALYZE orders", "CREATE INDEX CONCURRENTLY by_id ON orders (id)", "DROP INDEX CONCURRENTLY by_id"],
    "mysql": ["ANALYZE TABLE orders", "CREATE INDEX by_id ON orders (id)", "DROP INDEX by_id ON orders"],
    "sqlite": ["VACUUM"],
}


@pytest.fixture
def scoped():
    return True


def test_pool_is_plain_outside_a_block(program, hold, store):
    hold.overtake()
    assert hold.attempt(insert(1)) == "stale"
    program.connect().execute(insert(2), "CREATE TABLE scratch (id int)", "DROP TABLE scratch")
    assert store.ids() == [2]


@pytest.mark.parametrize("begin", ["driver", "BEGIN"])
@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_block_joins_an_open_transaction(program, store, begin, end):
    db = program.connect()
    db.begin() if begin == "driver" else db.execute(begin)
    db.execute(insert(1))
    hold = program.lock()
    db.within(hold).execute(insert(2))
    hold.release()
    db.within(None).execute(insert(3))
    db.do(end) if begin == "driver" else db.execute(end)
    assert store.ids() == ([1, 2, 3] if end == "commit" else [])


def test_earlier_transaction_is_checked_in_a_block(program, hold, store):
    hold.overtake()
    db = program.connect()
    db.begin()
    db.execute("SELECT 1")
    assert db.within(hold).attempt(insert(1)) == "stale"
    db.within(None).fails("commit")
    assert store.ids() == []


def test_transaction_keeps_its_hold(program, hold, store):
    other = program.lock()
    other.execute("SELECT 1")
    db = hold.connect()
    db.begin()
    db.execute(insert(1))
    assert db.within(other).attempt(insert(2)) == "refused"
    db.within(hold).fails("commit")
    assert 2 not in store.ids()


def test_job_runs_twice_in_the_transaction_of_a_test(program, store):
    name = new_name()
    db = program.connect()
    db.begin()
    for number in range(2):
        hold = program.lock(name)
        db.within(hold).execute("SAVEPOINT a", insert(number), "RELEASE SAVEPOINT a")
        hold.release()
    assert db.within(None).execute("SELECT count(*) FROM orders") == ["2"]
    db.do("rollback")
    assert store.ids() == []


@pytest.mark.stores("postgres")
def test_claim_needs_no_free_connection(program, store):
    db, *_ = [program.connect() for _ in range(3)]
    db.begin()
    db.execute("SELECT 1")
    hold = program.lock()
    db.within(hold).execute(insert(1))
    db.do("rollback")
    db.execute(insert(2))
    assert store.ids() == [2]
    assert hold.token in store.marks()


@pytest.mark.stores("postgres")
def test_snapshot_from_before_the_claim_is_refused(program):
    db = program.connect()
    db.execute("BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT count(*) FROM orders")
    assert db.within(program.lock()).attempt(insert(1)) == "refused"
    db.execute("ROLLBACK")


@pytest.mark.stores(*SERVERS)
def test_pool_stays_whole_after_a_loss(program, store):
    hold = program.lock()
    hold.overtake()
    for _ in range(4):
        db = hold.connect()
        db.begin()
        assert db.attempt(insert(1)) in ("stale", "lost")
        db.do("rollback")
        db.close()
    for number in (2, 3, 4):
        program.connect().execute(insert(number))
    assert store.ids() == [2, 3, 4]


def test_maintenance_works_for_a_current_holder(hold, store):
    hold.connect().execute(*MAINTENANCE[store.kind])
    hold.overtake()
    assert hold.attempt(MAINTENANCE[store.kind][0]) == "stale"


@pytest.mark.stores("postgres")
def test_search_path_may_lack_our_functions(program, store):
    store.sql("CREATE SCHEMA IF NOT EXISTS tenant")
    hold = program.lock()
    db = program.connect()
    db.execute("SET search_path = tenant")
    try:
        db.within(hold).execute("INSERT INTO public.orders (id) VALUES (1)")
        hold.overtake()
        assert db.attempt("DELETE FROM public.orders") == "stale"
    finally:
        db.within(None).execute("RESET search_path")
    assert store.ids() == [1]


@pytest.mark.stores("postgres")
def test_lone_read_has_nothing_to_flush(hold):
    assert hold.execute("SELECT coalesce(pg_current_xact_id_if_assigned()::text, 'none')") == ["none"]


@pytest.mark.stores("postgres", "mysql")
def test_protected_table_refuses_a_write_outside_a_block(language, new_store, start):
    store = new_store()
    program = Program(start(language), store, scoped=True)
    hold = program.lock()
    for _ in range(2):
        program.actor.do("protect", patterns=[hold.name], tables=["orders"], roles=[])
    db = program.connect()
    assert db.attempt(insert(1))
    db.within(hold).execute(insert(2))
    # In MySQL, a connection may keep its token for as long as that is current.
    if store.kind == "mysql":
        hold.overtake()
    assert db.within(None).attempt(insert(3))
    assert store.ids() == [2]


def freeze_at_random(process, work):
    while not work.done():
        time.sleep(random.uniform(0, 0.2))
        freeze(process)
        time.sleep(random.uniform(0, 0.1))
        process.send_signal(signal.SIGCONT)


@pytest.mark.stores("postgres")
def test_no_statement_has_the_token_of_another_block(program, store):
    """Two holds and a web handler share three connections. Each row records the tokens that its transaction has checked."""
    store.sql("CREATE TABLE IF NOT EXISTS seen (block text, holds text)")
    record = "INSERT INTO seen VALUES ('{hold}', current_setting('palisade.shared', true))"
    tokens = """SELECT DISTINCT concat(block, '=', token) FROM seen LEFT JOIN palisade_holds(holds) ON true"""
    for number in range(int(os.environ.get("PALISADE_CHAOS_SECONDS", "20")) // 10):
        first, second = holds = [program.lock(), program.lock()]
        load = {"holds": [first.label, second.label, None], "plain": False, "sql": [record, record], "lone": number % 2 == 0}
        expected = {"none=", *(f"{hold.label}={hold.token}" for hold in holds)}
        store.sql("TRUNCATE seen")
        with ThreadPoolExecutor() as threads:
            work = threads.submit(program.actor.do, "bench", **load, connections=9, seconds=2)
            freezing = threads.submit(freeze_at_random, program.actor.process, work)
            while not (work.done() or expected <= set(store.sql(tokens))):
                time.sleep(random.uniform(0, 1))
            first.overtake()
            written = store.sql("SELECT count(*) FROM seen WHERE block = %s", first.label)
            work.result()
            freezing.result()
        assert set(store.sql(tokens)) == expected
        assert store.sql("SELECT count(*) FROM seen WHERE block = %s", first.label) == written
