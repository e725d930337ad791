"""What the tests of MySQL and MariaDB share."""

import contextlib
import os
import subprocess

import mysql.connector
import pymysql
import pytest
from common import CLUSTER, LOCK, holder, released

from palisade_locks.fence import MysqlFence

IS_MARIADB = "PALISADE_MYSQLD" not in os.environ
ERRORS = (pymysql.Error, mysql.connector.Error)
LEVELS = ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"]
fence = MysqlFence(LOCK, cluster=CLUSTER, capacity=2)


def close(db):
    with contextlib.suppress(*ERRORS):
        db.close()


def run(db, *statements, values=None):
    with contextlib.closing(db.cursor()) as cursor:
        for statement in statements:
            cursor.execute(statement, values)
            rows = [tuple(row) for row in cursor.fetchall()] if cursor.description else None
    return rows


def claim(db, token, slot=0):
    fence.claim(db, holder(token, slot=slot))
    db.commit()


def write(db, token):
    """Claims, and then writes in a checked transaction."""
    claim(db, token)
    db.begin()
    fence.share(db, holder(token))
    run(db, f"UPDATE orders SET body = '{token}'", "COMMIT")


def assert_protected(db):
    with pytest.raises(ERRORS, match="no current token"):
        run(db, "INSERT INTO orders (id) VALUES (99)")
    db.rollback()


def protect(db, table="orders", lock=LOCK, events=("INSERT", "UPDATE", "DELETE")):
    require = f"CALL palisade_require('{CLUSTER}', '{lock}')"
    for event in events:
        run(db, f"CREATE TRIGGER {table}_{event} BEFORE {event} ON {table} FOR EACH ROW {require}")


def client(socket, database, text, user="root"):
    """Runs SQL with the command-line client."""
    command = ["mariadb", "--no-defaults", "-u", user, "-S", socket, database]
    return subprocess.run(command, input=text, capture_output=True, text=True)


def install_release(socket, connect, release):
    installed = client(socket, connect.name, released("mysql.sql", release))
    assert installed.returncode == 0, installed.stderr
