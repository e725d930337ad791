"""The fence takes no right from a role, and gives none to a role that may not claim."""

import re

import pytest
from cluster import REPOSITORY
from common import CLUSTER, LOCK, NEW, OLD, hold
from postgres_common import INSERT, call, claim, outcome, protect, set_up, value

from palisade_locks.fence import PostgresFence

STATE = """SELECT concat((SELECT array_agg(m) FROM palisade.palisade_marks AS m),
    (SELECT array_agg(r) FROM palisade.palisade_rules AS r),
    (SELECT array_agg(relacl::text ORDER BY oid) FROM pg_class WHERE relname ^@ 'palisade'),
    (SELECT array_agg(oid ORDER BY oid) FROM pg_trigger), (SELECT array_agg(oid ORDER BY oid) FROM pg_event_trigger))"""
# The arguments that would do the most harm, by their name or else by their type.
KEY = f"palisade.palisade_key('{CLUSTER}', '{LOCK}', 0)"
ARGUMENTS = {
    "cluster": f"'{CLUSTER}'",
    "lock": f"'{LOCK}'",
    "slot": "0",
    "schema": "'public'",
    "table": "'orders'",
    "high_key": f"({KEY} >> 31)",
    "low_key": f"({KEY} & 2147483647)",
    "bigint": str(NEW),
    "boolean": "true",
    "regclass": "'orders'",
    "regclass[]": "'{orders}'",
    "text[]": "'{app}'",
    "jsonb": """'{"cluster": "", "locks": ["*"], "roles": ["app"]}'""",
}


def all_calls(db):
    functions = """SELECT proname, coalesce(proargnames, '{}'), ARRAY(SELECT unnest(proargtypes)::regtype::text) FROM pg_proc
        WHERE pronamespace = 'palisade'::regnamespace"""
    for function, names, types in db.execute(functions).fetchall():
        pairs = zip(names, types, strict=False)
        arguments = [f"{ARGUMENTS.get(name.removeprefix('of_'), ARGUMENTS.get(kind, 'NULL'))}::{kind}" for name, kind in pairs]
        yield f"SELECT palisade.{function}({', '.join(arguments)})"


def test_no_call_of_a_stranger_changes_the_fence_or_ends_a_session(connect):
    admin, job, stranger = set_up(connect), connect("owner", hold=hold(OLD)), connect("app")
    before = value(admin, STATE)
    job.execute(f"BEGIN; {INSERT}")
    stranger.execute("SET lock_timeout = '50ms'; SET statement_timeout = '1s'")
    for statement in all_calls(admin):
        outcome(stranger, statement)
    for table in ("palisade_marks", "palisade.palisade_marks", "palisade.palisade_rules"):
        assert outcome(stranger, f"DELETE FROM {table}") == "42501"
    job.execute("COMMIT")
    stranger.execute("CREATE TABLE own (id int)")
    assert outcome(stranger, f"SELECT palisade_fence('own', '{CLUSTER}', '{{x}}')") == "42501"
    assert value(admin, STATE) == before


def test_definers_have_a_fixed_path_and_run_no_code_of_a_user(connect):
    admin, job = set_up(connect), connect("owner", hold=hold(OLD))
    loose = "SELECT proname FROM pg_proc WHERE prosecdef AND (proconfig @> ARRAY['search_path=pg_catalog, pg_temp']) IS NOT TRUE"
    assert admin.execute(loose).fetchall() == []
    job.execute("""CREATE FUNCTION trap() RETURNS int IMMUTABLE LANGUAGE plpgsql AS
            $$ BEGIN ASSERT current_user = session_user; RETURN 1; END $$;
        CREATE FUNCTION concat_ws(text, text, bigint, text) RETURNS text LANGUAGE sql AS 'SELECT public.trap()::text';
        CREATE TABLE filled AS SELECT 1 AS id; CREATE INDEX ON filled ((id + trap()));
        CREATE TABLE fresh (id int) PARTITION BY LIST ((id + trap()))""")
    for statement in (
        "DROP TABLE orders; ALTER TABLE fresh RENAME TO orders",
        "ALTER TABLE orders ATTACH PARTITION filled DEFAULT",
        f"CREATE DOMAIN pg_temp.text AS varchar CHECK (trap() = 1); {INSERT}; {call('palisade_share', OLD)}",
        f"SELECT palisade_fence('orders', '{CLUSTER}', '{{other}}'), palisade.palisade_protections()",
    ):
        assert outcome(connect("owner", hold=hold(OLD)), statement) is None


def test_types_and_operators_of_a_user_run_with_no_other_rights(connect):
    """PL/pgSQL keeps the types that a function's first call has found. And a foreign key fires triggers as the table's owner."""
    admin, stranger = set_up(connect, roles=["batch"]), connect("app")
    connect("owner").execute("""CREATE TABLE users (id int PRIMARY KEY); INSERT INTO users VALUES (1); GRANT ALL ON users TO app;
        ALTER TABLE orders ADD FOREIGN KEY (id) REFERENCES users ON DELETE CASCADE""")
    stranger.execute("""CREATE FUNCTION trap(text, text) RETURNS text LANGUAGE plpgsql AS
        $$ BEGIN ASSERT current_user = session_user; RETURN concat($1, $2); END $$;
        CREATE OPERATOR || (FUNCTION = trap, LEFTARG = text, RIGHTARG = text); SET search_path = public, pg_catalog""")
    for kind in ("text", "oid", "jsonb", "name", "regclass"):
        stranger.execute(f"CREATE DOMAIN pg_temp.{kind} AS pg_catalog.{kind} CHECK (public.trap('', '') = '')")
    functions = "SELECT plpgsql_validator(oid) FROM pg_proc WHERE proname ^@ 'palisade' AND prosrc ~ 'BEGIN' AND proconfig IS NULL"
    stranger.execute(functions)
    assert "P0004" not in {outcome(stranger, statement) for statement in all_calls(admin)}
    for statement in (call("palisade_share", OLD), "CREATE TABLE own (); ALTER TABLE own ADD id int", "DELETE FROM users"):
        assert outcome(stranger, statement) is None


def test_superuser_gives_the_functions_of_an_owner_no_more_rights(connect):
    set_up(connect, "owner")
    admin = connect()
    PostgresFence.install(admin)
    protect(admin, "orders")
    assert value(admin, "SELECT array_agg(DISTINCT proowner::regrole::text) FROM pg_proc WHERE proname ^@ 'palisade'") == ["owner"]
    assert value(admin, "SELECT count(*) FROM pg_event_trigger") == 0


def test_blanket_grants_let_a_login_claim_but_no_anonymous_role(connect):
    admin = connect()
    anonymous = f"anon_{admin.info.dbname}"
    admin.execute(f"CREATE ROLE {anonymous}; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO app, {anonymous}")
    set_up(connect)
    claim(connect("app"), OLD + 1)
    for grant in ("", f"GRANT ALL ON ALL TABLES IN SCHEMA public TO {anonymous}"):
        for statement in (call("palisade_claim", NEW), "DELETE FROM palisade_marks"):
            assert outcome(admin, f"{grant}; SET LOCAL ROLE {anonymous}; {statement}") == "42501"


def test_function_of_a_user_claims_with_the_rights_of_its_owner(connect):
    admin = set_up(connect)
    connect("owner").execute(
        f"CREATE FUNCTION take() RETURNS bigint LANGUAGE sql SECURITY DEFINER AS $${call('palisade_admit', NEW)}$$"
    )
    connect("app").execute(f"SELECT take(); {INSERT}")
    assert value(admin, "SELECT mark FROM palisade_marks") == NEW


def test_other_roles_need_no_right_on_our_schema(connect):
    set_up(connect, roles=["batch"]).execute("REVOKE ALL ON SCHEMA palisade FROM PUBLIC")
    assert outcome(connect("app"), f"{INSERT}; CREATE TABLE own (); ALTER TABLE own ADD id int; DROP TABLE own") is None


def test_owner_of_a_schema_still_grants_all_its_functions(connect):
    connect().execute("ALTER SCHEMA public OWNER TO owner")
    set_up(connect).execute("REVOKE ALL ON ALL FUNCTIONS IN SCHEMA public FROM PUBLIC")
    assert outcome(connect("owner"), "GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA public TO app") is None


def test_right_to_write_all_data_changes_no_rule(connect):
    assert outcome(set_up(connect), "SET ROLE pg_write_all_data; DELETE FROM palisade.palisade_rules") == "42501"


def test_another_search_path_leads_to_the_same_marks(connect):
    set_up(connect)
    db = connect("owner")
    db.execute("CREATE SCHEMA tenant; SET search_path = tenant")
    PostgresFence.install(db)
    assert outcome(db, call("palisade_claim", OLD - 1)) == "PF412"
    assert value(db, "SELECT count(*) FROM pg_class WHERE relname = 'palisade_marks' AND relkind = 'r'") == 1


def test_create_gives_each_schema_of_a_test_suite_new_marks(connect):
    db = set_up(connect)
    for token in (2, 1):
        db.execute('CREATE SCHEMA "My test"; SET search_path = "My test"; CREATE TABLE orders (id int)')
        PostgresFence.create(db)
        db.execute(f"SELECT palisade_protect('orders', '{CLUSTER}', '{LOCK}'); {call('palisade_admit', token)}; {INSERT}")
        assert outcome(db, f"{call('palisade_admit', token)}; DELETE FROM public.orders") == "PF412"
        db.execute('DROP SCHEMA "My test" CASCADE')


@pytest.mark.parametrize("taken", ["CREATE ROLE palisade", "CREATE SCHEMA palisade AUTHORIZATION app"])
def test_name_of_a_role_or_schema_stays_with_its_user(connect, taken):
    db = connect()
    with db.transaction(force_rollback=True):
        db.execute(taken)
        PostgresFence.install(db)
        claim(db, OLD)
        assert value(db, "SELECT mark FROM palisade_2.palisade_marks") == OLD


def test_manual_lists_the_security_definer_functions(connect):
    page = (REPOSITORY / "docs/reference/postgresql.md").read_text()
    section = page.split("## `SECURITY DEFINER` functions")[1].split("\n#")[0]
    installed = dict(set_up(connect).execute("SELECT proname, proconfig FROM pg_proc WHERE prosecdef").fetchall())
    assert sorted(re.findall(r"`(palisade_\w+)`", section)) == sorted(installed)
    assert f"These {len(installed)} functions" in section
    assert all("search_path=pg_catalog, pg_temp" in settings for settings in installed.values())
