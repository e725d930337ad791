"""Tests the Python fence for SQLite with unsafe settings, and with writes outside the checked transaction."""

import contextlib
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import pytest
from common import ADAPTERS, CLUSTER, LOCK, NEW, NOT_TOKENS, OLD, holder, released, releases_with
from releases import assert_kept

from palisade_locks.fence import FenceError, SqliteFence, StaleToken

fence = SqliteFence(LOCK, "it's", cluster=CLUSTER, tables=['my "orders"'])
TABLE = '"my ""orders"""'


@pytest.fixture
def connect(tmp_path):
    with contextlib.ExitStack() as stack:

        def connect(settings=""):
            db = stack.enter_context(contextlib.closing(sqlite3.connect(tmp_path / "db", timeout=30, check_same_thread=False)))
            db.executescript(settings)
            return db

        connect(f"CREATE TABLE {TABLE} AS SELECT '' AS body")
        yield connect


def write(db, token, body):
    with db:
        fence.admit(db, holder(token))
        db.execute(f"UPDATE {TABLE} SET body = ?", [body])


def setting(db, name):
    return db.execute(f"PRAGMA {name}").fetchone()[0]


def test_executescript_cannot_overwrite_a_newer_holder(connect):
    old, new = connect(), connect()
    fence.create(old)
    old.create_function("freeze", 0, lambda: write(new, NEW, "new"))
    with old:
        fence.admit(old, holder(OLD))
        old.executescript(f"UPDATE {TABLE} SET body = 'in time'")
    with pytest.raises(sqlite3.IntegrityError, match="no current token"), old:
        fence.admit(old, holder(OLD))
        old.executescript(f"SELECT freeze(); UPDATE {TABLE} SET body = 'old'")
    assert new.execute(f"SELECT body FROM {TABLE}").fetchall() == [("new",)]


def test_write_after_an_ignored_rejection_fails(connect):
    old = connect()
    fence.create(old)
    write(connect(), NEW, "new")
    with pytest.raises(StaleToken):
        fence.admit(old, holder(OLD))
    old.rollback()
    with pytest.raises(sqlite3.IntegrityError, match="no current token"):
        old.execute(f"DELETE FROM {TABLE}")


def test_default_settings_are_raised(connect):
    fence.create(connect())
    db = connect()
    db.text_factory = bytes
    write(db, OLD, "outside a transaction")
    assert (setting(db, "synchronous"), setting(db, "journal_mode")) == (3, b"delete")
    db = connect("BEGIN IMMEDIATE")
    write(db, OLD, "inside a transaction, as in Django")
    assert (setting(db, "synchronous"), setting(db, "journal_mode")) == (2, "truncate")


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        ("PRAGMA journal_mode = OFF", "journal_mode is OFF"),
        ("PRAGMA journal_mode = MEMORY", "journal_mode is MEMORY"),
        (f"BEGIN; DELETE FROM {TABLE}", "synchronous is not EXTRA"),
    ],
)
def test_error_names_the_unsafe_setting(connect, settings, named):
    fence.create(connect())
    with pytest.raises(FenceError, match=named):
        fence.admit(connect(settings), holder(OLD))


def test_values_that_are_no_tokens_are_refused(connect):
    db = connect()
    fence.create(db)
    for value in NOT_TOKENS:
        with pytest.raises(FenceError, match="MALFORMED"):
            fence.claim(db, holder(value))


def columns(schema):
    with contextlib.closing(sqlite3.connect(":memory:")) as db:
        db.executescript(schema)
        query = "SELECT printf('%s %d %s', t.name, c.cid, c.name) FROM sqlite_schema t, pragma_table_info(t.name) c"
        return [line for (line,) in db.execute(query)]


@pytest.mark.parametrize("release", releases_with("sqlite.sql"))
def test_a_new_database_has_the_tables_and_views_of_each_release(release):
    assert_kept(columns(released("sqlite.sql", release)), columns(SqliteFence.SCHEMA), "columns")


@pytest.mark.parametrize("release", releases_with("sqlite.sql"))
def test_upgrade_keeps_the_marks(connect, release):
    db = connect(released("sqlite.sql", release))
    write(db, NEW, "before")
    db.executescript((ADAPTERS / "sqlite_upgrade.sql").read_text())
    with pytest.raises(StaleToken):
        write(db, OLD, "old")
    with pytest.raises(sqlite3.IntegrityError, match="whole number"):
        db.execute("INSERT OR IGNORE INTO palisade_admit VALUES (?, ?, 0, NULL)", [CLUSTER, LOCK])


def test_only_one_of_several_workers_creates_the_marks(connect):
    def create(db):
        try:
            fence.create(db)
        except sqlite3.OperationalError as error:
            assert "already exists" in str(error)
            return False
        finally:
            write(db, NEW, "x" * 4_000_000)
        return True

    with ThreadPoolExecutor(4) as threads:
        assert sum(threads.map(create, [connect() for _ in range(4)])) == 1


def test_deferred_transactions_wait_for_each_other(connect):
    fence.create(connect())

    def work(db):
        for _ in range(30):
            db.execute("BEGIN")
            write(db, NEW, "new")

    with ThreadPoolExecutor(3) as threads:
        list(threads.map(work, [connect() for _ in range(3)]))
