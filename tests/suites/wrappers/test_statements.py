"""No statement through a wrapped pool skips the check. The table has no triggers, so only the wrapper protects it."""

import pytest
from program import Program, insert

SERVERS = ("postgres", "pgbouncer", "mysql")


@pytest.fixture(params=[False, True], ids=["constant", "block"])
def scoped(request):
    return request.param


def test_first_read_claims(program, store):
    hold = program.lock()
    assert hold.execute("SELECT count(*) FROM orders") == ["0"]
    assert hold.token in store.marks()


def test_lone_statement_is_committed_or_rejected(hold, store):
    hold.execute(insert(1))
    assert not hold.is_lost()
    hold.overtake()
    assert hold.attempt(insert(2)) == "stale"
    assert hold.is_lost()
    assert hold.attempt(insert(3)) in ("stale", "lost")
    assert store.ids() == [1]


def test_stale_claim_is_rejected(program):
    hold = program.lock()
    hold.overtake()
    assert hold.attempt("SELECT 1") == "stale"


def test_transactions_commit_and_roll_back(hold, store):
    db = hold.connect()
    for number, end in enumerate(["commit", "rollback", "commit"]):
        db.begin()
        db.execute(insert(number))
        db.do(end)
    db.execute(insert(3))
    assert store.ids() == [0, 2, 3]


@pytest.mark.parametrize("end", ["commit", "rollback"])
def test_each_transaction_is_checked(hold, store, end):
    db = hold.connect()
    db.begin()
    db.execute("SELECT 1")
    db.do(end)
    hold.overtake()
    assert (db.fails("begin", read_only=False) or db.attempt(insert(1))) == "stale"
    db.fails("commit")
    assert store.ids() == []


@pytest.mark.stores(*SERVERS)
def test_commit_after_a_swallowed_rejection_fails(hold):
    db = hold.connect()
    db.begin()
    hold.overtake()
    assert db.attempt(insert(1)) == "stale"
    assert db.fails("commit") == "stale"


def test_transaction_in_raw_sql_is_checked(hold, store):
    db = hold.connect()
    db.execute("BEGIN", insert(1), "ROLLBACK", "BEGIN", insert(2), "COMMIT")
    hold.overtake()
    assert (db.attempt("BEGIN") or db.attempt(insert(3))) == "stale"
    db.attempt("COMMIT")
    assert store.ids() == [2]


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", "/* done */ commit;"])
def test_raw_end_of_a_drivers_transaction_ends_the_check(hold, store, end):
    db = hold.connect()
    db.begin()
    db.execute("SELECT 1")
    if db.attempt(end) == "refused":
        db.do("rollback")
    hold.overtake()
    assert db.attempt(insert(1)) == "stale"
    db.fails("commit")
    assert store.ids() == []


@pytest.mark.stores(*SERVERS)
def test_chained_transaction_is_checked(hold, store):
    db = hold.connect()
    db.execute("BEGIN", insert(1), "COMMIT AND CHAIN")
    hold.overtake()
    assert db.attempt(insert(2)) == "stale"
    db.attempt("COMMIT")
    assert store.ids() == [1]


def test_savepoint_undoes_only_its_part(hold, store):
    db = hold.connect()
    db.begin()
    db.execute("SAVEPOINT a", insert(1), "ROLLBACK TO SAVEPOINT a", insert(2))
    db.do("commit")
    assert store.ids() == [2]


@pytest.mark.stores("postgres", "pgbouncer")
def test_rollback_to_a_savepoint_ends_the_check(hold, store):
    db = hold.connect()
    db.begin()
    db.execute("SAVEPOINT a", insert(1), "ROLLBACK TO SAVEPOINT a")
    hold.overtake()
    assert db.attempt(insert(2)) in ("stale", "database")
    db.fails("commit")
    assert store.ids() == []


@pytest.mark.parametrize("text", ["COMMIT; {}", "SELECT 1; ROLLBACK; {}", "BEGIN; {}; COMMIT"])
def test_text_that_ends_its_own_check_is_refused(hold, store, text):
    assert hold.attempt(text.format(insert(1))) == "refused"
    assert store.ids() == []


def test_words_in_quotes_and_comments_stay_text(hold, store):
    hold.execute("INSERT INTO orders VALUES (1, '; COMMIT; it''s') /* ; ROLLBACK */")
    assert store.sql("SELECT body FROM orders") == ["; COMMIT; it's"]


@pytest.mark.stores("mysql")
@pytest.mark.parametrize(
    "sql", ["TRUNCATE orders", "DROP TABLE orders", "CALL work()", "/*!50000 TRUNCATE orders */", "SET autocommit = 1"]
)
def test_statement_that_commits_implicitly_is_refused(hold, store, sql):
    hold.execute(insert(1))
    assert hold.attempt(sql) == "refused"
    assert store.ids() == [1]


@pytest.mark.stores("postgres", "pgbouncer", "sqlite")
def test_stale_ddl_is_rejected(hold, store):
    hold.overtake()
    assert hold.attempt("DROP TABLE orders") == "stale"
    assert store.ids() == []


@pytest.mark.stores("postgres")
def test_procedure_cannot_commit(hold, store):
    assert hold.attempt(f"DO $$ BEGIN COMMIT; {insert(1)}; END $$") == "refused"
    assert store.ids() == []


@pytest.mark.stores("sqlite")
def test_silent_rollback_ends_the_check(hold, store):
    store.sql("CREATE TABLE IF NOT EXISTS names (name text NOT NULL)")
    db = hold.connect()
    db.begin()
    assert db.attempt("INSERT OR ROLLBACK INTO names VALUES (NULL)") == "database"
    hold.overtake()
    assert db.attempt(insert(1))
    db.fails("commit")
    assert store.ids() == []


def test_failed_statement_leaves_the_connection_usable(hold, store):
    db = hold.connect()
    assert db.attempt("INSERT INTO missing VALUES (1)") == "database"
    db.execute(insert(1))
    assert store.ids() == [1]
    assert not hold.is_lost()


@pytest.mark.stores("postgres", "pgbouncer")
def test_isolation_level_can_be_set_first(hold):
    db = hold.connect()
    db.begin()
    assert db.execute("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", insert(1), "SHOW transaction_isolation") == ["serializable"]
    db.do("commit")


@pytest.mark.stores(*SERVERS)
def test_read_only_transaction_reads_after_a_claim(program, store):
    hold = program.lock()
    db = hold.connect()
    db.execute("START TRANSACTION READ ONLY")
    assert db.execute("SELECT count(*) FROM orders") == ["0"]
    assert hold.token in store.marks()
    assert db.attempt(insert(1)) == "database"
    db.execute("ROLLBACK")
    db.begin(read_only=True)
    assert db.execute("SELECT count(*) FROM orders") == ["0"]
    db.do("commit")
    db.execute(insert(2))
    assert store.ids() == [2]


@pytest.mark.stores("postgres")
@pytest.mark.parametrize("reset", ["RESET transaction_read_only", 'SET LOCAL "transaction_read_only" TO DEFAULT'])
def test_read_only_transaction_cannot_become_a_stale_writer(hold, store, reset):
    db = hold.connect()
    db.begin(read_only=True)
    hold.overtake()
    assert db.attempt(f"{reset}; {insert(1)}") or db.fails("commit")
    db.fails("commit")
    assert store.ids() == []


WRITE_ANYWAY = f"""CREATE OR REPLACE FUNCTION write_anyway() RETURNS int LANGUAGE plpgsql AS $$ BEGIN
    RESET transaction_read_only; {insert(1)}; RETURN 1;
END $$"""


@pytest.mark.stores("postgres")
@pytest.mark.parametrize("end", ["driver", "COMMIT", "COMMIT AND CHAIN"])
@pytest.mark.parametrize("query", ["SELECT write_anyway()", "SELECT lo_create(0)"])
def test_function_cannot_write_in_a_stale_read_only_transaction(hold, store, query, end):
    """Before PostgreSQL 16, both functions can write there."""
    store.sql(WRITE_ANYWAY)
    large_objects = store.sql("SELECT count(*) FROM pg_largeobject_metadata")
    db = hold.connect()
    if end == "driver":
        db.begin(read_only=True)
    else:
        db.execute("START TRANSACTION READ ONLY")
    hold.overtake()
    assert db.attempt(query) or (db.fails("commit") if end == "driver" else db.attempt(end))
    db.close()
    assert store.ids() == []
    assert store.sql("SELECT count(*) FROM pg_largeobject_metadata") == large_objects


@pytest.mark.stores("postgres")
def test_lone_function_cannot_write_in_a_stale_read_only_session(language, store, start):
    store.sql(WRITE_ANYWAY)
    # The setting stays on the connection, so this test needs a pool of its own.
    hold = Program(start(language), store).lock()
    db = hold.connect()
    db.execute("SET default_transaction_read_only = on", "SELECT count(*) FROM orders")
    hold.overtake()
    assert db.attempt("SELECT write_anyway()")
    assert store.ids() == []


@pytest.mark.stores("mysql")
def test_read_only_mode_cannot_end_after_the_check(language, store, start, scoped):
    hold = Program(start(language), store, scoped=scoped).lock()
    db = hold.connect()
    db.execute("SELECT 1")
    db.begin()
    db.attempt("SET SESSION TRANSACTION READ ONLY")
    hold.overtake()
    db.attempt("SELECT 1")
    db.attempt("SET SESSION TRANSACTION READ WRITE")
    assert db.attempt(insert(1))
    db.fails("commit")
    assert store.ids() == []


@pytest.mark.stores("postgres", "mysql", "sqlite")
@pytest.mark.parametrize("scoped", [False])
def test_no_other_way_skips_the_check(program, store):
    actor = program.actor
    ways = actor.do("ways")["ways"]
    if store.kind == "mysql" and "MariaDB" not in store.sql("SELECT version()")[0]:
        ways = [way for way in ways if way != "returning"]
    if store.kind == "mysql":
        # Some ways call it. A driver may look it up before the wrapper sees the call.
        store.sql(f"CREATE PROCEDURE IF NOT EXISTS work() {insert(3)}")
    assert ways
    for way in ways:
        store.sql("DELETE FROM orders")
        hold = program.lock()
        current = actor.ask("write", hold=hold.label, way=way, id=1)
        assert (current.get("error"), store.ids()) in [(None, [1]), ("refused", [])], (way, current)
        written = store.ids()
        hold.overtake()
        stale = actor.ask("write", hold=hold.label, way=way, id=2)
        assert (stale.get("error"), store.ids()) == (current.get("error", "stale"), written), (way, stale)
