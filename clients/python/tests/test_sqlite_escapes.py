"""After `SqliteFence.admit`, a statement that no trigger sees must not overwrite a newer holder's data."""

import contextlib
import sqlite3

import pytest

from palisade_locks.fence import Sequencer, SqliteFence, StaleToken

CLUSTER = "0" * 32
OLD = 1
NEW = 2
CHANGES = [
    "DROP TABLE Reports",
    "ALTER TABLE reports RENAME TO last",
    "ALTER TABLE reports DROP COLUMN body",
    "DROP INDEX by_id",
    "CREATE TRIGGER skip BEFORE INSERT ON reports BEGIN SELECT RAISE(IGNORE); END",
]
WRITE = "INSERT INTO reports VALUES (1, 'old')"


@pytest.fixture(params=[[], ["reports"]], ids=["all", "named"])
def fence(request):
    return SqliteFence("reports", cluster=CLUSTER, tables=request.param)


@pytest.fixture
def old(tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "db")) as db:
        db.executescript("CREATE TABLE reports (id, body); CREATE INDEX by_id ON reports (id)")
        SqliteFence.create(db)
        yield db


@pytest.fixture
def new(old, tmp_path):
    with contextlib.closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as db:
        yield db


def holder(token):
    return Sequencer("reports", token, 0, False, "worker", "")


def assert_denied(db, sql):
    with pytest.raises(sqlite3.DatabaseError, match="not authorized|no current token"), db:
        db.execute(sql)


@pytest.mark.parametrize("change", CHANGES)
def test_schema_changes_need_a_current_token(fence, old, new, change):
    with old:
        fence.admit(old, holder(OLD))
    fence.claim(new, holder(NEW))
    assert_denied(old, change)
    old.execute("BEGIN")
    assert_denied(old, change)
    with pytest.raises(StaleToken):
        fence.admit(old, holder(OLD))
    assert_denied(old, change)
    with old:
        fence.admit(old, holder(NEW))
        old.execute(change)


@pytest.mark.parametrize("removal", CHANGES[:2])
@pytest.mark.parametrize(("begin", "commit"), [("BEGIN", "COMMIT"), ("SAVEPOINT a", "RELEASE a")])
@pytest.mark.parametrize("admits_again", [False, True])
def test_rebuilt_table_stays_fenced(fence, old, new, removal, begin, commit, admits_again):
    old.execute(begin)
    fence.admit(old, holder(OLD))
    for sql in (removal, "CREATE TABLE reports (id, body)", WRITE, commit):
        old.execute(sql)
    if admits_again:
        fence.admit(old, holder(OLD))
        old.executescript(WRITE)
    fence.claim(new, holder(NEW))
    assert_denied(old, WRITE)


def test_default_covers_later_tables_and_the_version(old, new):
    fence = SqliteFence("reports", cluster=CLUSTER)
    with old:
        fence.admit(old, holder(OLD))
    fence.claim(new, holder(NEW))
    new.execute("CREATE TABLE later (a)")
    for sql in ("DELETE FROM later", "PRAGMA user_version = 3", "DROP TABLE palisade_marks"):
        assert_denied(old, sql)


def test_harmless_script_still_runs(fence, old):
    fence.admit(old, holder(OLD))
    old.executescript(f"CREATE TABLE IF NOT EXISTS reports (a); CREATE TABLE log (a); {WRITE}; ANALYZE; VACUUM")
    old.executescript("CREATE INDEX by_body ON reports (body); CREATE TEMP TABLE t (a); DELETE FROM t; DROP TABLE t")


def test_current_holder_still_rebuilds_in_a_script(fence, old, new):
    fence.admit(old, holder(OLD))
    old.executescript(f"DROP TABLE reports; CREATE TABLE reports (id, body); {WRITE}")
    with old:
        old.execute(WRITE)
    fence.claim(new, holder(NEW))
    assert_denied(old, WRITE)
    assert new.execute("SELECT count(*) FROM reports").fetchone() == (2,)


def test_other_tables_stay_free(old):
    SqliteFence("reports", cluster=CLUSTER, tables=["reports"]).admit(old, holder(OLD))
    old.executescript("CREATE TABLE log (a); INSERT INTO log VALUES (1); DROP TABLE log")


def test_schema_is_free_after_the_release(client, name, old):
    with client.lock(name) as held, old:
        SqliteFence(name).admit(old, held)
    old.execute("DROP TABLE reports")


@pytest.mark.parametrize("undo", ["ROLLBACK", "ROLLBACK TO a", "INSERT OR ROLLBACK INTO reports (rowid) VALUES (1), (1)"])
def test_attached_connection_notices_that_its_triggers_are_gone(fence, old, new, undo):
    old.execute("SAVEPOINT a")
    with fence.attach(old, holder(OLD)):
        old.execute(WRITE)
        with contextlib.suppress(sqlite3.IntegrityError):
            old.execute(undo)
        old.commit()
        fence.claim(new, holder(NEW))
        assert_denied(old, WRITE)


def test_attached_connection_keeps_committed_triggers(fence, old):
    old.execute("BEGIN")
    with fence.attach(old, holder(OLD)):
        for sql in ("SAVEPOINT a", "ROLLBACK TO a", WRITE, "COMMIT", WRITE, "ROLLBACK", WRITE):
            old.execute(sql)


@pytest.mark.parametrize("removal", CHANGES[:2])
def test_attached_connection_notices_a_rebuilt_table(fence, old, new, removal):
    with fence.attach(old, holder(OLD)) as db:
        db.execute(removal)
        db.execute("CREATE TABLE reports (id, body)")
        fence.claim(new, holder(NEW))
        assert_denied(old, WRITE)
