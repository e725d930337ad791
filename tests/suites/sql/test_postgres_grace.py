"""A holder has released its lock, but hasn't committed yet. The next claim waits for it, but not forever."""

import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from common import NEW, OLD
from postgres_common import INSERT, call, outcome, set_up, value

# Without the setting, a claim ends an earlier session after 1 s.
WORK_SECONDS = 1.6


def claim_after_release(token):
    return call("palisade_claim", f"set_config('palisade.after_release', '{token}', true)::bigint")


def begin(db, function="palisade_share", token=OLD):
    db.execute(f"BEGIN; {call(function, token)}; {INSERT}")
    return db


@pytest.mark.parametrize("earlier", [("palisade_share", OLD), ("palisade_admit", OLD), ("palisade_admit", NEW)], ids=str)
def test_claim_waits_for_the_commit(connect, earlier):
    admin = set_up(connect)
    released = begin(connect(), *earlier)
    with ThreadPoolExecutor() as threads:
        claiming = threads.submit(outcome, connect(), claim_after_release(NEW + 1))
        wait_until(lambda: value(admin, "SELECT count(*) FROM pg_locks WHERE NOT granted"), "the claim waits")
        time.sleep(WORK_SECONDS)
        assert outcome(released, "COMMIT") is None
        assert claiming.result() is None


@pytest.mark.parametrize("setting", ["statement_timeout = '4s'", "lock_timeout = '3s'"])
def test_claim_ends_a_frozen_holder_before_its_own_timeout(connect, setting):
    successor = set_up(connect)
    frozen = begin(connect())
    successor.execute(f"SET {setting}")
    assert outcome(successor, claim_after_release(NEW)) is None
    assert outcome(frozen, "COMMIT")


def claims_without_grace(db, statement):
    """The client gives up long before 30 s, and the server doesn't know that."""
    with ThreadPoolExecutor() as threads:
        claiming = threads.submit(outcome, db, statement)
        try:
            return claiming.result(20) is None
        finally:
            db.cancel()


def test_wait_goes_on_after_a_canceled_claim(connect):
    admin = set_up(connect)
    frozen = begin(connect())
    successor = connect()
    with ThreadPoolExecutor() as threads:
        claiming = threads.submit(outcome, successor, claim_after_release(NEW))
        wait_until(lambda: value(admin, "SELECT pg_sequence_last_value('palisade.palisade_marks_wait')"), "the claim has waited")
        successor.cancel()
        assert claiming.result() == "57014"
    admin.execute("SELECT setval('palisade.palisade_marks_wait', last_value - 30) FROM palisade.palisade_marks_wait")
    assert claims_without_grace(successor, claim_after_release(NEW + 1))
    assert outcome(frozen, "COMMIT")


def test_setting_counts_only_for_its_token(connect):
    successor = set_up(connect)
    begin(connect())
    assert claims_without_grace(successor, f"SET palisade.after_release = {NEW}; {call('palisade_claim', NEW + 1)}")


def test_session_of_an_ended_command_gets_no_time(connect):
    successor = set_up(connect)
    begin(connect()).execute(f"SET application_name = 'palisade:1a2b:{OLD}'")
    assert claims_without_grace(successor, claim_after_release(NEW))
