"""What only the wrapper for Go does: it installs the SQL, passes on rows, and checks the settings of SQLite."""

import subprocess

import databases
import pytest
from actors import built
from cluster import free_port
from program import Program, insert, new_name

STORES = ["postgres", "mysql", "sqlite"]
NUMBERS = "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 49) SELECT 50 * a.i + b.i FROM n a, n b"


@pytest.fixture
def fresh(new_store):
    return new_store()


@pytest.mark.parametrize("kind", STORES)
def test_install_creates_the_marks_and_keeps_them(fresh, start, kind):
    if kind == "sqlite":
        fresh.db.executescript("DROP VIEW palisade_admit; DROP TABLE palisade_marks")
    elif kind == "mysql":
        name = fresh.address["database"]
        for statement in (f"DROP DATABASE {name}", f"CREATE DATABASE {name}", f"USE {name}"):
            fresh.sql(statement)
    else:
        fresh.sql("DROP SCHEMA public, palisade CASCADE; CREATE SCHEMA public")
    program = Program(start("go"), fresh)
    hold = program.lock()
    assert "Fence.Install" in program.actor.ask("execute", hold=hold.label, sql="SELECT 1")["message"]
    program.actor.do("install")
    hold.execute("SELECT 1")
    program.actor.do("install")
    assert fresh.marks() == [hold.token]
    hold.overtake()
    rejection = program.actor.ask("execute", hold=hold.label, sql="SELECT 1")["message"]
    assert f"the lowest accepted is {hold.token + 1000};" in rejection


@pytest.mark.parametrize("kind", STORES)
def test_long_and_several_results_arrive_whole(fresh, start, kind):
    hold = Program(start("go"), fresh, size=1).lock()
    assert sorted(map(int, hold.execute(NUMBERS))) == list(range(2500))
    if kind != "sqlite":
        assert hold.execute("SELECT 1 UNION ALL SELECT 2; SELECT 3, 4") == ["1", "2", "3"]


@pytest.mark.parametrize("kind", STORES)
def test_only_a_hidden_commit_is_refused(fresh, start):
    program = Program(start("go"), fresh)
    hold = program.lock()
    for way in program.actor.do("ways")["ways"]:
        fresh.sql("DELETE FROM orders")
        answer = program.actor.ask("write", hold=hold.label, way=way, id=1)
        assert answer.get("error") == ("refused" if "refused" in way else None), (way, answer)


@pytest.mark.parametrize("kind", ["postgres"])
def test_commit_of_a_failed_transaction_fails(fresh, start):
    db = Program(start("go"), fresh).lock().connect()
    db.begin()
    db.execute(insert(1))
    assert db.attempt("SELECT 1 / 0") == "database"
    assert db.fails("commit") == "database"


@pytest.mark.parametrize("kind", ["sqlite"])
@pytest.mark.parametrize(
    ("options", "wrapped", "plain"), [("", None, "fence"), ("&_sync=EXTRA", None, None), ("&_journal=OFF", "fence", "fence")]
)
def test_sqlite_must_keep_the_mark_in_a_crash(fresh, start, options, wrapped, plain):
    program = Program(start("go"), fresh, size=1, options=options)
    hold = program.lock()
    assert hold.attempt(insert(1)) == wrapped
    db = program.connect()
    assert db.fails("admit", hold=hold.label, patterns=hold.patterns) == "fence"
    assert db.fails("claim", hold=hold.label, patterns=hold.patterns) == wrapped
    db.begin()
    assert db.fails("admit", hold=hold.label, patterns=hold.patterns) == plain


@pytest.mark.parametrize("kind", ["postgres"])
def test_drivers_keep_their_features(fresh, cluster, server):
    port = free_port()
    environment = cluster.environment | fresh.variables | {"STANDBY_PORT": str(port)}
    with databases.postgres_standby(*server, port):
        subprocess.run([built("go") / "drivers", "-test.timeout=4m"], env=environment, check=True)


@pytest.mark.parametrize("kind", ["mysql"])
@pytest.mark.parametrize("has_claimed", [False, True])
@pytest.mark.parametrize("scoped", [False, True])
def test_replica_serves_only_read_only_transactions(fresh, start, has_claimed, scoped):
    user = new_name()
    fresh.sql(f"CREATE USER {user}@'127.0.0.1'")
    fresh.sql(f"GRANT ALL ON {fresh.address['database']}.* TO {user}@'127.0.0.1'")
    hold = Program(start("go"), fresh, scoped=scoped, user=user).lock()
    db = hold.connect()
    if has_claimed:
        db.execute("SELECT 1")
    fresh.sql("SET GLOBAL read_only = ON")
    try:
        assert "replica" in db.actor.ask("execute", hold=hold.label, sql="SELECT 1")["message"]
        db.begin()
        first, commit = db.attempt("SELECT 1"), db.fails("commit")
        # With a privileged definer, the check of a hold that has claimed passes, and only its commit fails.
        assert (first or commit) == "fence"
        assert fresh.marks() == [hold.token] * has_claimed
        db.execute("START TRANSACTION READ ONLY", "SELECT count(*) FROM orders", "COMMIT")
        db.begin(read_only=True)
        assert db.execute("SELECT count(*) FROM orders") == ["0"]
    finally:
        fresh.sql("SET GLOBAL read_only = OFF")
    assert db.attempt(insert(1)) == "database"
    db.do("rollback")
    db.execute(insert(2))
    assert (fresh.ids(), fresh.marks()) == ([2], [hold.token])


@pytest.mark.parametrize(
    ("kind", "begin"), [("postgres", "BEGIN; SELECT 1"), ("mysql", "SET autocommit = 0"), ("sqlite", "SAVEPOINT a")]
)
def test_block_finds_a_hidden_transaction(fresh, start, begin):
    program = Program(start("go"), fresh, scoped=True)
    db = program.connect()
    db.execute(begin, insert(1))
    db.within(program.lock()).execute(insert(2), "ROLLBACK")
    assert fresh.ids() == []


@pytest.mark.parametrize(("kind", "end"), [("postgres", "SELECT 1; COMMIT"), ("mysql", "TRUNCATE orders"), ("sqlite", "COMMIT")])
def test_block_finds_a_hidden_commit(fresh, start, end):
    program = Program(start("go"), fresh, scoped=True)
    db = program.connect()
    db.execute("BEGIN", end)
    db.within(program.lock()).execute(insert(1))
    db.within(program.lock()).execute(insert(2))
    assert fresh.ids() == [1, 2]


@pytest.mark.parametrize("kind", ["sqlite"])
def test_outermost_release_ends_the_check(fresh, start):
    hold = Program(start("go"), fresh, scoped=True).lock()
    db = hold.connect()
    db.execute("SAVEPOINT a", insert(1), "RELEASE a")
    hold.overtake()
    assert db.attempt(insert(2)) == "stale"
    assert fresh.ids() == [1]


@pytest.mark.parametrize("kind", ["mysql"])
def test_protect_replaces_the_triggers_of_another_lock(fresh, start):
    program = Program(start("go"), fresh, scoped=True)
    hold = program.lock()
    for name in ("other", hold.name, hold.name):
        program.actor.do("protect", patterns=[name], tables=["orders"], roles=[])
    hold.execute(insert(1))
    assert len(fresh.sql("SHOW TRIGGERS")) == 3
