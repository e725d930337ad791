"""DDL is judged by the catalog: with saved triggers, old snapshots, many partitions, and several tables of marks."""

import pytest
from common import CLUSTER, LOCK, NEW, OLD, hold, released, releases_with
from postgres_common import INSERT, call, claim, outcome, protect, set_up, value

from palisade_locks.fence import PostgresFence

PARTS = "CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE TABLE part_1 PARTITION OF parts FOR VALUES IN (1)"
TRIGGERS = "FROM pg_trigger WHERE tgrelid = 'orders'::regclass AND tgparentid = 0"
SWAP = "CREATE TABLE shadow AS TABLE orders; DROP TABLE orders; ALTER TABLE shadow RENAME TO orders"
SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"


def for_each(query):
    """Returns a statement that runs the results of a query, so that its own text has none of them."""
    return f"DO $$ DECLARE item text; BEGIN FOREACH item IN ARRAY ARRAY({query}) LOOP EXECUTE item; END LOOP; END $$"


def gaps(db):
    return value(db, "SELECT sum(cardinality(gaps)) FROM palisade.palisade_protections()")


@pytest.mark.parametrize("is_partitioned", [False, True])
@pytest.mark.parametrize("removal", [SWAP, for_each(f"SELECT format('DROP TRIGGER %I ON orders', tgname) {TRIGGERS}")])
def test_saved_triggers_can_be_put_back_from_any_session(connect, removal, is_partitioned):
    admin, job = set_up(connect), connect("owner", hold=hold(OLD))
    if is_partitioned:
        job.execute(
            "DROP TABLE orders; CREATE TABLE orders (id int) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF orders DEFAULT"
        )
        removal = removal.replace(
            "AS TABLE orders", "(id int) PARTITION BY LIST (id); CREATE TABLE rest_2 PARTITION OF shadow DEFAULT"
        )
    names = f"SELECT array_agg(tgname ORDER BY tgname) {TRIGGERS}"
    before = value(job, names)
    job.execute(f"CREATE TABLE saved AS SELECT pg_get_triggerdef(oid) AS definition {TRIGGERS}")
    job.execute(removal)
    connect("owner", hold=hold(OLD)).execute(for_each("TABLE saved"))
    assert (value(job, names), gaps(admin), outcome(admin, INSERT)) == (before, 0, "PF428")


def test_trigger_of_an_earlier_rule_changes_nothing(connect):
    admin = set_up(connect, roles=["batch"])
    saved = value(admin, f"SELECT pg_get_triggerdef(oid) {TRIGGERS}")
    protect(admin, "orders")
    job = connect("owner", hold=hold(OLD))
    for statement in (SWAP, saved, "ALTER TABLE orders ENABLE ALWAYS TRIGGER palisade_guard"):
        job.execute(statement)
    assert outcome(admin, INSERT) == "PF428"


def test_script_drops_and_creates_triggers_by_name_in_one_query(connect):
    admin, job = set_up(connect), connect("owner", hold=hold(OLD))
    job.execute("CREATE TABLE bills (id int)")
    protect(admin, "bills")
    saved = value(admin, "SELECT string_agg(pg_get_triggerdef(oid), ';') FROM pg_trigger WHERE tgname = 'palisade_guard'")
    job.execute(SWAP)
    job.execute(f"DROP TRIGGER palisade_guard ON orders; DROP TRIGGER palisade_guard ON public.bills; {saved}")
    assert gaps(admin) == 0


@pytest.mark.parametrize(
    ("meanwhile", "ddl"),
    [
        ("CREATE TABLE stage.facts AS SELECT 1 AS id", "ALTER SCHEMA live RENAME TO old; ALTER SCHEMA stage RENAME TO live"),
        ("CREATE TABLE stage.rest PARTITION OF stage.parts DEFAULT", "DROP TABLE parts; ALTER TABLE stage.parts SET SCHEMA public"),
        (f"DROP TABLE parts; {PARTS}", "CREATE TABLE part_2 PARTITION OF parts DEFAULT"),
        (SWAP, "ALTER TABLE orders RENAME id TO other"),
        (f"SELECT palisade_fence('stage.parts', '{CLUSTER}', ARRAY['{LOCK}'])", "DROP TABLE stage.parts"),
        (
            f"SELECT palisade_fence('stage.parts', '{CLUSTER}', ARRAY['{LOCK}'])",
            "CREATE TABLE rest PARTITION OF stage.parts DEFAULT",
        ),
        ("CREATE TABLE stage.rest PARTITION OF stage.parts DEFAULT", f"SELECT palisade_fence('stage.parts', '{CLUSTER}', '{{a}}')"),
    ],
)
def test_ddl_with_a_snapshot_that_lacks_a_table_must_be_repeated(connect, meanwhile, ddl):
    admin, job, other = set_up(connect), connect("owner", hold=hold(OLD)), connect("owner", hold=hold(OLD))
    job.execute(f"{PARTS}; CREATE SCHEMA live CREATE TABLE facts (id int)")
    job.execute("CREATE SCHEMA stage CREATE TABLE parts (id int) PARTITION BY LIST (id)")
    protect(admin, "live.facts", "parts")
    job.execute(SNAPSHOT)
    other.execute(meanwhile)
    assert outcome(job, ddl) == "40001"
    job.execute(f"ROLLBACK; {SNAPSHOT}; {ddl}; COMMIT")
    assert gaps(admin) == 0


def test_old_snapshot_of_a_bystander_is_fine(connect):
    set_up(connect)
    bystander = connect("owner")
    bystander.execute(SNAPSHOT)
    connect("owner", hold=hold(OLD)).execute(f"{SWAP}; CREATE TABLE fresh (id int)")
    bystander.execute(f"{PARTS}; ALTER TABLE fresh RENAME id TO other; DROP TABLE fresh; CREATE SCHEMA more; COMMIT")


def test_stable_event_trigger_sees_the_catalog_before_the_statement(connect):
    """palisade_check_ddl relies on this, and PostgreSQL doesn't promise it."""
    db, seen = connect(), []
    db.add_notice_handler(lambda notice: seen.append(notice.message_primary))
    db.execute("""CREATE TABLE before (id int);
        CREATE FUNCTION look() RETURNS event_trigger LANGUAGE plpgsql STABLE AS
        $$ BEGIN RAISE NOTICE '%', (SELECT relname FROM pg_class WHERE relname IN ('before', 'after')); END $$;
        CREATE EVENT TRIGGER look ON ddl_command_end EXECUTE FUNCTION look()""")
    db.execute("ALTER TABLE before RENAME TO after")
    assert seen == ["before"]


def test_concurrent_detach_of_a_namesake_gets_through(connect):
    admin, db = set_up(connect), connect("owner")
    db.execute(f"{PARTS}; INSERT INTO parts VALUES (1)")
    protect(admin, "parts")
    db.execute(f"CREATE SCHEMA other; SET search_path = other; {PARTS}")
    assert outcome(db, "ALTER TABLE parts DETACH PARTITION part_1 CONCURRENTLY") is None


def test_new_partition_reads_no_trigger_of_the_others(connect):
    def rows_read(statement):
        query = "SELECT pg_stat_get_xact_tuples_returned('pg_trigger_tgrelid_tgname_index'::regclass)"
        db.execute("BEGIN")
        before = value(db, query)
        db.execute(statement)
        count = value(db, query) - before
        db.execute("COMMIT")
        return count

    admin, db = set_up(connect), connect("owner")
    db.execute(PARTS + "".join(f"; CREATE TABLE part_{n} PARTITION OF parts FOR VALUES IN ({n})" for n in range(2, 200)))
    protect(admin, "parts")
    attach = "CREATE TABLE late (id int); ALTER TABLE parts ATTACH PARTITION late FOR VALUES IN (-1)"
    for statement in ("CREATE TABLE new PARTITION OF parts FOR VALUES IN (0)", attach, "ALTER TABLE parts DETACH PARTITION late"):
        assert 0 < rows_read(statement) < 200, statement
    assert (gaps(admin), outcome(db, "TRUNCATE new"), outcome(db, "TRUNCATE late")) == (0, "PF428", None)


# The first two releases have no `palisade_fence`.
@pytest.mark.parametrize("release", sorted(set(releases_with("postgres.sql")) - {"54ec172", "b73de67"}))
def test_check_in_one_table_of_marks_never_counts_for_the_other(connect, release):
    east, west = connect("owner"), connect("owner")
    connect().execute(f"GRANT CREATE ON DATABASE {east.info.dbname} TO owner")
    for db, schema in ((east, "east"), (west, "west")):
        db.execute(f"CREATE SCHEMA {schema}; SET search_path = {schema}; CREATE TABLE orders (id int)")
        db.execute(f"SET LOCAL palisade.must_be_new = on; {released('postgres.sql', release)}")
        db.execute(f"SELECT palisade_fence('orders', '{CLUSTER}', ARRAY['{LOCK}'])")
    for db, token in ((east, OLD), (west, NEW)):
        PostgresFence.install(db)
        claim(db, token)
    both = f"{call('palisade_share', NEW)}; {INSERT}; INSERT INTO east.orders VALUES (1)"
    assert outcome(west, both) == "PF428"


@pytest.mark.parametrize("release", ["54ec172", "b73de67", "4b18279"])
def test_marks_outside_the_search_path_are_upgraded_instead_of_doubled(connect, release):
    admin, app = connect(), connect("owner")
    admin.execute(f"GRANT CREATE ON DATABASE {app.info.dbname} TO owner")
    app.execute(f"CREATE SCHEMA owner; {released('postgres.sql', release)}")
    claim(app, NEW)
    PostgresFence.install(admin)
    assert value(admin, "SELECT count(*) FROM pg_class WHERE relname = 'palisade_marks' AND relkind = 'r'") == 1
    assert {outcome(db, call("palisade_claim", OLD)) for db in (admin, app)} == {"PF412"}


def test_owner_of_the_tables_drops_and_restores_the_aliases(connect):
    admin, job = set_up(connect), connect("owner", hold=hold(OLD))
    PostgresFence.install(admin)
    job.execute("DROP VIEW palisade_marks")
    job.execute(for_each("SELECT 'DROP FUNCTION ' || oid::regprocedure FROM pg_proc WHERE pronamespace = 'public'::regnamespace"))
    assert outcome(admin, INSERT) == "PF428"
    PostgresFence.install(job)
    claim(job, NEW)
    assert outcome(job, INSERT) == "PF412"
