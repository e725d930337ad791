"""Tests the token that a connection carries, with each statement of PostgreSQL that can change data."""

import psycopg
import pytest
from common import CLUSTER, LOCK, NEW, OLD, hold, holder

from palisade_locks.fence import PostgresFence

fence = PostgresFence(LOCK, "other", cluster=CLUSTER, capacity=2)
TABLES = """CREATE TABLE customers (id int PRIMARY KEY); INSERT INTO customers VALUES (1);
    CREATE TYPE mood AS ENUM ('fine');
    CREATE TABLE orders (shard int UNIQUE, body text, customer int REFERENCES customers ON DELETE CASCADE, mood mood)
        PARTITION BY LIST (shard);
    CREATE TABLE early PARTITION OF orders FOR VALUES IN (1, 3);
    CREATE VIEW shown AS SELECT shard FROM orders;
    CREATE FUNCTION wipe() RETURNS void LANGUAGE sql SECURITY DEFINER AS 'DELETE FROM orders';
    CREATE PROCEDURE wipe_later() LANGUAGE plpgsql AS $$ BEGIN DELETE FROM orders; END $$;
    INSERT INTO orders VALUES (1, 'kept', 1)"""
WRITES = [
    "INSERT INTO orders VALUES (3)",
    "INSERT INTO late VALUES (2)",
    "INSERT INTO orders VALUES (1) ON CONFLICT (shard) DO UPDATE SET body = 'old'",
    "UPDATE orders SET body = 'old'",
    "UPDATE early SET body = 'old'",
    "UPDATE shown SET shard = 3",
    "DELETE FROM orders",
    "DELETE FROM customers",
    "MERGE INTO orders USING (SELECT 1 AS shard) AS s ON true WHEN MATCHED THEN DELETE",
    "COPY orders (shard) FROM STDIN",
    "COPY late (shard) FROM STDIN",
    "TRUNCATE orders",
    "TRUNCATE late",
    "TRUNCATE customers CASCADE",
    "WITH gone AS (DELETE FROM orders RETURNING *) SELECT * FROM gone",
    "EXPLAIN ANALYZE DELETE FROM orders",
    "SELECT wipe()",
    "CALL wipe_later()",
    "SET LOCAL session_replication_role = replica; DELETE FROM orders",
    "ALTER TABLE orders DROP COLUMN body",
    "ALTER TABLE orders ALTER body TYPE text USING 'old'",
    "ALTER TABLE orders RENAME body TO old",
    "ALTER TABLE orders DETACH PARTITION early",
    "ALTER TABLE orders ALTER body TYPE varchar",
    "ALTER TABLE orders RENAME TO old",
    "DO $$ BEGIN ALTER TABLE orders RENAME TO old; END $$",
    "DO $$ BEGIN EXECUTE 'ALTER TABLE orders ADD more int; DROP TABLE early'; END $$",
    "ALTER INDEX orders RENAME TO old",
    "ALTER TABLE orders SET SCHEMA public",
    "ALTER SCHEMA data RENAME TO old",
    "ALTER TABLE early SET UNLOGGED",
    "CREATE TABLE more (LIKE orders); INSERT INTO more VALUES (9); ALTER TABLE orders ATTACH PARTITION more FOR VALUES IN (9)",
    "SET LOCAL session_replication_role = replica; DROP TABLE early",
    "DROP TABLE orders CASCADE",
    "DROP TYPE mood CASCADE",
    "DROP SCHEMA data CASCADE",
]
OTHER_DDL = [
    "CREATE TABLE more ()",
    "CREATE INDEX ON orders (body)",
    "DROP VIEW shown",
    "GRANT ALL ON orders TO app",
    "ALTER TABLE early DISABLE TRIGGER ALL",
    "ALTER TABLE early SET (autovacuum_vacuum_scale_factor = 0.01), REPLICA IDENTITY FULL, OWNER TO app",
    "ALTER TABLE orders ADD chance float DEFAULT random(), ADD CHECK (shard > 0), ALTER body SET NOT NULL",
    "ALTER TABLE orders DROP CONSTRAINT orders_shard_key, ENABLE ROW LEVEL SECURITY",
    "ALTER TYPE mood RENAME TO temper",
    "ALTER SCHEMA data OWNER TO app",
    "CREATE TABLE more (LIKE orders); ALTER TABLE orders ATTACH PARTITION more FOR VALUES IN (9)",
    "CREATE TABLE more PARTITION OF orders DEFAULT; ALTER TABLE orders DETACH PARTITION more; DROP TABLE more",
]


def protect(db, table="orders", *roles):
    db.execute("SELECT palisade_fence(%s, %s, %s, %s)", [table, CLUSTER, [LOCK], list(roles)])


@pytest.fixture
def admin(connect):
    db = connect()
    fence.create(db)
    db.execute(f"""CREATE SCHEMA data; GRANT ALL ON SCHEMA data TO PUBLIC; SET search_path = data, public;
        ALTER DATABASE {db.info.dbname} SET search_path = data, public; {TABLES}""")
    protect(db)
    db.execute("CREATE TABLE late PARTITION OF orders FOR VALUES IN (2)")
    fence.claim(db, holder(OLD))
    return db


def run(db, statement):
    if statement.startswith("MERGE") and db.info.server_version < 150000:
        statement = "DELETE FROM orders"
    if not statement.startswith("COPY"):
        db.execute(statement)
        return
    with db.cursor().copy(statement) as copy:
        copy.write("2\n")


def state_of(db, statement):
    """Returns the SQLSTATE with which a statement fails, or `None`. It changes nothing."""
    try:
        with db.transaction(force_rollback=True):
            run(db, statement)
    except psycopg.Error as error:
        return error.sqlstate
    return None


def states_of(db, statements):
    return {statement: state_of(db, statement) for statement in statements}


def test_current_token_may_run_each_statement(admin, connect):
    statements = WRITES + OTHER_DDL
    assert states_of(connect(hold=hold(OLD)), statements) == dict.fromkeys(statements)


def test_connection_without_a_token_is_refused(admin):
    assert states_of(admin, WRITES) == dict.fromkeys(WRITES, "PF428")
    assert states_of(admin, OTHER_DDL) == dict.fromkeys(OTHER_DDL)


@pytest.mark.parametrize("level", ["READ UNCOMMITTED", "READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"])
def test_stale_token_is_rejected_at_each_level(admin, connect, level):
    statements = WRITES + OTHER_DDL
    stale, with_snapshot, with_savepoint = (connect(hold=hold(OLD)) for _ in range(3))
    stale.execute(f"SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL {level}")
    with_snapshot.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT * FROM orders")
    with_savepoint.execute(f"BEGIN ISOLATION LEVEL {level}; SAVEPOINT before; UPDATE orders SET body = 'old'; ROLLBACK TO before")
    fence.claim(admin, holder(NEW))
    late = "PF412" if level.startswith("READ") else "40001"
    assert states_of(with_snapshot, statements) == dict.fromkeys(statements, late)
    with_snapshot.execute("ROLLBACK")
    assert states_of(with_savepoint, statements) == dict.fromkeys(statements, late)
    with_savepoint.execute("ROLLBACK")
    assert states_of(stale, statements) == dict.fromkeys(statements, "PF412")


def test_procedure_is_checked_again_after_its_commit(admin, connect):
    admin.execute(f"""CREATE PROCEDURE twice() LANGUAGE plpgsql AS $$ BEGIN
        UPDATE orders SET body = 'first'; COMMIT;
        PERFORM palisade_claim('{CLUSTER}', '{LOCK}', 0, {NEW}); COMMIT;
        UPDATE orders SET body = 'second';
    END $$""")
    with pytest.raises(psycopg.Error, match="stale token"):
        connect(hold=hold(OLD)).execute("CALL twice()")
    assert admin.execute("SELECT body FROM orders").fetchall() == [("first",)]


def test_concurrent_ddl_works_only_with_a_current_token(admin, connect):
    db = connect(hold=hold(OLD))
    db.execute("CREATE INDEX CONCURRENTLY one ON early (body)")
    db.execute("CREATE INDEX CONCURRENTLY two ON early (body)")
    db.execute("DROP INDEX CONCURRENTLY one")
    fence.claim(admin, holder(NEW))
    with pytest.raises(psycopg.Error, match="stale token"):
        db.execute("DROP INDEX CONCURRENTLY two")
    assert admin.execute("SELECT indisvalid FROM pg_index WHERE indexrelid = 'two'::regclass").fetchone() == (True,)


def test_triggers_stay_on_after_disable_trigger_all(admin, connect):
    connect(hold=hold(OLD)).execute("ALTER TABLE orders DISABLE TRIGGER ALL; ALTER TABLE early DISABLE TRIGGER ALL")
    assert set(states_of(admin, ["DELETE FROM orders", "DELETE FROM early", "TRUNCATE early"]).values()) == {"PF428"}


def test_only_the_first_value_of_the_setting_counts(admin, connect):
    fence.claim(admin, holder(NEW))
    for db, state in [(connect(), "PF428"), (connect(hold=hold(OLD)), "PF412")]:
        db.execute(f"SET palisade.hold = '{hold(NEW)}'")
        assert state_of(db, "DELETE FROM orders") == state


def test_token_of_another_lock_or_cluster_is_named(admin, connect):
    for value, name in [(hold(OLD, "other"), "other"), (hold(OLD, cluster="02" * 16), f"{LOCK} of another cluster")]:
        with pytest.raises(psycopg.Error, match=f"this connection has the token of {name}"):
            connect(hold=value).execute("DELETE FROM orders")


def test_each_slot_of_a_connection_must_be_current(admin, connect):
    fence.claim(admin, holder(OLD, slot=1))
    db = connect(hold=f"{hold(OLD)},{hold(OLD, slot=1)},{hold(OLD, 'other')}")
    assert state_of(db, "DELETE FROM orders") is None
    fence.claim(admin, holder(NEW, slot=1))
    assert state_of(db, "DELETE FROM orders") == "PF412"


def test_row_trigger_checks_each_rule_of_a_transaction(admin, connect):
    admin.execute("CREATE TABLE parent (body text); CREATE TABLE child () INHERITS (parent); INSERT INTO child VALUES ('kept')")
    admin.execute(f"SELECT palisade_fence('child', '{CLUSTER}', ARRAY['other'])")
    assert state_of(connect(hold=hold(OLD)), "DELETE FROM orders; DELETE FROM parent") == "PF428"
    assert state_of(admin, "ALTER TABLE parent DROP COLUMN body") == "PF428"


@pytest.mark.parametrize("function", ["palisade_fence('plain', %s, ARRAY[%s])", "palisade_protect('plain', %s, %s)"])
def test_first_child_of_a_table_is_protected(connect, function):
    db = connect()
    fence.create(db)
    db.execute("CREATE TABLE plain (body text)")
    db.execute(f"SELECT {function}", [CLUSTER, LOCK])
    db.execute("CREATE TABLE child () INHERITS (plain); CREATE SCHEMA more CREATE TABLE child () INHERITS (public.plain)")
    writes = ["INSERT INTO child VALUES ('old')", "TRUNCATE child", "INSERT INTO more.child VALUES ('old')"]
    assert states_of(db, writes) == dict.fromkeys(writes, "PF428")


def test_only_the_named_role_needs_a_token(admin, connect):
    name = admin.info.dbname
    admin.execute(f"""CREATE ROLE job_{name} LOGIN; CREATE ROLE member_{name} LOGIN IN ROLE job_{name};
        GRANT ALL ON ALL TABLES IN SCHEMA data TO PUBLIC""")
    connect(hold=hold(OLD)).execute(f"ALTER TABLE orders OWNER TO job_{name}; ALTER TABLE early OWNER TO job_{name}")
    protect(admin, "orders", f"job_{name}")
    writes = ["DELETE FROM orders", "DELETE FROM customers", "SELECT wipe()"]
    for db in (admin, connect("app"), connect(f"job_{name}", hold=hold(OLD))):
        assert states_of(db, writes) == dict.fromkeys(writes)
    as_job = connect()
    as_job.execute(f"SET ROLE job_{name}")
    for db in (connect(f"job_{name}"), connect(f"member_{name}"), as_job):
        assert states_of(db, writes) == dict.fromkeys(writes, "PF428")
    assert state_of(connect(f"job_{name}"), "ALTER TABLE early RENAME TO old") == "PF428"
    fence.claim(admin, holder(NEW))
    assert state_of(connect(hold=hold(OLD)), "DELETE FROM orders") == "PF412"
    admin.execute(f"ALTER ROLE job_{name} RENAME TO renamed_{name}")
    assert state_of(connect(f"renamed_{name}"), "DELETE FROM orders") == "PF428"


def test_role_without_rights_runs_its_own_ddl(admin, connect):
    admin.execute("REVOKE ALL ON SCHEMA public FROM PUBLIC")
    own = "CREATE TABLE own (body text); ALTER TABLE own ADD more int; CREATE INDEX ON own (more); DROP TABLE own"
    assert state_of(connect("app"), own) is None


def test_unprotect_removes_all_triggers(admin):
    with pytest.raises(psycopg.Error, match="partition of a protected table"):
        admin.execute("SELECT palisade_unprotect('early')")
    admin.execute("SELECT palisade_unprotect('orders')")
    assert states_of(admin, WRITES) == dict.fromkeys(WRITES)
