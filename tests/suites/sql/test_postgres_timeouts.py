"""The next holder's role has short timeouts. It must still get past a frozen holder, and they must still bound other waits."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from common import NEW, OLD
from postgres_common import INSERT, call, claim, outcome, set_up, value

IDLE = "idle_in_transaction_session_timeout"
# No function can extend statement_timeout, so a shorter one would fail on a busy machine even without a frozen holder.
TIMEOUTS = [
    {"lock_timeout": "50ms"},
    {"lock_timeout": "1s"},
    {"statement_timeout": "2s"},
    {"lock_timeout": "50ms", "statement_timeout": "2s", IDLE: "2s"},
]
SLEEP = "SELECT pg_sleep(50)"


@pytest.fixture
def threads():
    with ThreadPoolExecutor() as threads:
        yield threads


@pytest.fixture
def admin(connect, threads):
    """Ends the sessions that a failed test has left, so that their threads end too."""
    admin = set_up(connect)
    yield admin
    admin.execute(
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()"
    )


def limited(db, timeouts):
    db.execute("; ".join(f"SET {name} = '{timeout}'" for name, timeout in timeouts.items()))
    return db


def begin(db, function="palisade_share", token=OLD):
    db.execute(f"BEGIN; {call(function, token)}; {INSERT}")
    return db


def sleep_in(db, admin, threads):
    sleeping = threads.submit(outcome, db, SLEEP)
    wait_until(lambda: admin.execute("SELECT FROM pg_stat_activity WHERE query = %s", [SLEEP]).rowcount, "the statement runs")
    return sleeping


def take_over(function, is_released):
    return call(function, f"set_config('palisade.after_release', '{NEW}', true)::bigint" if is_released else NEW)


@pytest.mark.parametrize("timeouts", TIMEOUTS, ids=lambda timeouts: ",".join(timeouts.values()))
@pytest.mark.parametrize("is_released", [False, True], ids=["lost", "released"])
@pytest.mark.parametrize(
    ("earlier", "function", "is_running"), [("palisade_share", "palisade_claim", False), ("palisade_admit", "palisade_admit", True)]
)
def test_first_attempt_gets_past_a_frozen_holder(connect, admin, threads, earlier, function, is_running, is_released, timeouts):
    frozen = begin(connect(), earlier)
    sleeping = sleep_in(frozen, admin, threads) if is_running else None
    successor = limited(connect(), timeouts)
    assert outcome(successor, f"BEGIN; {take_over(function, is_released)}") is None
    assert {name: value(successor, f"SHOW {name}") for name in timeouts} == timeouts
    assert sleeping.result() if sleeping else outcome(frozen, "COMMIT")


@pytest.mark.parametrize("is_released", [False, True], ids=["lost", "released"])
def test_time_that_the_statement_has_used_counts(connect, admin, is_released):
    """For example, one statement claims for several locks."""
    begin(connect())
    successor = limited(connect(), {"statement_timeout": "3s"})
    assert outcome(successor, f"{take_over('palisade_claim', is_released)} FROM pg_sleep(2)") is None


def test_direct_update_of_a_mark_gets_past_a_frozen_holder(connect, admin):
    begin(connect())
    assert outcome(limited(connect(), TIMEOUTS[0]), f"UPDATE palisade_marks SET mark = {NEW}") is None


def test_grace_ends_before_the_callers_idle_transaction(connect, admin, threads):
    """A wrapper claims on a second connection if its scope begins inside a transaction."""
    sleep_in(begin(connect()), admin, threads)
    first, second = (limited(connect(), {IDLE: "3s"}) for _ in range(2))
    first.execute("BEGIN")
    assert outcome(second, take_over("palisade_claim", True)) is None
    assert outcome(first, "COMMIT") is None


def test_idle_timeout_alone_does_not_shorten_the_grace(connect, admin, threads):
    released = begin(connect())
    claiming = threads.submit(outcome, limited(connect(), {IDLE: "200ms"}), take_over("palisade_claim", True))
    wait_until(lambda: value(admin, "SELECT count(*) FROM pg_locks WHERE NOT granted"), "the claim waits")
    time.sleep(1.5)
    assert outcome(released, "COMMIT") is None
    assert claiming.result() is None


@pytest.mark.parametrize("timeouts", [{"lock_timeout": "50ms"}, {"statement_timeout": "500ms"}], ids=str)
@pytest.mark.parametrize("has_stale_session", [False, True])
def test_timeout_bounds_a_wait_for_another_session(connect, admin, threads, timeouts, has_stale_session):
    # This session has the lock of a check, but shows no token.
    other = connect()
    other.execute("BEGIN; SELECT pg_advisory_xact_lock_shared(palisade.palisade_key(cluster, lock, slot)) FROM palisade_marks")
    if has_stale_session:
        begin(connect())
    successor = limited(connect(), timeouts)
    assert threads.submit(outcome, successor, call("palisade_claim", NEW)).result(20) in ("55P03", "57014")
    other.execute("COMMIT")
    assert {name: value(successor, f"SHOW {name}") for name in timeouts} == timeouts
    claim(admin, NEW)
