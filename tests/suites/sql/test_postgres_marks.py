"""In READ COMMITTED, a check writes nothing. So each change of a mark must wait for the checked transactions in another way."""

import pytest
from common import CLUSTER, LOCK, NEW, OLD, hold, released
from postgres_common import INSERT, call, claim, outcome, set_up, value

MANY = f"INSERT INTO palisade_marks SELECT '{CLUSTER}', 'many', generate_series(1, 20000), 1"


def frozen_holders(connect):
    """Returns open transactions: the first of a connection, a later one, which takes the shortcut, and one of a wrapper."""
    first, later, wrapped = connect("app", hold=hold(OLD)), connect("app", hold=hold(OLD)), connect("app")
    later.execute(INSERT)
    for db, check in [(first, ""), (later, ""), (wrapped, call("palisade_share", OLD))]:
        db.execute(f"BEGIN; {check}; {INSERT}")
    return first, later, wrapped


def test_check_writes_nothing_and_reads_the_mark_once(connect):
    admin, job = set_up(connect), connect("app", hold=hold(OLD))
    scans = "SELECT seq_scan + idx_scan FROM pg_stat_xact_user_tables WHERE relname = 'palisade_marks'"
    for db, check in [(job, ""), (job, ""), (admin, call("palisade_share", OLD))]:
        with db.transaction():
            before = value(db, scans)
            db.execute(f"{check}; " + "DELETE FROM orders WHERE false;" * 3)
            assert (value(db, "SELECT pg_current_xact_id_if_assigned()"), value(db, scans) - before) == (None, 1)


@pytest.mark.parametrize(
    "change",
    [
        f"UPDATE palisade_marks SET mark = {NEW}",
        "SELECT palisade_admit(cluster, lock, slot, mark + 1) FROM palisade_marks",
        f"SELECT palisade_claim('{CLUSTER}', '{LOCK}', slot, {NEW}) FROM generate_series(20, 0, -1) AS slot",
        released("postgres.sql", "b73de67") + call("palisade_claim", NEW),
    ],
    ids=["by hand", "emergency", "many marks", "version 2"],
)
def test_each_raise_of_a_mark_ends_the_frozen_transactions(connect, change):
    admin, frozen = set_up(connect), frozen_holders(connect)
    admin.execute(change)
    assert all(outcome(db, "COMMIT") for db in frozen)
    assert value(admin, "SELECT count(*) FROM orders") == 2


def test_other_changes_of_marks_wait_for_the_holder(connect):
    admin = set_up(connect)
    admin.execute(f"{MANY}; SET lock_timeout = '300ms'")
    frozen = frozen_holders(connect)
    after_many = "DELETE FROM palisade_marks WHERE lock = 'many'; UPDATE palisade_marks SET mark = mark + 1"
    for change in (f"DELETE FROM palisade_marks WHERE lock = '{LOCK}'", "TRUNCATE palisade.palisade_marks", after_many):
        assert outcome(admin, change) == "55P03"
    for db in frozen:
        db.execute("COMMIT")
    admin.execute(f"RESET lock_timeout; {after_many}")


def test_shortcut_rejects_at_each_level(connect):
    admin = set_up(connect)
    jobs = {level: connect("app", hold=hold(OLD)) for level in ("READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE")}
    for level, db in jobs.items():
        db.execute(INSERT)
        db.execute(f"BEGIN ISOLATION LEVEL {level}; TABLE orders")
    claim(admin, NEW)
    assert [outcome(db, INSERT) for db in jobs.values()] == ["PF412", "40001", "40001"]


def test_claim_fails_without_the_triggers_of_the_marks(connect):
    admin = set_up(connect)
    admin.execute("ALTER TABLE palisade.palisade_marks DISABLE TRIGGER ALL")
    assert outcome(admin, call("palisade_claim", NEW)) == "PF500"


@pytest.mark.parametrize(("roles", "limit"), [(["app"], "0"), (["app", "batch"], "30s")])
def test_idle_time_is_limited_only_for_a_job_with_two_logins(connect, roles, limit):
    set_up(connect, "owner", roles)
    assert {value(db, "SHOW idle_in_transaction_session_timeout") for db in frozen_holders(connect)} == {limit}


def test_late_writes_of_the_newest_holders_are_counted_once(connect):
    admin = set_up(connect)
    claim(admin, OLD + 10)
    for age in range(10):
        db = connect("app", hold=hold(OLD + age))
        assert {outcome(db, INSERT), outcome(db, "CREATE TABLE more ()"), outcome(db, call("palisade_share", OLD))} == {"PF412"}
    take = "SELECT * FROM palisade.palisade_take_rejections(%s, %s) ORDER BY token"
    assert admin.execute(take, [CLUSTER, ["other"]]).fetchall() == []
    assert admin.execute(take, [CLUSTER, [LOCK]]).fetchall() == [(LOCK, 0, OLD + age, OLD + 10, 2) for age in range(2, 10)]
    assert admin.execute(take, [CLUSTER, [LOCK]]).fetchall() == []
