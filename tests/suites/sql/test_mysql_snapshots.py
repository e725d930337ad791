"""Checks that a new holder sees the last write of the earlier one although its transaction has read before, or fails."""

from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import wait_until
from common import CLUSTER, LOCK, NEW, OLD
from mysql_common import ERRORS, IS_MARIADB, claim, close, run, write

LOOK = "SELECT max(body) FROM orders"


def call(name, token, lock=LOCK):
    return f"CALL palisade_{name}('{CLUSTER}', '{lock}', 0, {token})"


def fails_with(number):
    return pytest.raises(ERRORS, check=lambda error: error.args[0] == number)


@pytest.mark.parametrize("way", ["admit", "claim inside", "claim elsewhere"])
@pytest.mark.parametrize("has_written", [True, False])
def test_check_after_a_read_fails_only_if_the_earlier_holder_has_written_since(shop, way, has_written):
    first, later = shop(), shop()
    write(first, OLD)
    run(later, "START TRANSACTION", LOOK)
    if has_written:
        # This connection has a seat that the snapshot doesn't know, and is gone before the check.
        brief = shop()
        run(brief, "START TRANSACTION", call("share", OLD), "UPDATE orders SET body = 'last'", "COMMIT")
        close(brief)
    if way != "admit":
        run(later if way == "claim inside" else shop(autocommit=True), call("claim", NEW))
    check = call("admit" if way == "admit" else "share", NEW)
    if has_written:
        with fails_with(1213):
            run(later, check)
        # The failure has claimed, so the earlier holder can't make the repetition fail too.
        run(later, "START TRANSACTION", LOOK)
        with fails_with(30412):
            run(first, "START TRANSACTION", call("share", OLD))
    assert run(later, check, LOOK) == [("last" if has_written else str(OLD),)]


@pytest.mark.skipif(not IS_MARIADB, reason="only MariaDB has this setting")
def test_repetition_gets_through_with_snapshot_isolation(shop):
    earlier, later = shop(), shop()
    write(earlier, OLD)
    run(later, "SET innodb_snapshot_isolation = ON", "START TRANSACTION", LOOK)
    write(earlier, OLD)
    with fails_with(1213):
        run(later, call("admit", NEW))
    with fails_with(30412):
        run(earlier, "START TRANSACTION", call("share", OLD))
    run(later, "START TRANSACTION", LOOK, call("admit", NEW))


def test_claim_at_the_start_of_a_transaction_takes_no_snapshot_before_its_wait(shop):
    earlier, later, admin = shop(), shop(), shop(autocommit=True)
    write(earlier, OLD)
    run(earlier, "START TRANSACTION", call("share", OLD), "UPDATE orders SET body = 'last'")
    with ThreadPoolExecutor() as threads:
        reading = threads.submit(run, later, "START TRANSACTION", call("claim", NEW), LOOK)
        wait_until(lambda: "LOCK WAIT" in run(admin, "SHOW ENGINE INNODB STATUS")[0][2], "the claim waits")
        earlier.commit()
        assert reading.result() == [("last",)]


def test_handover_blocks_no_seat_of_another_lock(shop):
    admin, frozen = shop(autocommit=True), shop()
    run(frozen, "START TRANSACTION", call("admit", OLD, "other"), "COMMIT")
    run(admin, call("claim", OLD, "b"))
    run(frozen, "START TRANSACTION", call("admit", NEW, "b"))
    for lock in ("a", "c"):
        neighbor = shop()
        run(neighbor, "SET innodb_lock_wait_timeout = 1")
        for token in (OLD, NEW):
            run(neighbor, "START TRANSACTION", call("admit", token, lock), "COMMIT")


def test_stale_share_that_waits_causes_no_deadlock_with_the_handover(shop):
    holding, waiting, later, admin = shop(), shop(), shop(), shop(autocommit=True)
    claim(holding, OLD)
    run(waiting, "START TRANSACTION", call("share", OLD), "COMMIT")
    run(holding, "START TRANSACTION", call("share", OLD))

    # The status of InnoDB won't do, because in MySQL it leaves out a transaction that hasn't written yet.
    def count_waits():
        return int(run(admin, "SHOW GLOBAL STATUS LIKE 'Innodb_row_lock_current_waits'")[0][1])

    before = count_waits()
    with ThreadPoolExecutor() as threads:
        admitting = threads.submit(run, later, "START TRANSACTION", call("admit", NEW), "COMMIT")
        wait_until(lambda: count_waits() == before + 1, "the admit waits")
        sharing = threads.submit(run, waiting, "START TRANSACTION", call("share", OLD))
        wait_until(lambda: count_waits() == before + 2, "the share waits")
        holding.commit()
        admitting.result()
        with fails_with(30412):
            sharing.result()
