"""Holds that share a pool, connections that end early, and what a rejection leaves behind."""

import json

import pytest
from actors import LANGUAGES
from cluster import FEW_NODES, PROGRAM, wait_until
from program import Program, insert, new_name

SERVERS = ("postgres", "pgbouncer", "mysql")
# A holder then writes although it knows that its lock has ended, as if it had been frozen after its last look.
UNAWARE = {"PALISADE_DRILL": "first"}


@pytest.mark.stores(*SERVERS)
def test_nested_transaction_does_not_wait_for_the_outer(hold, store):
    outer = hold.connect()
    inner = hold.connect()
    outer.begin()
    outer.execute(insert(1))
    inner.begin()
    inner.execute(insert(2))
    inner.do("commit")
    assert store.ids() == [2]
    outer.do("commit")
    assert store.ids() == [1, 2]


@pytest.mark.stores(*SERVERS)
@pytest.mark.logs("mysql: (unexpected EOF|invalid connection)")
def test_next_holder_ends_a_long_transaction(hold, program, store):
    db = hold.connect()
    db.begin()
    db.execute(insert(1))
    hold.overtake()
    assert db.attempt(insert(2))
    db.fails("commit")
    db.close()
    assert hold.attempt(insert(3)) in ("stale", "lost")
    program.lock().execute(insert(4))
    assert store.ids() == [4]


def test_next_hold_reuses_the_connection(language, store, start):
    program = Program(start(language, **UNAWARE), store, size=1)
    old = program.lock()
    db = old.connect()
    db.execute(insert(1), "BEGIN", insert(2))
    db.close()
    old.release()
    new = program.lock(old.name)
    new.execute(insert(3))
    assert old.attempt(insert(4)) == "stale"
    new.execute(insert(5))
    assert store.ids() == [1, 3, 5]
    assert not new.is_lost()


def test_released_hold_cannot_write(hold, store):
    hold.release()
    assert hold.attempt(insert(1)) == "lost"
    assert store.ids() == []


def test_one_pattern_serves_many_locks_on_one_pool(program, store):
    prefix = new_name()
    first = program.lock(f"{prefix}/it's", [f"{prefix}/*"])
    second = program.lock(f"{prefix}/caf\u00e9", [f"{prefix}/*"])
    first.execute(insert(1))
    second.execute(insert(2))
    first.overtake()
    assert first.attempt(insert(3)) == "stale"
    second.execute(insert(4))
    assert store.ids() == [1, 2, 4]
    assert not second.is_lost()
    assert program.lock(f"{prefix}x", [f"{prefix}/*"]).attempt(insert(5)) == "fence"


@pytest.mark.stores(*SERVERS)
@pytest.mark.parametrize("check", ["share", "admit"])
def test_plain_calls_check_a_transaction(program, store, check):
    hold = program.lock()
    fields = {"hold": hold.label, "patterns": hold.patterns}
    db = program.connect()
    db.begin()
    db.do("claim", **fields)
    db.do("commit")
    assert db.fails(check, **fields) == "fence"
    db.begin()
    db.do(check, **fields)
    db.execute(insert(1))
    db.do("commit")
    hold.overtake()
    db.begin()
    assert db.fails(check, **fields) == "stale"
    db.do("rollback")
    assert hold.is_lost()
    assert store.ids() == [1]


BREAK_IN_COMMIT = """CREATE SEQUENCE commits;
    CREATE FUNCTION break() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF nextval('commits') < 3 THEN PERFORM pg_terminate_backend(pg_backend_pid()), pg_sleep(5); END IF;
        RETURN NULL;
    END $$;
    CREATE CONSTRAINT TRIGGER break AFTER INSERT ON orders INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION break()"""


@pytest.mark.stores("postgres")
def test_broken_commit_is_no_rejection_and_no_repeat(hold, store):
    store.sql(BREAK_IN_COMMIT)
    try:
        assert hold.attempt(insert(1)) == "database"
        db = hold.connect()
        db.begin()
        db.execute(insert(2))
        assert db.fails("commit") == "database"
        db.close()
        assert store.sql("SELECT last_value FROM commits") == [2]
        hold.execute(insert(3))
        assert store.ids() == [3]
    finally:
        store.sql("DROP FUNCTION break CASCADE")


@pytest.mark.stores("postgres")
def test_rejection_is_an_incident_although_the_program_exits(language, store, start, cluster):
    program = Program(start(language, **UNAWARE), store)
    hold = program.lock()
    hold.execute(insert(1))
    cluster.run("admin", "break", hold.name, "--yes")
    hold.overtake()
    assert hold.attempt(insert(2)) == "stale"
    program.actor.exit()
    wait_until(lambda: "REJECTED BY" in cluster.run("incidents", hold.name), "the incident has the rejection", 20)


@pytest.mark.stores("postgres")
@pytest.mark.parametrize("wrapper", [["lock"], ["lock", "--once", "today"], ["shards", "--count", "1"]], ids=" ".join)
def test_hold_comes_from_the_environment(language, store, start, cluster, wrapper):
    name = new_name()
    lock = f"{name}/shards" if wrapper[0] == "shards" else name
    # The workers of `shards` get no input, so the actor reads another file descriptor.
    launcher = ["sh", "-c", 'exec "$@" 3<&0', "sh", PROGRAM, "--quiet", *wrapper, name, "--", "sh", "-c", 'exec "$0" <&3']
    program = Program(start(language, *launcher), store)
    hold = program.from_environment(lock, [name])
    hold.execute(insert(1))
    assert hold.cluster == json.loads(cluster.run("status", "-o", "json"))["cluster_id"]
    hold.overtake()
    assert hold.attempt(insert(2)) == "stale"
    assert store.ids() == [1]
    wait_until(lambda: cluster.call("list_rejections", prefix=lock).get("rejections"), "the rejection is reported", 20)


@pytest.mark.stores("postgres")
def test_report_outlasts_the_wait_of_the_rejected_call(language, store, start, cluster):
    name = new_name()
    program = Program(start(language, PROGRAM, "--quiet", "lock", name, "--ttl", "30s", "--"), store)
    hold = program.from_environment(name, [name])
    hold.execute(insert(1))
    hold.overtake()
    with cluster.frozen(*range(FEW_NODES)):
        assert hold.attempt(insert(2)) == "stale"
    wait_until(lambda: cluster.call("list_rejections", prefix=name).get("rejections"), "the rejection is reported", 20)


@pytest.mark.stores("postgres", "mysql")
def test_new_holder_stops_stale_ones_of_all_languages(language, program, store, start):
    for other in LANGUAGES:
        old = Program(start(other, **UNAWARE), store).lock()
        old.execute(insert(1))
        old.release()
        program.lock(old.name).execute("DELETE FROM orders")
        assert old.attempt(insert(2)) == "stale", other
        assert store.ids() == []
