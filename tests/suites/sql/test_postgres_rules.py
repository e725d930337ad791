"""A protection stays through all that tools do to a table, and refuses only what it must."""

import pytest
from common import CLUSTER, LOCK, NEW, OLD, hold
from postgres_common import INSERT, call, claim, outcome, protect, set_up, value

from palisade_locks.fence import PostgresFence

REBUILDS = [
    "DROP TABLE orders; CREATE TABLE orders (id int)",
    "DROP TABLE orders; SELECT 1 AS id INTO orders",
    "CREATE TABLE fresh AS TABLE orders; ALTER TABLE orders RENAME TO old; ALTER TABLE fresh RENAME TO orders; DROP TABLE old",
    "CREATE SCHEMA stage CREATE TABLE orders (id int); DROP TABLE orders; ALTER TABLE stage.orders SET SCHEMA public",
    "DROP TABLE orders; CREATE TABLE orders (id int) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF orders DEFAULT",
    "DO $$ BEGIN DROP TABLE orders; CREATE UNLOGGED TABLE orders (id int); END $$",
    "DROP TRIGGER palisade_guard ON orders",
    "ALTER TABLE orders ENABLE REPLICA TRIGGER palisade_guard",
]
PARTS = """CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE TABLE "Part 1" PARTITION OF parts FOR VALUES IN (1);
    INSERT INTO parts VALUES (1)"""


def test_rebuilt_table_is_protected_at_once(connect):
    admin = set_up(connect)
    claim(admin, NEW)
    job, stale = connect("owner", hold=hold(NEW)), connect("owner", hold=hold(OLD))
    for rebuild in REBUILDS:
        assert outcome(stale, rebuild) == "PF412"
        job.execute(rebuild)
        assert [outcome(db, INSERT) for db in (job, stale, admin)] == [None, "PF412", "PF428"], rebuild
        assert admin.execute("SELECT name, gaps::text FROM palisade.palisade_protections()").fetchall() == [("public.orders", "{}")]


def test_swapped_schema_is_protected(connect):
    admin, job = set_up(connect), connect("owner", hold=hold(OLD))
    job.execute("CREATE SCHEMA live CREATE TABLE facts (id int); CREATE SCHEMA stage CREATE TABLE facts (id int)")
    protect(admin, "live.facts")
    job.execute("ALTER SCHEMA live RENAME TO old; ALTER SCHEMA stage RENAME TO live; DROP SCHEMA old CASCADE")
    assert outcome(admin, "INSERT INTO live.facts VALUES (1)") == "PF428"


def test_only_an_empty_table_takes_the_name_without_a_token(connect):
    admin = set_up(connect)
    connect("owner", hold=hold(OLD)).execute("DROP TABLE orders")
    assert outcome(admin, "CREATE TABLE orders AS SELECT 1 AS id") == "PF428"
    assert outcome(admin, "CREATE TABLE fresh AS SELECT 1 AS id; ALTER TABLE fresh RENAME TO orders") == "PF428"
    admin.execute(f"CREATE TABLE orders (id int); CREATE TEMP TABLE orders (id int); {INSERT}; DROP TABLE orders")
    assert outcome(admin, INSERT) == "PF428"


@pytest.mark.parametrize("installer", ["postgres", "owner"])
def test_table_that_becomes_a_child_stays_protected(connect, installer):
    set_up(connect, installer)
    db = connect("owner")
    db.execute("CREATE TABLE parent (id int) PARTITION BY LIST (id); ALTER TABLE parent ATTACH PARTITION orders DEFAULT")
    for statement in ("INSERT INTO parent VALUES (2)", "DELETE FROM parent"):
        assert outcome(db, statement) == "PF428"
        assert outcome(connect("owner", hold=hold(OLD)), statement) is None


def test_refused_concurrent_detach_changes_nothing(connect):
    admin, db = set_up(connect), connect("owner")
    db.execute(PARTS)
    protect(admin, "parts")
    detach = 'alter table parts /* old */ detach partition public."Part 1" concurrently; -- at night'
    assert outcome(db, detach) == "PF428"
    assert value(db, "SELECT count(*) FROM parts") == 1
    job = connect("owner", hold=hold(OLD))
    job.execute(detach)
    attach = 'ALTER TABLE parts ATTACH PARTITION "Part 1" FOR VALUES IN (1)'
    assert [outcome(db, attach), outcome(job, attach)] == ["PF428", None]


def test_no_way_to_send_a_rename_hides_it(connect):
    admin = set_up(connect)
    admin.execute("""CREATE FUNCTION audit() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN DROP TABLE IF EXISTS scratch; END';
        CREATE EVENT TRIGGER audit ON ddl_command_end WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION audit()""")
    rename = "ALTER TABLE orders RENAME id TO old"
    admin.execute(f"CREATE FUNCTION migrate() RETURNS void LANGUAGE sql AS '{rename}'")
    admin.prepare_threshold = 0
    for statement in (rename, f"DO $$ BEGIN COMMIT; {rename}; END $$", "SELECT migrate()"):
        assert outcome(admin, statement) == "PF428"
    assert outcome(connect(), f"BEGIN ISOLATION LEVEL SERIALIZABLE; {rename}") == "PF428"


def test_cascade_needs_a_token_only_if_it_reaches_a_row(connect):
    set_up(connect)
    db = connect("owner")
    db.execute("""CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1), (2);
        ALTER TABLE orders ADD FOREIGN KEY (id) REFERENCES users ON DELETE CASCADE ON UPDATE SET NULL""")
    assert outcome(db, "UPDATE users SET id = 3 WHERE id = 2; DELETE FROM users WHERE id = 3") is None
    assert {outcome(db, "DELETE FROM users"), outcome(db, "UPDATE users SET id = 4")} == {"PF428"}
    assert outcome(connect("owner", hold=hold(OLD)), "DELETE FROM users") is None


def test_pattern_covers_the_locks_below_it(connect):
    admin = set_up(connect)
    protect(admin, "orders", lock="customers/*")
    for lock, expected in [("customers/7", None), ("customers/7/bills", None), ("customers", "PF428"), ("customers2/7", "PF428")]:
        claim(admin, OLD, lock)
        assert outcome(connect(hold=hold(OLD, lock)), INSERT) == expected
        assert outcome(admin, f"SELECT palisade_admit('{CLUSTER}', '{lock}', 0, {OLD}); {INSERT}") == expected


def test_stale_token_is_refused_under_the_rule_of_another_lock(connect):
    admin, job = set_up(connect), connect("app", hold=hold(OLD))
    protect(admin, "orders", lock="other", roles=["batch"])
    job.execute(INSERT)
    claim(admin, NEW)
    assert [outcome(job, INSERT), outcome(connect("app"), INSERT)] == ["PF412", None]


def test_exemption_ends_with_a_change_of_the_role(connect):
    admin = set_up(connect, roles=["owner", "batch"])
    assert outcome(admin, f"{INSERT}; SET LOCAL ROLE app; {INSERT}") is None
    assert outcome(admin, f"{INSERT}; SET LOCAL ROLE batch; {INSERT}") == "PF428"


def test_older_call_keeps_its_meaning_and_weakens_nothing(connect):
    admin = set_up(connect)
    admin.execute("CREATE TABLE loose (id int)")
    for table in ("orders", "loose"):
        admin.execute(f"SELECT palisade_protect('{table}', '{CLUSTER}', '{LOCK}')")
    assert outcome(admin, "DROP TABLE orders") == "PF428"
    admin.execute("ALTER TABLE loose DISABLE TRIGGER ALL; INSERT INTO loose VALUES (1)")
    admin.execute("DROP TABLE loose; CREATE TABLE loose AS SELECT 1")


def test_repeated_installation_and_protection_lock_no_table(connect):
    admin, job = set_up(connect), connect("owner", hold=hold(OLD))
    job.execute(PARTS)
    protect(admin, "parts")
    job.execute(f"BEGIN; {INSERT}; DELETE FROM parts")
    admin.execute("SET lock_timeout = '1s'")
    PostgresFence.install(admin)
    protect(admin, "orders", "parts", "Part 1")
    assert outcome(job, "COMMIT") is None


def test_accepted_hold_opens_no_other_transaction_or_rule(connect):
    db = set_up(connect)
    db.execute("CREATE TABLE bills (id int)")
    protect(db, "bills", lock="bills")
    claim(db, OLD, "bills")
    share = call("palisade_share", OLD)
    for _ in range(2):
        db.execute(f"{share}; {INSERT}")
    assert value(db, "SHOW palisade.accepted").count(hold(OLD)) == 1
    for text in (INSERT, f"{share}; DELETE FROM bills", f"{call('palisade_share', OLD, 'bills')}; {INSERT}"):
        assert outcome(db, text) == "PF428"
