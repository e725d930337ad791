"""Ordinary server setups: a standby for reads, and MariaDB connections that go back to code without a lock."""

import os

import databases
import pytest
from cluster import free_port, wait_until
from program import Program, insert
from stores import needs_current_sql

TIMEOUT = "SELECT @@idle_write_transaction_timeout"
only_mariadb = pytest.mark.skipif("PALISADE_MYSQLD" in os.environ, reason="only MariaDB has this timeout")


@pytest.fixture(scope="module")
def standby(server):
    """Yields the port of a streaming standby."""
    port = free_port()
    with databases.postgres_standby(*server, port):
        yield port


@pytest.mark.stores("postgres")
@pytest.mark.parametrize("begin", [None, "read-only", "ordinary"])
def test_first_read_of_a_hold_works_on_a_standby(language, store, standby, start, begin):
    store.sql(insert(1))
    position = store.sql("SELECT pg_current_wal_lsn()")[0]
    wait_until(lambda: store.sql("SELECT replay_lsn >= %s FROM pg_stat_replication", position) == [True], "the standby catches up")
    program = Program(start(language), store, scoped=True, port=standby)
    db = program.lock().connect()
    for _ in range(2):
        if begin:
            db.begin(read_only=begin == "read-only")
        assert db.execute("SELECT id FROM orders") == ["1"]
        if begin:
            db.do("commit")
    assert db.attempt(insert(2))


@only_mariadb
@needs_current_sql
@pytest.mark.stores("mysql")
@pytest.mark.parametrize("end", ["commit", "rollback", "lone", "stale"])
@pytest.mark.parametrize("scoped", [True, False])
def test_connection_returns_to_the_pool_with_its_old_timeout(language, store, start, scoped, end):
    program = Program(start(language), store, size=1, scoped=scoped)
    hold = program.lock()
    for _ in range(2):
        db = hold.connect()
        if end in ("commit", "rollback"):
            db.begin()
        if end == "stale":
            hold.overtake()
            assert db.attempt(insert(1)) in ("stale", "lost")
        else:
            db.execute(insert(1))
        if end in ("commit", "rollback"):
            assert db.execute(TIMEOUT) == ["30"]
            db.do(end)
        db.close()
        plain = program.connect()
        assert plain.execute(TIMEOUT) == ["0"]
        plain.close()


@only_mariadb
@needs_current_sql
@pytest.mark.stores("mysql")
@pytest.mark.parametrize("own", ["0", "30", "100"])
def test_timeout_lasts_until_the_fenced_transaction_ends(language, store, start, own):
    program = Program(start(language), store, scoped=True)
    db = program.connect()
    db.execute(f"SET SESSION idle_write_transaction_timeout = {own}")
    db.within(program.lock()).begin()
    db.execute(insert(1))
    assert db.within(None).execute(TIMEOUT) == ["30" if own == "0" else own]
    db.do("commit")
    assert db.execute(TIMEOUT) == [own]


@pytest.mark.stores("mysql")
@pytest.mark.parametrize("scoped", [True, False])
def test_connection_returns_to_the_pool_without_its_token(language, new_store, start, scoped):
    """Otherwise, a stale holder's write that escaped its scope would pass with the token of the pool's current holder."""
    store = new_store()
    program = Program(start(language), store, size=1, scoped=scoped)
    hold = program.lock()
    program.actor.do("protect", patterns=[hold.name], tables=["orders"], roles=[])
    for number in range(3):
        hold.execute(insert(number))
        plain = program.connect()
        assert plain.attempt(insert(9))
        plain.close()
    assert store.ids() == [0, 1, 2]


@pytest.mark.stores("mysql")
def test_statement_after_a_scope_has_no_token(language, new_store, start):
    store = new_store()
    program = Program(start(language), store, scoped=True)
    hold = program.lock()
    program.actor.do("protect", patterns=[hold.name], tables=["orders"], roles=[])
    db = program.connect()
    db.within(hold).begin()
    db.execute(insert(1))
    db.within(None).execute(insert(2))
    db.do("commit")
    assert db.attempt(insert(3))
    assert store.ids() == [1, 2]
