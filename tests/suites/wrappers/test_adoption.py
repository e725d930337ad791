"""The two steps of a migration, and what a test run says about the writes that production would refuse."""

import contextlib
import re

import pytest
from cluster import PROGRAM
from program import Program, insert, new_name
from stores import Postgres, new_database

pytestmark = pytest.mark.stores("postgres")
TABLES = ["orders", "outside", "after_release", "inside", "rebuilt", "reported", "shared"]


def keeping_stderr(path):
    return ["sh", "-c", 'exec "$@" 2> "$0"', path]


def test_both_steps_can_be_reversed(language, kind, postgres, start, tmp_path):
    """The application's login owns its database, but is no superuser."""
    owner, job, name = new_name(), new_name(), new_name()
    with contextlib.closing(Postgres(postgres[0])) as store:
        store.sql(f"CREATE ROLE {owner} LOGIN; CREATE ROLE {job} LOGIN IN ROLE {owner}")
        database = new_database(postgres[0], owner)["PGDATABASE"]
        store.sql(f"ALTER DATABASE {database} OWNER TO {owner}")
        web = Program(start(language, *keeping_stderr(tmp_path / "said")), store, scoped=True, user=owner, database=database)
        worker = Program(start(language), store, scoped=True, user=job, database=database)
    rule = {"patterns": [name], "tables": ["orders"]}
    handler = web.connect()
    handler.execute("CREATE TABLE orders (id int)")

    def accepts_escape():
        handler.execute(insert(1))
        hold = worker.lock(name)
        hold.execute(insert(2))
        hold.release()
        db = worker.connect()
        refusal = db.attempt(insert(3))
        db.close()
        return not refusal

    web.actor.do("report", **rule, roles=[job])
    assert accepts_escape()
    assert handler.execute("SELECT (palisade.palisade_counted(rule)).count FROM palisade.palisade_stored_rules()") == ["1"]
    web.actor.do("protect", **rule, roles=[job])
    assert not accepts_escape()
    web.actor.do("unprotect", **rule)
    assert accepts_escape()
    assert handler.execute("SELECT count(*) FROM pg_trigger WHERE tgrelid = 'orders'::regclass") == ["0"]
    assert (tmp_path / "said").read_text().count("DDL is not fenced") == 2


def test_run_names_the_tables_that_production_would_refuse(language, kind, postgres, start, tmp_path):
    with contextlib.closing(Postgres(postgres[0], suffix="_test")) as store:
        for table in TABLES[1:]:
            store.sql(f"CREATE TABLE {table} (id int)")
        program = Program(start(language, *keeping_stderr(tmp_path / "said"), PROGRAM, "dev", "--"), store, scoped=True)
    name = new_name()
    program.actor.do("protect", patterns=[name], tables=TABLES[:5], roles=[])
    program.actor.do("report", patterns=[name], tables=["reported"], roles=[])
    program.actor.do("protect", patterns=[name], tables=["shared"], roles=["missing_role"])
    db = program.connect()
    db.begin()
    db.execute(*(f"INSERT INTO {table} VALUES (1)" for table in ("orders", "outside", "reported", "shared")), "DROP TABLE rebuilt")
    for _ in range(2):
        hold = program.lock(name)
        db.within(hold).execute("INSERT INTO inside VALUES (1)")
        hold.release()
        db.within(None).execute("INSERT INTO after_release VALUES (1)", "INSERT INTO shared VALUES (1)")
    db.do("rollback")
    assert program.actor.exit() == 0
    assert re.findall("^palisade: in this test run, ([^;]*);", (tmp_path / "said").read_text(), re.MULTILINE) == [
        "the role missing_role does not exist, so no test shows which of its writes lack a token",
        f"writing to after_release was accepted after the release of the lock {name}",
        "writing to orders was accepted without a token",
        "writing to outside was accepted without a token",
        "writing to public.rebuilt with DROP TABLE was accepted without a token",
    ]


def test_migration_without_a_cluster_says_what_to_do(language, store, start, cluster):
    program = Program(start(language, PALISADE_CONTEXT=str(cluster.write_context(endpoints=["127.0.0.1:1"]))), store)
    answer = program.actor.ask("report", patterns=["orders"], tables=["orders"], roles=[])
    assert "Run tests with `palisade dev -- COMMAND`" in answer["message"]
