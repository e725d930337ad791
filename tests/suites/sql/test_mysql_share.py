"""Tests palisade_share, and the claims that have to get past it, on MariaDB or on MySQL."""

import threading
from concurrent.futures import ThreadPoolExecutor

import mysql.connector
import pymysql
import pytest
from cluster import wait_until
from common import ADAPTERS, CLUSTER, LOCK, NEW, OLD, holder, released, releases_with
from mysql_common import ERRORS, LEVELS, claim, client, fence, install_release, protect, run

from palisade_locks.fence import FenceError, MysqlFence, StaleToken

IMPATIENT = "SET innodb_lock_wait_timeout = 1"


def begin(db, token, row, check=fence.share, slot=0):
    check(db, holder(token, slot=slot))
    run(db, f"UPDATE orders SET body = '{token}' WHERE id = {row}")
    return db


def written(connect, token):
    return [row for (row,) in run(connect(autocommit=True), f"SELECT id FROM orders WHERE body = '{token}' ORDER BY id")]


@pytest.mark.parametrize("driver", [pymysql, mysql.connector])
def test_transactions_and_claims_of_one_holder_overlap(shop, driver):
    claim(shop(driver), OLD)
    transactions = [begin(shop(driver), OLD, row) for row in range(3)]
    claim(shop(driver), OLD)
    with pytest.raises(StaleToken):
        claim(shop(driver), OLD - 1)
    for db in transactions:
        db.commit()
    assert written(shop, OLD) == [0, 1, 2]


def test_share_needs_a_claim_and_a_transaction(shop):
    for token in (OLD, NEW):
        with pytest.raises(FenceError, match="has not claimed"):
            fence.share(shop(), holder(token))
        claim(shop(), token)
    with pytest.raises(FenceError, match="outside a transaction"):
        fence.share(shop(autocommit=True), holder(NEW))


@pytest.mark.parametrize("level", LEVELS)
def test_old_snapshot_rejects_old_and_accepts_new_holder(shop, level):
    old, new = (shop(init_command=f"SET SESSION TRANSACTION ISOLATION LEVEL {level}") for _ in range(2))
    claim(old, OLD)
    run(old, "SELECT * FROM orders WHERE id = 0")
    run(new, "SELECT * FROM orders WHERE id = 0")
    claim(shop(), NEW)
    with pytest.raises(StaleToken):
        fence.share(old, holder(OLD))
    begin(new, NEW, 1).commit()
    assert written(shop, NEW) == [1]


def test_claim_keeps_the_settings_of_the_connection(shop):
    db = shop(init_command="SET innodb_lock_wait_timeout = 7")
    run(shop(), "CREATE TABLE other (id int)")
    run(shop(), "INSERT INTO other VALUES (1)")
    for _ in range(2):
        fence.claim(db, holder(OLD))
        assert run(db, "SELECT @@innodb_lock_wait_timeout, count(*) FROM other") == [(7, 0)]
        db.commit()


def test_claim_leaves_the_transaction_of_the_caller_open(shop):
    db = shop()
    run(db, "CREATE TABLE other (id int)", "INSERT INTO other VALUES (1)")
    fence.claim(db, holder(NEW))
    assert run(db, "SELECT count(*) FROM other") == [(1,)]
    db.rollback()
    fence.claim(db, holder(NEW))
    db.rollback()
    claim(db, OLD)
    assert run(db, "SELECT count(*) FROM other") == [(0,)]


def test_claim_ends_all_frozen_transactions_and_no_others(shop):
    claim(shop(), OLD)
    claim(shop(), OLD, slot=1)
    frozen = [begin(shop(), OLD, row) for row in range(4)]
    # This one has the mark only through the trigger.
    frozen[0].rollback()
    begin(frozen[0], OLD, 7).commit()
    run(frozen[0], f"UPDATE orders SET body = '{OLD}' WHERE id = 0")
    moved_on = begin(shop(), OLD, 4)
    moved_on.commit()
    begin(moved_on, OLD, 5, slot=1)
    claim(shop(), NEW)
    for db in frozen:
        with pytest.raises(ERRORS):
            db.commit()
    moved_on.commit()
    assert written(shop, OLD) == [4, 5, 7]


@pytest.mark.parametrize("check", [fence.admit, fence.claim], ids=["admit", "claim"])
def test_only_a_higher_token_ends_an_uncommitted_mark(shop, check):
    frozen = shop()
    check(frozen, holder(OLD))
    for token in (OLD - 1, OLD):
        with pytest.raises(FenceError, match="CONTENDED"):
            claim(shop(init_command=IMPATIENT), token)
    run(frozen, "SELECT 1")
    claim(shop(autocommit=True), NEW)
    with pytest.raises(ERRORS):
        frozen.commit()


def test_claim_without_the_right_to_end_a_session_times_out(socket, empty):
    name = empty.name
    run(empty(), f"CREATE USER {name}", f"GRANT ALL ON {name}.* TO {name}")
    fence.create(empty(user=name))
    protect(empty())
    claim(empty(), OLD)
    other_user = begin(empty(), OLD, 7)
    successor = empty(user=name, init_command="SET innodb_lock_wait_timeout = 2")
    with pytest.raises(FenceError, match="CONTENDED"):
        claim(successor, NEW)
    assert run(successor, "SELECT @@innodb_lock_wait_timeout") == [(2,)]
    other_user.rollback()
    same_user = empty(user=name)
    run(same_user, f"CALL palisade_share('{CLUSTER}', '{LOCK}', 0, {OLD})")
    claim(empty(user=name), NEW)
    with pytest.raises(ERRORS):
        same_user.commit()


def test_claim_gets_past_six_busy_writers(shop):
    claim(shop(), OLD)
    is_over = threading.Event()

    def work(row):
        db = shop()
        with pytest.raises((StaleToken, *ERRORS)):
            while not is_over.is_set():
                run(begin(db, OLD, row), "DO sleep(0.05)", "COMMIT")

    with ThreadPoolExecutor(6) as threads:
        workers = [threads.submit(work, row) for row in range(6)]
        try:
            wait_until(lambda: len(written(shop, OLD)) == 6, "all writers are busy")
            db = shop()
            claim(db, NEW)
            fence.share(db, holder(NEW))
            run(db, "UPDATE orders SET body = NULL", "COMMIT")
            for worker in workers:
                worker.result(timeout=60)
        finally:
            is_over.set()
    assert written(shop, OLD) == []


def test_new_connections_reuse_the_rows_of_closed_ones(shop):
    admin = shop(autocommit=True)
    claim(admin, OLD)
    for _ in range(5):
        with shop() as db:
            begin(db, OLD, 0).commit()
            [(seat,)] = run(db, "SELECT concat('palisade seat ', @palisade_seat)")
        wait_until(lambda seat=seat: run(admin, f"SELECT is_free_lock('{seat}')") == [(1,)], "the server has closed the session")
    assert run(admin, "SELECT count(*) FROM palisade_seats") == [(2,)]
    with pytest.raises(ERRORS, match="no current token"):
        db = shop()
        claim(db, OLD)
        run(db, "DELETE FROM orders")


@pytest.mark.parametrize("log_format", ["ROW", "MIXED", "STATEMENT"])
@pytest.mark.parametrize("check", ["share", "admit"])
def test_slots_and_locks_do_not_block_each_other(shop, log_format, check):
    both = MysqlFence(LOCK, "other", cluster=CLUSTER, capacity=3)
    run(shop(), "CREATE TABLE others (id int PRIMARY KEY, body text)", "INSERT INTO others (id) VALUES (0), (1), (2)", "COMMIT")
    protect(shop(), "others", "other")
    # The format STATEMENT can't log the two lower levels.
    for number, level in enumerate(LEVELS[2:] if log_format == "STATEMENT" else LEVELS):
        transactions = []
        for table, lock in [("orders", LOCK), ("others", "other")]:
            for slot in (1, 0, 2):
                db = shop(init_command=IMPATIENT)
                run(db, f"SET binlog_format = '{log_format}'", f"SET SESSION TRANSACTION ISOLATION LEVEL {level}")
                both.claim(db, holder(OLD + number, lock, slot))
                db.commit()
                getattr(both, check)(db, holder(OLD + number, lock, slot))
                run(db, f"UPDATE {table} SET body = '{OLD + number}' WHERE id = {slot}")
                transactions.append(db)
        for db in transactions:
            db.commit()
            db.close()
        assert written(shop, OLD + number) == [0, 1, 2]


def test_refused_write_does_not_block_the_current_holder(shop):
    old = shop(init_command="SET binlog_format = 'ROW'")
    begin(old, OLD, 0, fence.admit).commit()
    claim(shop(), NEW)
    with pytest.raises(ERRORS, match="no current token"):
        run(old, "DELETE FROM orders WHERE id = 0")
    begin(shop(init_command=IMPATIENT), NEW, 1, fence.admit).commit()


@pytest.mark.parametrize("with_client", [True, False])
@pytest.mark.parametrize("release", releases_with("mysql.sql"))
def test_upgrade_keeps_marks_triggers_rights_and_sessions(socket, empty, release, with_client):
    name = empty.name
    install_release(socket, empty, release)
    protect(empty())
    run(empty(), f"CREATE USER {name}", f"GRANT EXECUTE ON PROCEDURE palisade_admit TO {name}", f"GRANT ALL ON orders TO {name}")
    earlier = empty(user=name)
    admit = f"CALL palisade_admit('{CLUSTER}', '{LOCK}', 1, {OLD})"
    run(earlier, admit, "COMMIT")
    with pytest.raises(ERRORS, match="already exists"):
        fence.create(empty())
    has_share = "palisade_share" in released("mysql.sql", release)
    if not has_share:
        with pytest.raises(FenceError, match="no `palisade_share`"):
            fence.share(empty(), holder(OLD, slot=1))
    for _ in range(2):
        if with_client:
            assert client(socket, name, (ADAPTERS / "mysql.sql").read_text()).stderr == ""
        else:
            run(empty(), *MysqlFence.STATEMENTS)
    # A program of the release may run its file at each start.
    errors = client(socket, name, released("mysql.sql", release)).stderr
    assert errors == "" if has_share else "already exists" in errors
    run(earlier, "UPDATE orders SET body = 'in flight'", "COMMIT", admit, "UPDATE orders SET body = 'again'", "COMMIT")
    with pytest.raises(StaleToken):
        claim(empty(), OLD - 1, slot=1)
    claim(empty(), NEW, slot=1)
    begin(empty(), NEW, 7, slot=1).commit()
    for statement, error in [("DELETE FROM orders", "no current token"), (admit, "stale token")]:
        with pytest.raises(ERRORS, match=error):
            run(earlier, statement)
    assert written(empty, NEW) == [7]


def test_upgrade_refuses_to_replace_lost_marks(socket, shop):
    run(shop(), "DROP TABLE palisade_marks")
    assert "PF410" in client(socket, shop.name, MysqlFence.SCHEMA).stderr
    run(shop(), "DROP PROCEDURE palisade_raise", *MysqlFence.STATEMENTS)
    claim(shop(), NEW)


@pytest.mark.parametrize("start", [["START TRANSACTION READ ONLY"], ["SET SESSION TRANSACTION READ ONLY", "BEGIN"]])
def test_share_in_a_read_only_transaction_delays_no_claim(shop, start):
    claim(shop(), OLD)
    reader = shop(autocommit=True)
    run(reader, *start)
    fence.share(reader, holder(OLD))
    claim(shop(), NEW)
    run(reader, "SELECT * FROM orders")
    with pytest.raises(pymysql.MySQLError, match="READ ONLY"):
        run(reader, "DELETE FROM orders")


@pytest.mark.parametrize("scope", ["", "SESSION"])
def test_share_keeps_a_read_only_transaction_read_only(shop, scope):
    claim(shop(), OLD)
    db = shop()
    run(db, "CREATE TABLE other (id int)", f"SET {scope} TRANSACTION READ ONLY")
    fence.share(db, holder(OLD))
    with pytest.raises(pymysql.MySQLError, match=r"READ ONLY|transaction is in progress"):
        run(db, f"SET {scope} TRANSACTION READ WRITE", "INSERT INTO other VALUES (1)")
