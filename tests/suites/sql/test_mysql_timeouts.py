"""Tests takeovers by a user with short timeouts, and the idle timeout that a check sets in MariaDB."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from common import CLUSTER, LOCK, NEW, OLD, blocks
from mysql_common import ERRORS, IS_MARIADB, claim, run

only_mariadb = pytest.mark.skipif(not IS_MARIADB, reason="only MariaDB has this timeout")
LOCK_WAITS = {"innodb_lock_wait_timeout": 1, "lock_wait_timeout": 1}
TIMEOUTS = [
    pytest.param(LOCK_WAITS, id="locks"),
    pytest.param({"max_statement_time": 0.5}, id="statement", marks=only_mariadb),
    pytest.param({"innodb_lock_wait_timeout": 0, "lock_wait_timeout": 0, "max_statement_time": 2}, id="all", marks=only_mariadb),
]
IDLE = "SELECT @@idle_write_transaction_timeout, @palisade_set_timeout"


def call(procedure, token):
    return f"CALL palisade_{procedure}('{CLUSTER}', '{LOCK}', 0, {token})"


def begin(db, procedure="share", token=OLD, row=0):
    run(db, "BEGIN", call(procedure, token), f"UPDATE orders SET body = '{token}' WHERE id = {row}")
    return db


def limited(shop, timeouts):
    return shop(autocommit=True, init_command="SET " + ", ".join(f"{name} = {seconds}" for name, seconds in timeouts.items()))


def settings(db, names):
    return {name: run(db, f"SELECT @@{name}")[0][0] for name in names}


def wait_for_statement(admin, db, text):
    query = f"SELECT 1 FROM information_schema.processlist WHERE id = {db.thread_id()} AND locate('{text}', info)"
    wait_until(lambda: run(admin, query), f"the session runs {text}")


def restore(db):
    """Runs the statement of the manual, which the pool wrappers also send."""
    [statement] = [block for block in blocks("mysql.md") if "@palisade_set_timeout" in block]
    run(db, statement)


@pytest.mark.parametrize("timeouts", TIMEOUTS)
@pytest.mark.parametrize(("is_released", "is_running"), [(False, False), (True, True)], ids=["lost-idle", "released-running"])
def test_first_claim_gets_past_a_frozen_holder(shop, timeouts, is_released, is_running):
    claim(shop(), OLD)
    frozen, successor = begin(shop()), limited(shop, timeouts)
    with ThreadPoolExecutor() as threads:
        if is_running:
            threads.submit(run, frozen, "DO sleep(20)")
            wait_for_statement(shop(), frozen, "sleep")
        run(successor, f"SET @palisade_after_release = {NEW if is_released else 0}", call("claim", NEW))
    assert settings(successor, timeouts) == timeouts
    with pytest.raises(ERRORS):
        frozen.commit()


@pytest.mark.parametrize("timeouts", TIMEOUTS[:2])
def test_claim_ends_a_transaction_that_began_during_its_wait(shop, timeouts):
    claim(shop(), OLD)
    admin, successor, late = shop(autocommit=True), limited(shop, timeouts), shop()
    begin(late, row=1).commit()
    slow = begin(shop())
    with ThreadPoolExecutor() as threads:
        claiming = threads.submit(run, successor, call("claim", NEW))
        wait_until(lambda: claiming.done() or is_sleeping(admin, successor), "the claim waits")
        # On a slow machine, the claim may be through already.
        threads.submit(lambda: (begin(late, row=1), slow.commit()))
        claiming.result()


def is_sleeping(admin, db):
    return run(admin, f"SELECT 1 FROM information_schema.processlist WHERE id = {db.thread_id()} AND state = 'User sleep'")


@pytest.mark.parametrize("timeouts", TIMEOUTS)
@pytest.mark.parametrize("procedure", ["admit", "claim"])
def test_timeout_inside_a_transaction_clears_the_way(shop, procedure, timeouts):
    claim(shop(), OLD)
    frozen, successor = begin(shop()), limited(shop, timeouts)
    with pytest.raises(ERRORS, match=r"1205|1969"):
        run(successor, "BEGIN", call(procedure, NEW))
    assert settings(successor, timeouts) == timeouts
    with pytest.raises(ERRORS):
        frozen.commit()
    begin(shop(), "admit", NEW).commit()


@pytest.mark.parametrize("timeouts", TIMEOUTS)
@pytest.mark.parametrize("start", ["DO 0", "BEGIN"])
def test_timeout_bounds_a_wait_for_another_session(shop, timeouts, start):
    claim(shop(), OLD)
    other, successor = shop(), limited(shop, timeouts)
    run(other, "SELECT * FROM palisade_marks LOCK IN SHARE MODE")
    before = settings(successor, LOCK_WAITS | timeouts)
    with ThreadPoolExecutor() as threads:
        error = threads.submit(run, successor, start, call("claim", NEW)).exception(20)
    assert error.args[0] in (1205, 1969)
    assert settings(successor, before) == before
    other.commit()


def test_timeout_of_admit_spares_the_same_holder(shop):
    idle = shop()
    begin(idle, "admit").commit()
    current = begin(shop(), "admit", NEW)
    with pytest.raises(ERRORS, match="1205"):
        begin(limited(shop, LOCK_WAITS), "admit", NEW)
    current.commit()
    idle.commit()


def test_frozen_raise_costs_no_idle_connection(shop):
    """The frozen transaction has also locked the seats of these connections."""
    pool = [shop(), shop()]
    for db in pool:
        begin(db, "admit").commit()
    frozen = begin(shop(), "admit", OLD + 1)
    claim(pool[0], NEW)
    begin(pool[1], token=NEW).commit()
    with pytest.raises(ERRORS):
        frozen.commit()


@only_mariadb
@pytest.mark.parametrize("procedure", ["claim", "share", "admit"])
def test_each_check_sets_the_idle_timeout_until_the_restore(shop, procedure):
    db = shop(autocommit=True)
    claim(shop(), OLD)
    # The repeated calls of palisade_share take its short path.
    for _ in range(3):
        run(db, "BEGIN", call(procedure, OLD), "COMMIT", "BEGIN", call(procedure, OLD), "COMMIT")
        assert run(db, IDLE) == [(30, 1)]
        restore(db)
        assert run(db, IDLE) == [(0, None)]


@only_mariadb
def test_restore_works_after_a_rejection(shop):
    db = shop()
    claim(shop(), NEW)
    with pytest.raises(ERRORS, match="stale token"):
        begin(db)
    restore(db)
    assert run(db, IDLE) == [(0, None)]


@only_mariadb
@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("SET idle_write_transaction_timeout = 30", "DO 0", 30),
        ("SET idle_transaction_timeout = 100", "DO 0", 0),
        ("DO 0", "SET idle_write_transaction_timeout = 100", 100),
    ],
)
def test_restore_keeps_the_applications_idle_timeout(shop, before, after, expected):
    db = shop(init_command=before)
    claim(db, OLD)
    begin(db).commit()
    run(db, after)
    restore(db)
    assert run(db, IDLE) == [(expected, None)]


def test_check_after_a_restore_takes_the_short_path(shop):
    db = shop(autocommit=True)
    claim(db, OLD)
    begin(db).commit()
    restore(db)
    [(_, before)] = run(db, "SHOW SESSION STATUS LIKE 'Queries'")
    run(db, "BEGIN", call("share", OLD))
    [(_, after)] = run(db, "SHOW SESSION STATUS LIKE 'Queries'")
    # The whole check has more than 20 statements.
    assert int(after) - int(before) < 12
