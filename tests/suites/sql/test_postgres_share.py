"""Tests palisade_share, the check that the transactions of one holder share."""

import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from cluster import wait_until
from common import CLUSTER, LOCK, NEW, OLD, hold, holder, released, releases_with

from palisade_locks.fence import FenceError, PostgresFence, StaleToken

fence = PostgresFence(LOCK, cluster=CLUSTER, capacity=40)
PROTECTIONS = [
    f"SELECT palisade_fence('orders', '{CLUSTER}', ARRAY['{LOCK}'])",
    f"SELECT palisade_protect('orders', '{CLUSTER}', '{LOCK}')",
    f"CREATE TRIGGER stamped BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION palisade_stamp('{CLUSTER}', '{LOCK}')",
]
INSERT = "INSERT INTO orders VALUES ('x')"


def install(db, protection=PROTECTIONS[0]):
    fence.create(db)
    db.execute(f"CREATE TABLE orders (body text, fencing_token bigint); {protection}")
    fence.claim(db, holder(OLD))
    return db


def begin(db, token=OLD, slot=0, level="READ COMMITTED"):
    db.execute(f"BEGIN ISOLATION LEVEL {level}")
    fence.share(db, holder(token, slot=slot))
    db.execute(INSERT)
    return db


def count(db):
    return db.execute("SELECT count(*) FROM orders").fetchone()[0]


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_transactions_of_one_holder_are_open_together(connect, level):
    admin = install(connect())
    pool = [begin(connect(), level=level) for _ in range(4)]
    fence.claim(admin, holder(OLD))
    for db in pool:
        db.execute("COMMIT")
    assert count(admin) == 4


@pytest.mark.parametrize("protection", PROTECTIONS)
def test_each_protection_accepts_all_three_checks(connect, protection):
    db = install(connect(), protection)
    begin(db).execute("COMMIT")
    with db.transaction():
        fence.admit(db, holder(OLD))
        db.execute(INSERT)
    connect(hold=hold(OLD)).execute(INSERT)
    with pytest.raises(psycopg.Error, match="has no token"):
        db.execute(INSERT)
    assert count(db) == 3


def test_share_needs_the_latest_claim(connect):
    db = install(connect())
    with pytest.raises(FenceError, match="claim"):
        begin(connect(), NEW)
    fence.claim(db, holder(NEW))
    with pytest.raises(StaleToken):
        begin(connect(), OLD)
    with pytest.raises(psycopg.Error, match="lowest accepted is"):
        db.execute("SELECT palisade_share(%s, %s, 0, %s, %s)", [CLUSTER, LOCK, NEW, NEW + 1])


def test_check_ends_with_its_savepoint(connect):
    db = install(connect())
    db.execute("BEGIN; SAVEPOINT before")
    fence.share(db, holder(OLD))
    db.execute(f"{INSERT}; ROLLBACK TO before")
    with pytest.raises(psycopg.Error, match="has no token"):
        db.execute(INSERT)


def test_claim_ends_all_frozen_transactions(connect):
    admin = install(connect())
    fence.claim(admin, holder(OLD, slot=1))
    frozen = [begin(connect()) for _ in range(5)]
    other_slot = begin(connect(), slot=1)
    fence.claim(admin, holder(NEW))
    for db in frozen:
        with pytest.raises(psycopg.OperationalError):
            db.execute("COMMIT")
    other_slot.execute("COMMIT")
    assert count(admin) == 1


def test_new_stale_transaction_waits_behind_the_claim(connect):
    admin, running, claimer, late = install(connect()), connect("app"), connect("batch"), connect()
    # The claim may not end the running transaction, so it waits for as long as the test needs.
    admin.execute("GRANT ALL ON orders, palisade_marks TO app, batch; ALTER FUNCTION palisade.palisade_end_stale OWNER TO owner")
    begin(running)

    def waits(db):
        return admin.execute("SELECT pg_blocking_pids(%s)", [db.info.backend_pid]).fetchone()[0]

    def is_queued():
        late.execute("BEGIN; SET LOCAL lock_timeout = '50ms'")
        try:
            fence.share(late, holder(OLD))
        except FenceError as error:
            return error.name == "CONTENDED"
        finally:
            late.execute("ROLLBACK")

    with ThreadPoolExecutor() as threads:
        claim = threads.submit(fence.claim, claimer, holder(NEW))
        try:
            wait_until(lambda: waits(claimer), "the claim waits")
            wait_until(is_queued, "a new transaction waits behind the claim", 10)
        finally:
            running.execute("COMMIT")
        claim.result()


def test_no_busy_stale_writer_commits_after_the_claim(connect):
    admin, has_claimed = install(connect()), threading.Event()

    def keep_writing(db):
        with contextlib.suppress(psycopg.Error):
            while True:
                db.execute(f"BEGIN; {INSERT}; SELECT pg_sleep(0.01); COMMIT")
        return has_claimed.wait(60)

    with ThreadPoolExecutor(6) as threads:
        writers = threads.map(keep_writing, [connect(hold=hold(OLD)) for _ in range(6)])
        wait_until(lambda: count(admin) > 30, "the writers are busy")
        fence.claim(admin, holder(NEW))
        seen = count(admin)
        has_claimed.set()
        assert all(writers)
    assert count(admin) == seen


def test_claim_and_admit_in_one_transaction_do_not_deadlock(connect):
    install(connect())
    pool = [connect(), connect()]
    for db in pool:
        db.execute("BEGIN; SET LOCAL lock_timeout = '5s'")
        fence.claim(db, holder(OLD))
    for db in pool:
        fence.admit(db, holder(OLD))
        db.execute(f"{INSERT}; COMMIT")
    assert count(pool[0]) == 2


@pytest.mark.parametrize("function", ["palisade_claim", "palisade_admit"])
@pytest.mark.parametrize("token", [OLD, NEW])
def test_commit_of_a_mark_waits_for_the_standbys(connect, function, token):
    db = install(connect())
    db.execute("BEGIN; SET LOCAL synchronous_commit = local")
    db.execute(f"SELECT {function}(%s, %s, 0, %s)", [CLUSTER, LOCK, token])
    if (function, token) != ("palisade_claim", OLD):
        db.execute("SET LOCAL synchronous_commit = off")
    # This runs the triggers of the commit.
    db.execute("SET CONSTRAINTS ALL IMMEDIATE")
    assert db.execute("SHOW synchronous_commit").fetchone() == ("on",)


# The file of 54ec172 fails in a database that has marks, so it can't replace the functions.
@pytest.mark.parametrize("release", [release for release in releases_with("postgres.sql") if release != "54ec172"])
def test_protection_survives_the_file_of_a_release(connect, release):
    admin = install(connect())
    admin.execute(released("postgres.sql", release))
    stale = connect(hold=hold(OLD))
    stale.execute(INSERT)
    with admin.transaction():
        fence.admit(admin, holder(NEW))
        admin.execute(INSERT)
    with pytest.raises(psycopg.Error, match="stale token"):
        stale.execute(INSERT)


def test_file_leaves_newer_functions_alone(connect):
    db = install(connect())
    db.execute("CREATE OR REPLACE FUNCTION palisade_version() RETURNS int LANGUAGE sql AS 'SELECT 99'")
    db.execute(PostgresFence.SCHEMA)
    assert db.execute("SELECT palisade_version()").fetchone() == (99,)
