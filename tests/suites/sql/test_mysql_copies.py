"""Tests dumps and replicas of a protected database."""

import os
import subprocess
from pathlib import Path

import databases
import pymysql
import pytest
from cluster import free_port
from common import NEW, OLD, holder
from mysql_common import ERRORS, IS_MARIADB, assert_protected, claim, client, fence, run, write

from palisade_locks.fence import FenceError, StaleToken

DUMP = "mariadb-dump" if IS_MARIADB else Path(os.environ["PALISADE_MYSQLD"]).with_name("mysqldump")
SOURCE = "master" if IS_MARIADB else "source"


def dump_and_restore(socket, shop, rights, *options):
    """Replaces the database with a dump that an account with these rights has made."""
    if not IS_MARIADB and not DUMP.exists():
        pytest.skip("this test needs the mysqldump of MySQL next to its mysqld")
    name = shop.name
    write(shop(), OLD)
    run(shop(), f"CREATE USER {name}", f"GRANT {rights} ON *.* TO {name}")
    own = [] if IS_MARIADB else ["--set-gtid-purged=OFF", "--no-tablespaces"]
    dump = subprocess.check_output([DUMP, "--no-defaults", "-S", socket, "-u", name, *own, *options, name], text=True)
    run(shop(), f"DROP DATABASE {name}", f"CREATE DATABASE {name}")
    assert client(socket, name, dump).stderr == ""


def assert_fences(db):
    assert_protected(db)
    with pytest.raises(StaleToken):
        claim(db, OLD - 1)
    write(db, NEW)


def test_dump_with_routines_restores_the_fence(socket, shop):
    dump_and_restore(socket, shop, "SELECT, TRIGGER", "--single-transaction", "--routines")
    assert_fences(shop())


def test_default_dump_refuses_writes_until_an_install(socket, shop):
    dump_and_restore(socket, shop, "ALL")
    with pytest.raises(ERRORS, match="palisade_require does not exist"):
        run(shop(autocommit=True), "DELETE FROM orders")
    fence.install(shop())
    assert_fences(shop())


def test_share_notices_a_dump_without_the_triggers(socket, shop):
    dump_and_restore(socket, shop, "SELECT, LOCK TABLES", "--routines")
    with pytest.raises(FenceError, match="orders lost its triggers"):
        write(shop(), NEW)


def connect(socket):
    return pymysql.connect(unix_socket=socket, user="root", autocommit=True)


def position(db):
    return run(db, "SHOW MASTER STATUS" if IS_MARIADB else "SHOW BINARY LOG STATUS")[0][:2]


@pytest.fixture(scope="module")
def pair():
    """Yields the sockets of a primary and of its replica."""
    port = free_port()
    with databases.mysql(port) as first, databases.mysql(server_id=2) as second:
        with connect(first) as primary, connect(second) as replica:
            settings = ", ".join(f"{SOURCE}_{name} = %s" for name in ("host", "port", "user", "log_file", "log_pos"))
            change = "CHANGE MASTER" if IS_MARIADB else "CHANGE REPLICATION SOURCE"
            run(replica, f"{change} TO {settings}", values=["127.0.0.1", port, "root", *position(primary)])
            run(replica, "SET GLOBAL binlog_format = MIXED", "START REPLICA")
        yield first, second


@pytest.mark.parametrize("log_format", ["ROW", "MIXED", "STATEMENT"])
def test_replica_gets_the_writes_and_the_fence(pair, log_format):
    name = f"shop_{log_format}"
    with connect(pair[0]) as db, connect(pair[1]) as replica:
        run(db, f"SET binlog_format = {log_format}", f"CREATE DATABASE {name}", f"USE {name}")
        run(db, "CREATE TABLE orders (id int PRIMARY KEY, body text)")
        fence.install(db)
        fence.protect(db, "orders")
        for row, (check, slot) in enumerate([(fence.share, 0), (fence.share, 0), (fence.admit, 0), (fence.share, 1)]):
            claim(db, OLD, slot)
            db.begin()
            check(db, holder(OLD, slot=slot))
            run(db, f"INSERT INTO orders (id) VALUES ({row})", "COMMIT")
        run(db, "UPDATE orders SET body = 'late'", "DELETE FROM orders WHERE id = 0")
        [(waited,)] = run(replica, f"SELECT {SOURCE}_pos_wait(%s, %s, 60)", values=position(db))
        assert waited not in (None, -1), run(replica, "SHOW REPLICA STATUS")
        run(replica, f"USE {name}")
        for table in ("orders", "palisade_marks", "palisade_protected"):
            assert run(replica, f"SELECT * FROM {table}") == run(db, f"SELECT * FROM {table}") != []
        assert_fences(replica)
