"""Tests that a commit or a rollback that the caller didn't intend lets no stale write into SQLite."""

import contextlib
import sqlite3

import pytest
from common import CLUSTER, LOCK, NEW, OLD, blocks, holder

from palisade_locks.fence import FenceError, SqliteFence, StaleToken

fence = SqliteFence(LOCK, cluster=CLUSTER)
ROW_WRITES = [
    "UPDATE orders SET paid = 2",
    "REPLACE INTO orders VALUES (7, 2)",
    "INSERT INTO orders VALUES (7, 2) ON CONFLICT DO UPDATE SET paid = 2",
    "DELETE FROM orders",
]
VIRTUAL_WRITE = "INSERT INTO notes VALUES ('x')"
WRITES = [*ROW_WRITES, VIRTUAL_WRITE, "DROP TABLE orders", "CREATE TABLE later (a)", "PRAGMA user_version = 3"]
ROLL_BACK = "INSERT OR ROLLBACK INTO orders VALUES (7, 0)"


@pytest.fixture(params=["", None], ids=["implicit", "autocommit"])
def old(request, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "db", isolation_level=request.param)) as db:
        db.executescript("CREATE TABLE orders (id INTEGER PRIMARY KEY, paid); INSERT INTO orders VALUES (7, 0)")
        # In other modes, FTS5 keeps its read lock after a rollback, and the next holder could not claim.
        db.execute("PRAGMA journal_mode = WAL")
        db.execute("CREATE VIRTUAL TABLE notes USING fts5(body)")
        fence.create(db)
        yield db


@pytest.fixture
def new(old, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as db:
        yield db


@pytest.mark.parametrize("write", WRITES)
def test_block_cannot_leave_its_transaction(old, new, write):
    with pytest.raises(FenceError, match="tried to commit"), fence.transaction(old, holder(OLD)):
        old.executescript(write)
    with pytest.raises(FenceError, match="after its rollback"), fence.transaction(old, holder(OLD)):
        old.execute(write)
        with contextlib.suppress(sqlite3.IntegrityError):
            old.execute("INSERT OR ROLLBACK INTO palisade_marks VALUES ('', '', 0, NULL)")
        fence.claim(new, holder(NEW))
        before = list(new.iterdump())
        old.execute(write)
    assert list(new.iterdump()) == before
    with pytest.raises(StaleToken), fence.transaction(old, holder(OLD)):
        old.execute(write)
    with fence.transaction(old, holder(NEW)):
        old.execute(write)
    assert not old.in_transaction


@pytest.mark.parametrize("write", [*ROW_WRITES, VIRTUAL_WRITE])
def test_admit_guards_all_tables_by_default(old, new, write):
    old.execute("BEGIN")
    fence.admit(old, holder(OLD))
    old.executescript("UPDATE orders SET paid = 1")
    fence.claim(new, holder(NEW))
    with pytest.raises(sqlite3.IntegrityError):
        old.executescript(write)


def test_rollback_of_the_triggers_denies_writes(old):
    old.execute("BEGIN IMMEDIATE")
    fence.admit(old, holder(OLD))
    with pytest.raises(sqlite3.IntegrityError):
        old.execute(ROLL_BACK)
    with pytest.raises(sqlite3.DatabaseError, match="not authorized"):
        old.execute(ROW_WRITES[0])
    with fence.transaction(old, holder(OLD)):
        old.execute(ROW_WRITES[0])


def test_two_fences_share_a_table(old, new):
    for lock in ("a", "b"):
        with SqliteFence(lock, cluster=CLUSTER, capacity=2, tables=["orders"]).transaction(old, holder(OLD, lock, 1)):
            old.execute(ROW_WRITES[0])
    SqliteFence("b", cluster=CLUSTER, capacity=2).claim(new, holder(NEW, "b", 1))
    with pytest.raises(sqlite3.IntegrityError, match="no current token"):
        old.execute(ROW_WRITES[0])


@pytest.mark.parametrize("write", ROW_WRITES)
def test_sql_of_the_page_checks_each_write(old, new, write):
    old.executescript(blocks("sqlite.md")[0])
    fence.claim(new, holder(NEW + 1))
    with pytest.raises(sqlite3.IntegrityError, match="stale token"):
        old.executescript(write)
