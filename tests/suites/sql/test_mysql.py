"""Tests mysql.sql, `MysqlFence` and their page, on MariaDB or on MySQL."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import mysql.connector
import pymysql
import pytest
from cluster import PROGRAM, Cluster
from common import ADAPTERS, CLUSTER, LOCK, NEW, NOT_TOKENS, OLD, blocks, holder, releases_with
from mysql_common import ERRORS, IS_MARIADB, client, fence, install_release, protect, run
from releases import assert_kept

from palisade_locks.fence import FenceError, MysqlFence, StaleToken

pytestmark = pytest.mark.filterwarnings("ignore:palisade. found no trigger")


@pytest.fixture(params=[pymysql, mysql.connector], ids=lambda driver: driver.__name__)
def connect(request, empty):
    fence.create(empty(request.param))
    return lambda **options: empty(request.param, **options)


def write(db, token, body):
    fence.admit(db, holder(token))
    run(db, "UPDATE orders SET body = %s", values=[body])
    db.commit()


@pytest.mark.parametrize("isolation", ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ"])
def test_claim_rejects_the_holder_with_an_older_snapshot(connect, isolation):
    old, new = connect(), connect()
    run(old, f"SET SESSION TRANSACTION ISOLATION LEVEL {isolation}")
    write(old, OLD, "old")
    run(old, "SELECT * FROM palisade_marks", "INSERT INTO orders (id) VALUES (8)")
    fence.claim(new, holder(NEW))
    new.commit()
    with pytest.raises(StaleToken) as caught:
        fence.admit(old, holder(OLD))
    assert (caught.value.presented, caught.value.lowest_accepted) == (OLD, NEW)
    old.commit()
    write(new, NEW, "x" * 4_000_000)
    assert run(new, "SELECT id, length(body) FROM orders") == [(7, 4_000_000)]


def test_admit_excludes_others_until_the_transaction_ends(connect):
    first, other = connect(), connect()
    run(other, "SET innodb_lock_wait_timeout = 1")
    fence.admit(first, holder(NEW))
    with pytest.raises(FenceError, match="CONTENDED"):
        fence.claim(other, holder(NEW))
    fence.admit(other, holder(OLD, slot=1))
    first.rollback()
    fence.admit(other, holder(OLD))


def test_admit_needs_a_transaction_but_claim_does_not(connect):
    db = connect(autocommit=True)
    with pytest.raises(FenceError, match="outside a transaction"):
        fence.admit(db, holder(OLD))
    fence.claim(db, holder(NEW))
    run(db, "START TRANSACTION")
    write(db, NEW, "new")


def test_triggers_fence_writes_outside_the_checked_transaction(connect):
    old, new = connect(), connect()
    protect(old)

    def assert_fenced(db):
        for statement in ("INSERT INTO orders (id) VALUES (8)", "UPDATE orders SET body = 'old'", "DELETE FROM orders"):
            with pytest.raises(ERRORS, match="no current token"):
                run(db, statement)
        db.rollback()

    assert_fenced(old)
    write(old, OLD, "old")
    fence.admit(old, holder(OLD))
    # This statement commits implicitly.
    run(old, "CREATE TABLE other (id int)", "SELECT * FROM palisade_marks")
    fence.claim(new, holder(NEW))
    new.commit()
    assert_fenced(old)
    assert_fenced(new)
    write(new, NEW, "new")
    # A service uses one connection for several holders, and ignores a rejection.
    with pytest.raises(StaleToken):
        fence.admit(new, holder(OLD))
    assert_fenced(new)
    assert run(old, "SELECT body FROM orders") == [("new",)]


def test_values_that_are_no_tokens_are_refused_without_strict_mode(empty):
    db = empty(sql_mode="ANSI_QUOTES")
    fence.create(db)
    for value in NOT_TOKENS:
        with pytest.raises(FenceError, match="MALFORMED"):
            fence.claim(db, holder(value))
    tokens = ["NULL", "'NaN'", "'12abc'", "''", "'41\\n'", "41.5", "1.7974911501001E+15", "0", "-1", str(2**53), str(2**70)]
    for arguments in [
        *(f"'a', 0, {token}" for token in tokens),
        "'a', -1, 41",
        "'a', 'x', 41",
        "NULL, 0, 41",
        "repeat('a', 513), 0, 41",
    ]:
        with pytest.raises(pymysql.Error, match="30400"):
            run(db, f"CALL palisade_claim('{CLUSTER}', {arguments})")
    assert run(db, "SELECT count(*) FROM palisade_marks") == [(0,)]


def test_names_are_exact_in_each_character_set(empty):
    names = ["ü", "Ü", "u", "ü ", "it's \\ 100%", "a" * 512]
    named = MysqlFence(*names, cluster=CLUSTER)
    db = empty(autocommit=True)
    named.create(db)
    for number, name in enumerate(names):
        named.claim(db, holder(NEW - number, name))
    with pytest.raises(StaleToken):
        named.claim(empty(charset="latin1"), holder(OLD, "ü"))


@pytest.mark.parametrize(
    ("change", "undo", "named"),
    [
        ("SET GLOBAL innodb_flush_log_at_trx_commit = 2", "SET GLOBAL innodb_flush_log_at_trx_commit = 1", "innodb_flush_log"),
        ("SET GLOBAL sync_binlog = 0", "SET GLOBAL sync_binlog = 1", "sync_binlog is not 1"),
        ("ALTER TABLE palisade_marks ENGINE = MyISAM", "DO 0", "ENGINE of palisade_marks"),
        ("DROP TABLE palisade_marks", "DO 0", "no high-water marks"),
    ],
)
def test_error_names_the_unsafe_setting(connect, change, undo, named):
    db = connect()
    run(db, change)
    try:
        for _ in range(2):
            with pytest.raises(FenceError, match=named):
                fence.admit(db, holder(NEW))
    finally:
        run(db, undo)


def test_only_one_of_several_workers_creates_the_marks(empty):
    def create(db):
        try:
            fence.create(db)
        except pymysql.OperationalError as error:
            assert "already exists" in str(error)
            return False
        finally:
            write(db, NEW, "new")
        return True

    with ThreadPoolExecutor(4) as threads:
        assert sum(threads.map(create, [empty() for _ in range(4)])) == 1


def test_timeout_of_the_page_ends_a_frozen_transaction(connect):
    frozen, successor = connect(), connect()
    if IS_MARIADB:
        write(frozen, OLD, "first")
        assert run(frozen, "SELECT @@idle_write_transaction_timeout") == [(30,)]
    run(frozen, f"SET SESSION {'idle_write_transaction_timeout' if IS_MARIADB else 'wait_timeout'} = 3")
    fence.admit(frozen, holder(OLD))
    run(frozen, "UPDATE orders SET body = 'old'")
    write(successor, NEW, "new")
    with pytest.raises(ERRORS):
        frozen.commit()
    assert run(successor, "SELECT body FROM orders") == [("new",)]


def test_sql_of_the_page_works(socket, empty):
    run(empty(), "CREATE USER job")
    protection, claim, check, restore = blocks("mysql.md")
    for text in [(ADAPTERS / "mysql.sql").read_text(), protection.replace("shop.", f"{empty.name}.")]:
        result = client(socket, empty.name, text)
        assert result.returncode == 0, result.stderr
    result = client(socket, empty.name, claim + check + restore, user="job")
    assert result.returncode == 0, result.stderr
    for statement in ("TRUNCATE orders", "DROP TABLE orders", "ALTER TABLE orders DROP paid", "DROP TRIGGER orders_update"):
        error = client(socket, empty.name, statement, user="job").stderr
        assert "denied" in error or "do not have the SUPER privilege" in error
    assert run(empty(), "SELECT paid FROM orders") == [(1,)]
    assert "PF412" in client(socket, empty.name, check.replace(str(NEW), str(OLD))).stderr
    assert "PF428" in client(socket, empty.name, "DELETE FROM orders").stderr


JOB = """
import os, signal, sys, pymysql
from palisade_locks.fence import MysqlFence, Sequencer, StaleToken
fence = MysqlFence(os.environ["PALISADE_LOCK"], cluster=sys.argv[3])
held = Sequencer(os.environ["PALISADE_LOCK"], int(os.environ["PALISADE_TOKEN"]), 0, False, "", os.environ["PALISADE_SEQUENCER"])
db = pymysql.connect(unix_socket=sys.argv[1], user="root", database=sys.argv[2])
fence.claim(db, held)
db.commit()
if os.environ["PALISADE_DRILL"] == "first":
    os.kill(0, signal.SIGSTOP)
try:
    fence.admit(db, held)
except StaleToken:
    sys.exit(4)
db.cursor().execute("UPDATE orders SET body = %s", [os.environ["PALISADE_DRILL"]])
db.commit()
"""


def test_drill_passes(socket, empty):
    fence.create(empty())
    with Cluster() as cluster:
        job = [sys.executable, "-c", JOB, socket, empty.name, cluster.call("get_status")["cluster_id"]]
        command = [PROGRAM, "drill", LOCK, "--after", "60s", "--rejected-exit-code", "4", "--", *job]
        result = subprocess.run(command, env=cluster.environment, capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stdout + result.stderr
    assert run(empty(), "SELECT body FROM orders") == [("second",)]


DJANGO = """
import sys, django, pymysql
pymysql.install_as_MySQLdb()
from django.conf import settings
from django.db import connection, transaction
from common import CLUSTER, LOCK, NEW, OLD, holder
from palisade_locks.fence import MysqlFence, StaleToken
database = {"ENGINE": "django.db.backends.mysql", "HOST": sys.argv[1], "NAME": sys.argv[2], "USER": "root"}
settings.configure(DATABASES={"default": database})
django.setup()
fence = MysqlFence(LOCK, cluster=CLUSTER)
fence.create(connection)
for token in (NEW, OLD):
    try:
        with transaction.atomic():
            fence.admit(connection, holder(token))
        print("accepted")
    except StaleToken:
        print("stale")
"""


def test_fence_accepts_the_connection_of_django(socket, empty):
    result = subprocess.run([sys.executable, "-c", DJANGO, socket, empty.name], capture_output=True, text=True, timeout=120)
    assert result.stdout.split() == ["accepted", "stale"], result.stderr


def interface(db):
    """Lists the parameters of the procedures, and the columns of the marks."""
    parameters = """SELECT concat_ws(' ', specific_name, group_concat(parameter_mode, ' ', data_type ORDER BY ordinal_position))
        FROM information_schema.parameters WHERE specific_schema = database() GROUP BY specific_name"""
    columns = """SELECT concat_ws(' ', table_name, column_name, data_type) FROM information_schema.columns
        WHERE table_schema = database() AND table_name LIKE 'palisade%'"""
    return [line for (line,) in run(db, parameters) + run(db, columns)]


@pytest.mark.parametrize("release", releases_with("mysql.sql"))
def test_a_new_database_has_the_procedures_of_each_release(socket, empty, release):
    install_release(socket, empty, release)
    offered = interface(empty(autocommit=True))
    run(empty(), f"DROP DATABASE {empty.name}", f"CREATE DATABASE {empty.name}")
    fence.create(empty())
    assert_kept(offered, interface(empty()), "procedures and columns")


@pytest.mark.parametrize("release", releases_with("mysql.sql"))
def test_marks_and_triggers_of_each_release_still_reject(socket, empty, release):
    install_release(socket, empty, release)
    protect(empty())
    run(empty(), f"CALL palisade_claim('{CLUSTER}', '{LOCK}', 0, {NEW})", "COMMIT")
    with pytest.raises(StaleToken):
        write(empty(), OLD, "old")
    with pytest.raises(ERRORS, match="palisade"):
        run(empty(autocommit=True), "UPDATE orders SET body = 'unchecked'")
    write(empty(), NEW, "new")
    assert run(empty(), "SELECT body FROM orders") == [("new",)]
