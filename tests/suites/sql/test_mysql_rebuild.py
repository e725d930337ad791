"""Tests that a rebuilt table keeps its triggers, or that the next holder hears of their loss."""

import mysql.connector
import pymysql
import pytest
from common import CLUSTER, LOCK, NEW, OLD, holder, released, releases_with
from mysql_common import ERRORS, assert_protected, claim, client, fence, install_release, protect, run, write

from palisade_locks.fence import FenceError, MysqlFence

RECREATE = ["DROP TABLE orders", "CREATE TABLE orders (id int, body text)"]
SWAP = ["CREATE TABLE fresh LIKE orders", "RENAME TABLE orders TO retired, fresh TO orders"]
LOST = "orders lost its triggers"


@pytest.mark.parametrize("rebuild", [RECREATE, SWAP], ids=["recreate", "swap"])
def test_share_fails_until_a_rebuilt_table_is_protected(shop, rebuild):
    db = shop()
    write(db, OLD)
    run(db, *rebuild)
    with pytest.raises(FenceError, match=LOST):
        write(db, NEW)
    with pytest.warns(RuntimeWarning, match=LOST):
        MysqlFence(LOCK, cluster=CLUSTER).admit(db, holder(NEW))
    fence.protect(db, "orders")
    write(db, NEW)
    assert_protected(shop())


def test_name_counts_while_it_has_a_table_and_a_row(shop):
    db = shop()
    write(db, OLD)
    run(db, "RENAME TABLE orders TO sales", "CREATE VIEW orders AS SELECT * FROM sales")
    write(db, OLD + 1)
    run(db, "DROP VIEW orders")
    claim(db, OLD + 2)
    fence.share(db, holder(OLD + 2))
    run(db, "CREATE TABLE orders LIKE sales")
    with pytest.raises(FenceError, match=LOST):
        write(db, NEW)
    run(db, "DELETE FROM palisade_protected WHERE table_name = 'orders'", "COMMIT")
    write(db, NEW)


def test_names_of_tables_are_exact(shop):
    db = shop()
    run(db, "CREATE TABLE `Bü/cher` (id int)", "CREATE TABLE `bü/cher` (id int)")
    fence.protect(db, "Bü/cher", "bü/cher")
    assert len(run(db, "SHOW TRIGGERS")) == 9
    run(db, "DROP TABLE `bü/cher`", "CREATE TABLE `bü/cher` (id int)")
    write(db, OLD)
    run(db, "DROP TABLE `Bü/cher`")
    write(db, OLD + 1)
    run(db, "CREATE TABLE `Bü/cher` (id int)")
    with pytest.raises(FenceError, match="Bü/cher lost"):
        write(db, NEW)


def test_claim_ends_a_frozen_holder_that_locks_the_names(shop):
    frozen = shop(init_command="SET SESSION TRANSACTION ISOLATION LEVEL SERIALIZABLE")
    claim(shop(), OLD)
    fence.share(frozen, holder(OLD))
    db = shop(init_command="SET innodb_lock_wait_timeout = 7")
    run(db, "CREATE TABLE sales (id int)")
    protect(db, "sales")
    claim(db, NEW)
    with pytest.raises(ERRORS):
        frozen.commit()
    claim(db, NEW + 1)
    assert run(db, "SELECT @@innodb_lock_wait_timeout, count(*) FROM palisade_protected") == [(7, 2)]


@pytest.mark.parametrize("release", releases_with("mysql.sql"))
def test_upgraded_database_notices_a_rebuilt_table(socket, empty, release):
    install_release(socket, empty, release)
    protect(empty())
    fence.install(empty())
    # A program of the release may run its file at each start.
    client(socket, empty.name, released("mysql.sql", release))
    write(empty(), OLD)
    run(empty(), *SWAP)
    with pytest.raises(FenceError, match=LOST):
        write(empty(), NEW)


def test_maintenance_needs_no_token_and_keeps_the_triggers(shop):
    write(shop(), OLD)
    report = run(shop(), "OPTIMIZE TABLE orders, palisade_marks, palisade_seats")
    assert [text for _, _, kind, text in report if kind == "status"] == ["OK"] * 3
    run(shop(), "ALTER TABLE orders ADD note text, ALGORITHM = COPY")
    assert_protected(shop())
    write(shop(), NEW)


def test_protect_leaves_the_triggers_of_a_renamed_table(shop):
    db = shop()
    for token in (OLD, NEW):
        run(db, "CREATE TABLE fresh LIKE orders")
        write(db, token)
        fence.protect(db, "fresh")
        assert_protected(shop())
        run(db, "RENAME TABLE orders TO retired, fresh TO orders", "DROP TABLE retired")


@pytest.mark.parametrize("earlier_lock", [LOCK, "other"])
def test_table_stays_protected_during_a_second_protect(empty, earlier_lock):
    class Watched(pymysql.cursors.Cursor):
        def execute(self, *arguments):
            super().execute(*arguments)
            assert_protected(db)

    db = empty()
    fence.create(db)
    MysqlFence(earlier_lock, cluster=CLUSTER).protect(db, "orders")
    fence.protect(empty(cursorclass=Watched), "orders")
    write(db, OLD)
    assert len(run(db, "SHOW TRIGGERS")) == 3


@pytest.mark.parametrize("options", [{}, {"driver": mysql.connector}, {"cursorclass": pymysql.cursors.DictCursor}])
def test_repeated_protect_waits_for_no_transaction(shop, options):
    fence.protect(shop(), "orders")
    run(shop(), "SELECT * FROM orders FOR UPDATE")
    fence.protect(shop(init_command="SET lock_wait_timeout = 1", **options), "orders")


def test_data_needs_a_private_cluster_and_a_database_for_tests(empty):
    private = MysqlFence(LOCK, cluster="7e57" * 4 + "01" * 8)
    run(empty(), "CREATE DATABASE latest", "CREATE TABLE latest.orders LIKE orders")
    for_tests = empty()
    other = empty(database="latest")
    for db in (for_tests, other):
        private.install(db)
        private.protect(db, "orders")
    assert_protected(other)
    run(for_tests, "DELETE FROM orders", "COMMIT")
    private.admit(for_tests, holder(NEW))
    with pytest.raises(FenceError, match="STALE"):
        private.admit(for_tests, holder(OLD))
