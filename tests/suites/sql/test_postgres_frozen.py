"""A holder freezes inside a transaction of PostgreSQL. The next holder must get through, and nobody else may be disturbed."""

import threading
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from cluster import wait_until
from common import CLUSTER, LOCK, NEW, OLD, holder

from palisade_locks.fence import FenceError, PostgresFence

fence = PostgresFence(LOCK, "other", cluster=CLUSTER, capacity=5000)


def install(db):
    PostgresFence.create(db)
    db.execute("CREATE TABLE orders AS SELECT '' AS body; GRANT ALL ON orders, palisade_marks TO app, batch")
    return db


def begin(db, token, body=None, **where):
    db.execute("BEGIN")
    fence.admit(db, holder(token, **where))
    if body:
        db.execute("UPDATE orders SET body = %s", [body])
    return db


def is_waiting(admin, db):
    return admin.execute("SELECT cardinality(pg_blocking_pids(%s))", [db.info.backend_pid]).fetchone()[0]


def idle_limit(db):
    return db.execute("SHOW idle_in_transaction_session_timeout").fetchone()[0]


@pytest.mark.parametrize("has_claimed", [False, True])
@pytest.mark.parametrize("roles", [("postgres", "postgres", "postgres"), ("postgres", "app", "batch"), ("owner", "app", "app")])
def test_next_holder_ends_the_frozen_session(connect, roles, has_claimed):
    installer, frozen, successor = map(connect, roles)
    install(installer)
    if has_claimed:
        fence.claim(frozen, holder(OLD))
    begin(frozen, OLD, "old")
    begin(successor, NEW, "new").execute("COMMIT")
    with pytest.raises(psycopg.OperationalError, match="administrator command|closed the connection"):
        frozen.execute("COMMIT")
    assert successor.execute("SELECT body FROM orders").fetchall() == [("new",)]


def test_holder_that_freezes_in_copy_is_ended(connect):
    """The session is active then, so no idle timeout would end it."""
    successor, frozen = install(connect()), connect()
    with pytest.raises(psycopg.OperationalError), begin(frozen, OLD).cursor().copy("COPY orders FROM STDIN") as copy:
        copy.write("old\n")
        fence.claim(successor, holder(NEW))


def test_queued_transactions_of_the_frozen_holder_are_ended(connect):
    admin, pool = install(connect()), [connect("app") for _ in range(4)]
    begin(pool[0], OLD, "old")
    with ThreadPoolExecutor(3) as threads:
        for db in pool[1:]:
            threads.submit(begin, db, OLD)
            wait_until(lambda db=db: is_waiting(admin, db), "the transaction waits")
        begin(admin, NEW, "new").execute("COMMIT")


@pytest.mark.parametrize("setting", ["statement_timeout = '900ms'", "lock_timeout = '100ms'"])
def test_next_holder_with_a_short_timeout_gets_through(connect, setting):
    successor = install(connect())
    begin(connect(), OLD, "old")
    successor.execute(f"SET {setting}")

    def claims():
        try:
            fence.claim(successor, holder(NEW))
        except (FenceError, psycopg.errors.QueryCanceled):
            return False
        return True

    wait_until(claims, "a repeated claim succeeds", 20)


@pytest.mark.parametrize("token", [OLD + 1, NEW])
def test_token_that_is_not_higher_ends_no_session(connect, token):
    other = install(connect())
    fence.claim(other, holder(OLD))
    current = begin(connect(), NEW, "new")
    other.execute("SET lock_timeout = '1200ms'")
    with pytest.raises(FenceError, match="CONTENDED"):
        fence.claim(other, holder(token))
    current.execute("COMMIT")
    assert other.execute("SHOW lock_timeout").fetchone() == ("1200ms",)


def test_holders_of_other_locks_and_slots_are_left_alone(connect):
    successor = install(connect())
    others = [begin(connect(), OLD, lock="other"), begin(connect(), OLD, slot=1)]
    begin(connect(), OLD)
    fence.claim(successor, holder(NEW))
    for other in others:
        other.execute("COMMIT")


def test_idle_time_is_limited_only_if_the_session_may_be_out_of_reach(connect):
    install(connect("owner"))
    frozen = begin(connect("app"), OLD)
    assert idle_limit(frozen) == "30s"
    frozen.execute("COMMIT")
    assert idle_limit(frozen) == "0"
    connect().execute("REASSIGN OWNED BY owner TO postgres")
    assert idle_limit(begin(frozen, OLD)) == "0"


def test_timeout_of_the_holder_ends_it_for_another_role(connect):
    install(connect("owner"))
    frozen, successor, warnings = connect("app"), connect("batch"), []
    successor.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    frozen.execute("SET idle_in_transaction_session_timeout = '5s'")
    assert idle_limit(begin(frozen, OLD, "old")) == "5s"
    begin(successor, NEW, "new").execute("COMMIT")
    assert all("may not end it" in warning for warning in warnings)
    with pytest.raises(psycopg.Error):
        frozen.execute("COMMIT")


def test_role_without_rights_on_the_marks_ends_no_session(connect):
    admin = install(connect())
    current = begin(connect("app"), OLD, "kept")
    high, low = admin.execute(
        "SELECT (hash >> 32) & 2147483647, hash & 2147483647 FROM hashtextextended(%s, 0) AS hash", [f"{CLUSTER}/0/{LOCK}"]
    ).fetchone()
    admin.execute("GRANT ALL ON orders TO owner")
    for table in ("palisade_marks", "orders"):
        connect("owner").execute(f"SELECT palisade_end_stale('{table}', {high}, {low}, {NEW})")
    current.execute("SELECT 1")
    connect("batch").execute(f"SELECT palisade_end_stale('palisade_marks', {high}, {low}, {NEW})")
    wait_until(lambda: not admin.execute("SELECT FROM pg_locks WHERE pid = %s", [current.info.backend_pid]).rowcount, "it ends")


def test_transaction_with_many_marks_uses_few_advisory_locks(connect):
    db = install(connect())
    db.execute(f"BEGIN; SELECT palisade_claim('{CLUSTER}', '{LOCK}', slot, {NEW}) FROM generate_series(0, 199) AS slot")
    assert db.execute("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()").fetchone() == (32,)
    assert idle_limit(db) == "30s"


def test_two_new_holders_in_a_deadlock_get_an_error(connect):
    install(connect())
    both = threading.Barrier(2)

    def work(first, second):
        db = begin(connect(), NEW, slot=first)
        both.wait()
        try:
            fence.admit(db, holder(NEW, slot=second))
        except FenceError as error:
            return error.name

    with ThreadPoolExecutor(2) as threads:
        assert set(threads.map(work, [0, 1], [1, 0])) == {"CONTENDED", None}
