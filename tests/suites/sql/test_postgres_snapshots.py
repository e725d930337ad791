"""Checks that a new holder sees the last write of the earlier one above READ COMMITTED, or fails."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from common import CLUSTER, NEW, OLD, hold, released
from postgres_common import INSERT, call, claim, outcome, set_up, value

from palisade_locks.fence import PostgresFence

BEGIN = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"
SHARED_WRITE = f"{call('palisade_share', OLD)}; {INSERT}"
ADMIT = call("palisade_admit", NEW)


def attempt(db, statement, meanwhile=lambda: None):
    """Runs a statement with a snapshot that is older than what `meanwhile` does, and commits. Returns the first SQLSTATE."""
    db.execute(BEGIN)
    meanwhile()
    failure = outcome(db, statement) or outcome(db, "COMMIT")
    db.rollback()
    return failure


@pytest.mark.parametrize("level", ["REPEATABLE READ", "SERIALIZABLE"])
def test_admit_that_waits_for_a_sharer_fails_and_then_sees_its_write(connect, level):
    admin, earlier, later = set_up(connect), connect("app"), connect("owner")
    earlier.execute(f"BEGIN; {SHARED_WRITE}")
    begin = f"BEGIN ISOLATION LEVEL {level}; {ADMIT}"
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(outcome, later, begin)
        wait_until(lambda: value(admin, "SELECT count(*) FROM pg_locks WHERE NOT granted"), "the admit waits")
        earlier.execute("COMMIT")
        assert waiting.result() == "40001"
    later.execute(f"ROLLBACK; {begin}")
    assert value(later, "SELECT count(*) FROM orders") == 2


def test_sharer_that_gets_its_id_after_the_snapshot_is_noticed(connect):
    admin, earlier = set_up(connect), connect("app")
    admin.execute("CREATE TABLE unprotected (id int); GRANT ALL ON unprotected TO app")
    earlier.execute(f"BEGIN; {call('palisade_share', OLD)}")

    def write_late():
        for _ in range(300):
            admin.execute("BEGIN; SELECT pg_current_xact_id(); ROLLBACK")
        earlier.execute("INSERT INTO unprotected VALUES (1); COMMIT")

    assert attempt(connect("owner"), ADMIT, write_late) == "40001"


def test_reader_does_not_look_like_a_writer_to_released_libraries(connect):
    admin, neighbor = set_up(connect), "l/acct-6"
    locks = """SELECT bool_or(relation::regclass::text !~ 'palisade_marks') FROM pg_locks
        WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock'"""
    # A closed token with the same bounds gives the check the most to do.
    for lock in ("l/acct-0", neighbor):
        claim(admin, OLD, lock)
    share = call("palisade_share", OLD, "l/acct-0")
    assert (
        attempt(connect("owner"), call("palisade_admit", NEW, "l/acct-0"), lambda: admin.execute(f"{share}, txid_current()"))
        == "40001"
    )
    for level, has_id in [("READ COMMITTED", False), ("REPEATABLE READ", True)]:
        admin.execute(f"BEGIN ISOLATION LEVEL {level}; {call('palisade_share', OLD, neighbor)}")
        assert value(admin, "SELECT pg_current_xact_id_if_assigned() IS NOT NULL") == has_id
        assert value(admin, locks) is False
        admin.execute("COMMIT")


@pytest.mark.parametrize("level", ["READ COMMITTED", "REPEATABLE READ"])
@pytest.mark.parametrize("way", ["share", "connection"])
def test_repetition_gets_through_although_everybody_keeps_writing(connect, way, level):
    admin, later = set_up(connect), connect("owner")
    earlier = connect("app", hold=hold(OLD) if way == "connection" else None)
    earlier.execute(f"SET default_transaction_isolation = '{level}'")
    # These locks move all bounds.
    neighbors = [f"other/{number}" for number in range(100)]
    for lock in neighbors:
        claim(admin, OLD, lock)
    outcomes = []

    def everybody_writes():
        outcomes.append(outcome(earlier, INSERT if way == "connection" else SHARED_WRITE))
        for lock in neighbors:
            admin.execute(call("palisade_share", OLD, lock))

    everybody_writes()
    assert [attempt(later, ADMIT, everybody_writes) for _ in range(2)] == ["40001", None]
    assert outcomes == [None, None, "PF412"]


def test_transaction_with_two_locks_fails_once_for_each(connect):
    # These locks have the same bound.
    admin, later, locks = set_up(connect), connect("owner"), ["l/acct-0", "l/acct-6"]
    for lock in locks:
        claim(admin, OLD, lock)
    admits = "; ".join(call("palisade_admit", NEW, lock) for lock in locks)

    def earlier_holder_shares():
        for lock in locks:
            outcome(admin, f"{call('palisade_share', OLD, lock)}, txid_current()")

    assert [attempt(later, admits, earlier_holder_shares) for _ in range(3)] == ["40001", "40001", None]


def test_other_writers_cause_no_failure(connect):
    admin, later = set_up(connect), connect("owner")

    def write_elsewhere():
        admin.execute("SELECT pg_current_xact_id()")

    admin.execute(f"{call('palisade_admit', OLD)}; {INSERT}")
    assert attempt(later, ADMIT, write_elsewhere) is None
    admin.execute(f"{BEGIN}; {call('palisade_share', NEW)}; COMMIT")
    assert attempt(later, call("palisade_admit", NEW + 1), write_elsewhere) is None


@pytest.mark.parametrize(
    ("statements", "failure"),
    [
        ("CLAIM", None),
        ("TABLE orders; CLAIM", None),
        ("CLAIM; TABLE orders", "40001"),
        ("CLAIM; SAVEPOINT s; TABLE orders; ROLLBACK TO s", "40001"),
        ("CLAIM; SET CONSTRAINTS ALL IMMEDIATE; TABLE orders", "40001"),
        ("SET CONSTRAINTS ALL IMMEDIATE; CLAIM; TABLE orders", "40001"),
        (f"CLAIM; {call('palisade_share', NEW)}", "40001"),
        (f"CLAIM; {ADMIT}", "40001"),
    ],
)
def test_claim_with_an_old_snapshot_fails_only_if_its_transaction_goes_on(connect, statements, failure):
    admin, later = set_up(connect), connect("owner")
    later.execute(BEGIN)
    admin.execute(SHARED_WRITE)
    steps = [*statements.replace("CLAIM", call("palisade_claim", NEW)).split("; "), "COMMIT"]
    assert next(filter(None, (outcome(later, step) for step in steps)), None) == failure


def test_failure_stops_each_check_of_the_earlier_token(connect):
    admin = set_up(connect)
    assert attempt(connect("owner"), ADMIT, lambda: admin.execute(SHARED_WRITE)) == "40001"
    assert {outcome(admin, call(f"palisade_{check}", OLD)) for check in ("share", "claim", "admit")} == {"PF412"}


def test_repair_of_the_mark_lets_the_earlier_token_write_again(connect):
    admin, later = set_up(connect), connect("owner")
    assert attempt(later, ADMIT, lambda: admin.execute(SHARED_WRITE)) == "40001"
    assert attempt(later, ADMIT) is None
    admin.execute(f"UPDATE palisade_marks SET mark = {OLD}")
    assert outcome(admin, SHARED_WRITE) is None


def test_role_that_may_not_claim_cannot_close_a_token(connect):
    admin = set_up(connect)
    key = f"palisade.palisade_key('{CLUSTER}', 'orders/shard-7', 0)"
    connect("batch").execute(f"SELECT palisade.palisade_close({key}, {OLD})")
    assert outcome(admin, SHARED_WRITE) is None
    admin.execute(f"SELECT palisade.palisade_close({key}, {OLD})")
    assert outcome(admin, SHARED_WRITE) == "PF412"


def test_read_only_transaction_can_still_share(connect):
    assert outcome(set_up(connect), f"BEGIN READ ONLY; {call('palisade_share', OLD)}; COMMIT") is None


@pytest.mark.parametrize(("release", "version"), [("1e0699e", 4), ("4360c38", 5)])
def test_migration_of_another_role_leaves_the_old_version(connect, release, version):
    admin, other, warnings = connect(), connect("app"), []
    admin.execute(released("postgres.sql", release))
    other.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    other.execute(PostgresFence.SCHEMA)
    assert warnings == [f"palisade: the functions stay at version {version}, because only the role postgres can upgrade them"]
    PostgresFence.install(admin)
    assert value(other, "SELECT palisade_version()") == 6
