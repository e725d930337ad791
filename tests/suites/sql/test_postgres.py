"""Tests postgres.sql with partitions, several roles, unsafe settings, and databases of an earlier release."""

from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from cluster import wait_until
from common import CLUSTER, LOCK, NEW, NOT_TOKENS, OLD, holder, released, releases_with
from releases import assert_kept

from palisade_locks.fence import FenceError, PostgresFence, StaleToken

fence = PostgresFence(LOCK, cluster=CLUSTER)
PROTECT = f"SELECT palisade_protect('orders', '{CLUSTER}', 'it''s', '{LOCK}')"
PARTITIONED = """CREATE TABLE orders (shard int, body text) PARTITION BY LIST (shard);
    CREATE TABLE "Shard ON 1" PARTITION OF orders FOR VALUES IN (1);
    CREATE TABLE nested PARTITION OF orders FOR VALUES IN (2, 3) PARTITION BY LIST (shard);
    CREATE TABLE shard_2 PARTITION OF nested FOR VALUES IN (2)"""
LATER = """CREATE TABLE shard_3 PARTITION OF nested FOR VALUES IN (3);
    CREATE TABLE shard_4 (LIKE orders); ALTER TABLE orders ATTACH PARTITION shard_4 FOR VALUES IN (4)"""


def write(db, statement, token=NEW):
    with db.transaction():
        fence.admit(db, holder(token))
        return db.execute(statement).rowcount


def state_of(db, statement):
    with pytest.raises(psycopg.Error) as caught:
        db.execute(statement)
    return caught.value.sqlstate


def assert_protected(db, table, shard, *, truncate=True):
    for statement in (f"INSERT INTO {table} VALUES ({shard}, 'old')", f"UPDATE {table} SET body = 'old'", f"DELETE FROM {table}"):
        assert state_of(db, statement) == "PF428", statement
    assert not truncate or state_of(db, f"TRUNCATE {table}") == "PF428", table


@pytest.mark.parametrize("role", ["postgres", "owner"])
def test_one_call_protects_all_partitions(connect, role):
    db = connect(role)
    fence.create(db)
    db.execute(f"{PARTITIONED}; {PROTECT}; {PROTECT}; {LATER}")
    assert write(db, "INSERT INTO orders SELECT generate_series(1, 4), 'new'") == 4
    for table, shard in {"orders": 1, '"Shard ON 1"': 1, "nested": 2, "shard_2": 2, "shard_3": 3, "shard_4": 4}.items():
        # Only a superuser can have an event trigger, which adds the trigger for TRUNCATE to later partitions.
        assert_protected(db, table, shard, truncate=role == "postgres" or shard < 3)
    db.execute(PROTECT)
    assert_protected(db, "shard_4", 4)
    assert write(db, "UPDATE orders SET shard = 5 - shard") == 4
    assert write(db, "DELETE FROM orders") == 4


def test_protected_partition_rejects_writes_through_its_parent(connect):
    db = connect()
    fence.create(db)
    db.execute(f"{PARTITIONED}; INSERT INTO orders VALUES (2, 'new'); {PROTECT.replace('orders', 'shard_2', 1)}")
    assert_protected(db, "orders", 2)
    db.execute("INSERT INTO orders VALUES (1, 'another shard')")
    db.execute(PROTECT)
    assert_protected(db, "orders", 1)


def test_child_tables_are_protected(connect):
    db = connect()
    fence.create(db)
    db.execute(f"CREATE TABLE orders (shard int, body text); CREATE TABLE early () INHERITS (orders); {PROTECT}")
    db.execute('CREATE TABLE "late one" () INHERITS (early)')
    for table in ("early", '"late one"'):
        assert write(db, f"INSERT INTO {table} VALUES (1, 'new')") == 1
        assert_protected(db, table, 1)


def test_row_trigger_keeps_admitted_writes(connect):
    db = connect()
    fence.create(db)
    db.execute(f"""CREATE TABLE orders (body text); CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE ON orders
        FOR EACH ROW EXECUTE FUNCTION palisade_require('{CLUSTER}', '{LOCK}')""")
    for statement in ("INSERT INTO orders VALUES ('a')", "UPDATE orders SET body = 'b'", "DELETE FROM orders WHERE body = 'b'"):
        assert write(db, statement) == 1


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_all_callers_of_a_function_use_the_same_marks(connect, is_upgraded):
    connect().execute("CREATE SCHEMA AUTHORIZATION app; CREATE SCHEMA AUTHORIZATION batch")
    app, batch = connect("app"), connect("batch")
    if is_upgraded:
        app.execute(released("postgres.sql"))
    app.execute(PostgresFence.SCHEMA)
    app.execute("GRANT USAGE ON SCHEMA app TO batch; GRANT ALL ON palisade_marks TO batch")
    fence.claim(app, holder(NEW))
    fence.create(batch)
    batch.execute("CREATE TEMP TABLE palisade_marks (LIKE app.palisade_marks INCLUDING ALL)")
    assert state_of(batch, f"SELECT app.palisade_admit('{CLUSTER}', '{LOCK}', 0, {OLD})") == "PF412"
    assert app.execute("SHOW search_path").fetchone() == ('"$user", public',)


def test_upgrade_keeps_marks_and_triggers(connect):
    db, warnings = connect(), []
    db.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
    db.execute(released("postgres.sql"))
    db.execute(f"""{PARTITIONED}; CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON orders
        FOR EACH STATEMENT EXECUTE FUNCTION palisade_require('{CLUSTER}', '{LOCK}')""")
    write(db, "INSERT INTO orders VALUES (1, 'before')")
    # The admin's own schema comes first in the path, and must not get a second table of marks.
    db.execute("CREATE SCHEMA AUTHORIZATION postgres")
    db.execute(PostgresFence.SCHEMA)
    [warning] = warnings
    assert warning.endswith("a parent or a partition can bypass the triggers of public.orders; call palisade_protect")
    with pytest.raises(StaleToken):
        write(db, "DELETE FROM orders", OLD)
    assert_protected(db, "orders", 1)
    assert write(db, "DELETE FROM orders") == 1


def interface(db):
    """Lists the columns of the marks, and each way to call a function. So a later release may add arguments with defaults."""
    calls = """SELECT format('%s(%s) %s %s',
            proname, (proargtypes::regtype[])[0:count - 1], proargnames[1:count], prorettype::regtype)
        FROM pg_proc, generate_series(pronargs::int - pronargdefaults, pronargs) count
        WHERE proname LIKE 'palisade%' AND pg_function_is_visible(oid)"""
    columns = "SELECT column_name || ' ' || data_type FROM information_schema.columns WHERE table_name LIKE 'palisade%'"
    return [line for (line,) in db.execute(f"{calls} UNION {columns}")]


@pytest.mark.parametrize("release", releases_with("postgres.sql"))
def test_a_new_database_has_the_functions_of_each_release(connect, release):
    db = connect()
    with db.transaction(force_rollback=True):
        db.execute(released("postgres.sql", release))
        offered = interface(db)
    fence.create(db)
    assert_kept(offered, interface(db), "functions and columns")


@pytest.mark.parametrize("is_upgraded", [False, True])
@pytest.mark.parametrize("release", releases_with("postgres.sql"))
def test_marks_and_triggers_of_each_release_still_reject(connect, release, is_upgraded):
    db = connect()
    db.execute(released("postgres.sql", release))
    db.execute(f"""CREATE TABLE orders (shard int, body text);
        CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON orders
            FOR EACH STATEMENT EXECUTE FUNCTION palisade_require('{CLUSTER}', '{LOCK}')""")
    db.execute(f"SELECT palisade_claim('{CLUSTER}', '{LOCK}', 0, {NEW})")
    if is_upgraded:
        db.execute(PostgresFence.SCHEMA)
    with pytest.raises(StaleToken):
        write(db, "DELETE FROM orders", OLD)
    assert write(db, "INSERT INTO orders VALUES (1, 'new')") == 1
    assert_protected(db, "orders", 1)


def test_schema_does_not_replace_lost_marks(connect):
    db = connect()
    fence.create(db)
    db.execute("DROP TABLE palisade.palisade_marks CASCADE")
    assert state_of(db, PostgresFence.SCHEMA) == "PF410"


def test_only_one_of_several_workers_creates_the_marks(connect):
    def create(db):
        try:
            fence.create(db)
        except psycopg.errors.DuplicateTable:
            return False
        finally:
            fence.claim(db, holder(NEW))
        return True

    with ThreadPoolExecutor(4) as threads:
        assert sum(threads.map(create, [connect() for _ in range(4)])) == 1


def test_error_names_the_unsafe_setting(connect):
    db = connect()
    fence.create(db)
    db.execute("ALTER TABLE palisade.palisade_marks SET UNLOGGED")
    with pytest.raises(FenceError, match="palisade_marks is UNLOGGED"):
        fence.claim(db, holder(NEW))
    db.execute("ALTER TABLE palisade.palisade_marks SET LOGGED")

    def set_fsync(value):
        db.execute(f"ALTER SYSTEM SET fsync = {value}")
        db.execute("SELECT pg_reload_conf()")
        wait_until(lambda: db.execute("SHOW fsync").fetchone() == (value,), "the server has read the setting")

    set_fsync("off")
    try:
        with pytest.raises(FenceError, match="fsync is off"):
            fence.claim(db, holder(NEW))
        db.execute("SET palisade.allow_fsync_off = on")
        fence.claim(db, holder(NEW))
    finally:
        set_fsync("on")


def test_values_that_are_no_tokens_are_refused(connect):
    db = connect()
    fence.create(db)
    for value in NOT_TOKENS:
        with pytest.raises(FenceError, match="MALFORMED"):
            fence.claim(db, holder(value))
        with pytest.raises(psycopg.Error):
            db.execute("SELECT palisade_claim(%s, %s, 0, %s)", [CLUSTER, LOCK, value])
    assert state_of(db, f"SELECT palisade_claim('{CLUSTER}', '{LOCK}', 0, {NEW}, {2**53})") == "PF400"
    assert db.execute("SELECT count(*) FROM palisade_marks").fetchone() == (0,)
