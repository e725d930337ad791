"""Tests which writes the triggers of mysql.sql see, and how the checks report those that they miss."""

import re
import warnings

import mysql.connector
import pymysql
import pytest
from cluster import REPOSITORY
from common import CLUSTER, LOCK, NEW, OLD, holder
from mysql_common import ERRORS, claim, fence, protect, run

from palisade_locks.fence import FenceError, MysqlFence

CHECKS = pytest.mark.parametrize("check", [fence.share, fence.admit], ids=["share", "admit"])
ENDINGS = [
    ["TRUNCATE staging"],
    ["ANALYZE TABLE staging"],
    ["BEGIN"],
    ["CREATE TABLE IF NOT EXISTS staging (id int)"],
    ["LOCK TABLES staging WRITE", "UNLOCK TABLES"],
    ["SET autocommit = 1"],
    ["ROLLBACK"],
]


@CHECKS
def test_write_after_the_end_of_the_transaction_is_fenced(shop, check):
    run(shop(), "CREATE TABLE staging (id int)")
    for token, ending in enumerate(ENDINGS, OLD):
        old = shop()
        claim(old, token)
        check(old, holder(token))
        run(old, *ending)
        claim(shop(), token + 1)
        with pytest.raises(ERRORS, match="no current token"):
            run(old, "UPDATE orders SET body = 'old'")
        old.rollback()


@CHECKS
def test_each_statement_that_changes_rows_needs_a_current_token(shop, check, tmp_path):
    (tmp_path / "rows").write_text("7\n")
    statements = [
        "INSERT IGNORE INTO orders (id) VALUES (8)",
        "INSERT INTO orders (id) SELECT id + 10 FROM staging",
        "INSERT INTO orders (id) VALUES (7) ON DUPLICATE KEY UPDATE paid = TRUE",
        "REPLACE INTO orders (id) VALUES (7)",
        f"LOAD DATA LOCAL INFILE '{tmp_path}/rows' REPLACE INTO TABLE orders (id)",
        "UPDATE IGNORE orders SET paid = TRUE",
        "UPDATE staging JOIN orders USING (id) SET paid = TRUE",
        "UPDATE shown SET paid = TRUE",
        "INSERT INTO staging VALUES (1)",
        "CALL pay()",
        "DELETE orders FROM staging JOIN orders USING (id)",
        "DELETE IGNORE FROM shown",
        "DELETE FROM orders",
    ]
    run(
        shop(),
        "SET GLOBAL local_infile = 1",
        "ALTER TABLE orders PARTITION BY HASH (id) PARTITIONS 2",
        "CREATE TABLE staging AS SELECT 7 AS id",
        "CREATE VIEW shown AS SELECT * FROM orders",
        "CREATE TRIGGER passes_on AFTER INSERT ON staging FOR EACH ROW UPDATE orders SET paid = TRUE",
        "CREATE PROCEDURE pay() UPDATE orders PARTITION (p1) SET paid = TRUE",
    )
    db = shop(local_infile=True)
    claim(db, OLD)
    check(db, holder(OLD))
    db.commit()
    before = run(db, "SELECT * FROM orders")
    for statement in statements:
        run(db, statement, "ROLLBACK")
    claim(shop(), NEW)
    for statement in statements:
        with pytest.raises(ERRORS, match="no current token"):
            run(db, statement)
        db.commit()
    assert run(db, "SELECT * FROM orders") == before


def test_rejection_takes_the_token_from_a_shared_connection(shop):
    db = shop()
    claim(db, NEW)
    fence.share(db, holder(NEW))
    db.commit()
    with pytest.raises(FenceError, match="STALE"):
        fence.share(db, holder(OLD))
    with pytest.raises(ERRORS, match="no current token"):
        run(db, "DELETE FROM orders")


@CHECKS
@pytest.mark.parametrize("engine", ["MyISAM", "MEMORY"])
def test_protected_table_without_transactions_is_refused(shop, check, engine):
    claim(shop(), OLD)
    run(shop(), f"CREATE TABLE ledger (id int) ENGINE = {engine}")
    protect(shop(), "ledger")
    with pytest.raises(FenceError, match="ENGINE of ledger is not InnoDB"):
        check(shop(), holder(OLD))


@pytest.mark.parametrize("action", ["ON DELETE CASCADE", "ON UPDATE SET NULL"])
def test_share_refuses_a_cascade_from_an_unprotected_table(shop, action):
    run(shop(), "CREATE TABLE customers (id int PRIMARY KEY)")
    run(shop(), f"ALTER TABLE orders ADD customer int, ADD FOREIGN KEY (customer) REFERENCES customers (id) {action}")
    db = shop()
    claim(db, OLD)
    with pytest.warns(RuntimeWarning, match="customers needs the triggers"):
        MysqlFence(LOCK, cluster=CLUSTER).admit(db, holder(OLD))
    with pytest.raises(FenceError, match="customers needs the triggers"):
        fence.share(db, holder(OLD))
    protect(db, "customers", events=["INSERT", "UPDATE"])
    with pytest.raises(FenceError, match="customers needs triggers for all of"):
        fence.share(db, holder(OLD))
    protect(db, "customers", events=["DELETE"])
    fence.share(db, holder(OLD))


@pytest.mark.filterwarnings("ignore:palisade. found no trigger")
def test_share_refuses_a_table_that_it_could_not_check(empty):
    name = empty.name
    run(empty(), f"CREATE USER {name}", f"GRANT SELECT, INSERT, UPDATE, CREATE, CREATE ROUTINE, EXECUTE ON {name}.* TO {name}")
    fence.create(empty(user=name))
    run(empty(), f"CREATE DATABASE {name}_other", f"CREATE TABLE {name}_other.ledger (id int)")
    require = f"CALL {name}.palisade_require('{CLUSTER}', '{LOCK}')"
    run(empty(database=f"{name}_other"), f"CREATE TRIGGER on_insert BEFORE INSERT ON ledger FOR EACH ROW {require}")
    db = empty()
    claim(db, OLD)
    fence.share(db, holder(OLD))
    with pytest.raises(ERRORS, match="could not read the triggers"):
        run(db, f"INSERT INTO {name}_other.ledger VALUES (1)")


@pytest.mark.parametrize("check", ["share", "admit"])
@pytest.mark.parametrize("options", [{}, {"driver": mysql.connector}, {"cursorclass": pymysql.cursors.DictCursor}])
def test_check_without_triggers_warns_once(empty, check, options):
    own = MysqlFence(LOCK, cluster=CLUSTER)
    own.create(empty(**options))
    claim(empty(), OLD)
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        for db in (empty(**options), empty(**options)):
            getattr(own, check)(db, holder(OLD))
            db.commit()
    assert ["found no trigger" in str(warning.message) for warning in caught] == [True]
    db = empty()
    call = f"CALL palisade_{check}('{CLUSTER}', '{LOCK}', 0, {OLD})"
    expected = [[30100] if check == "share" else [], []]
    assert [[code for _, code, _ in run(db, call, "SHOW WARNINGS")] for _ in range(2)] == expected
    protect(db)
    run(db, call, "DELETE FROM orders")


@pytest.mark.parametrize("check", ["share", "admit"])
def test_driver_that_raises_warnings_keeps_working(empty, check):
    db = empty(mysql.connector, raise_on_warnings=True)
    own = MysqlFence(LOCK, cluster=CLUSTER)
    own.create(db)
    claim(db, OLD)
    plain = empty(mysql.connector, raise_on_warnings=True)
    run(plain, f"CALL palisade_admit('{CLUSTER}', '{LOCK}', 0, {OLD})", "COMMIT")
    with pytest.warns(RuntimeWarning, match="found no trigger"):
        getattr(own, check)(db, holder(OLD))
    assert run(db, "SELECT mark FROM palisade_marks") == [(OLD,)]


def test_migration_of_the_python_page_protects_its_table(empty):
    page = (REPOSITORY / "clients/python/FENCING.md").read_text()
    names = {}
    exec(re.search(r"```python\n(# migrate_mysql.py.*?)```", page, re.DOTALL)[1], names)
    names["migrate"](empty(), CLUSTER)
    db = empty()
    claim(db, OLD)
    fence.share(db, holder(OLD))
    run(db, "UPDATE orders SET paid = TRUE", "COMMIT")
    with pytest.raises(ERRORS, match="no current token"):
        run(empty(), "DELETE FROM orders")
