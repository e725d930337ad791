"""A fence is turned on in two steps beside a running application, and plain dumps work without a superuser."""

import re

import psycopg
import pytest
from cluster import REPOSITORY
from test_neighbors import BENCH, web_application
from test_releases import SQL

WRITE = "DELETE FROM pgbench_history WHERE false"


def assert_rejects_a_stale_holder(site):
    stale = site.connect(user="job", options=site.fenced("printenv", "PGOPTIONS", PGUSER="job").stdout.strip())
    stale.execute(WRITE)
    site.fenced("true", PGUSER="job")
    with pytest.raises(psycopg.Error, match="stale token"):
        stale.execute(WRITE)


def test_both_steps_fail_no_transaction_of_the_application(site):
    protect = ["fence", "protect", *BENCH, "--lock", site.lock]
    with web_application(site) as wait_for_progress:
        assert "only counts" in site.must(*protect, "--report-only").stdout
        site.sql("GRANT SELECT, INSERT, UPDATE ON palisade.palisade_marks TO job")
        wait_for_progress()
        assert_rejects_a_stale_holder(site)
        status = site.status()
        assert (status["problems"], {table["is_enforced"] for table in status["tables"]}) == ([], {False})
        assert [table["count"] >= 10 for table in status["unfenced"]] == [True] * 4
        assert re.search(r"pgbench_history would have refused \d+ transactions", site.must("fence", "status").stdout)

        asked = site.run(*protect)
        assert asked.returncode == 2 and all(text in asked.stderr for text in ("would have refused", "server's log", "--yes"))
        assert "of the role job fail" in site.must(*protect, "--role", "job", "--yes").stderr
        wait_for_progress()
        assert_rejects_a_stale_holder(site)
        site.assert_refused(WRITE, "job")
        assert "is protected" in site.must(*protect, "--role", "job", "--report-only").stdout
        assert "enforces a rule already" in site.run(*protect, "--report-only").stderr


def test_second_step_also_asks_if_the_fence_is_damaged(site):
    site.protect("--report-only")
    site.sql("DROP FUNCTION palisade.palisade_protections_of, palisade.palisade_counted")
    asked = site.run("fence", "protect", "orders", "--lock", site.lock)
    assert asked.returncode == 2 and "are unknown" in asked.stderr
    site.sql("DELETE FROM orders")
    site.protect("--yes")
    site.assert_refused("DELETE FROM orders")


def test_protect_uses_the_fence_in_the_schema_of_the_table(site):
    cluster = site.cluster.call("get_status")["cluster_id"]
    site.sql(f"GRANT CREATE ON DATABASE {site.name} TO owner")
    for schema in ("first", "owner"):
        site.sql(f"CREATE SCHEMA {schema}; SET search_path = {schema}; CREATE TABLE bills (id int); {SQL['4b18279']}", "owner")
    assert site.must("fence", "protect", "owner.bills", "--lock", site.lock).stdout.startswith("owner.bills is")
    site.sql(f"SELECT palisade_admit('{cluster}', '{site.lock}', 0, 7); INSERT INTO bills VALUES (1)", "owner")


def test_protect_names_a_foreign_partition_as_open(site):
    site.sql("""CREATE FOREIGN DATA WRAPPER none_; CREATE SERVER far FOREIGN DATA WRAPPER none_;
        CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE FOREIGN TABLE archive PARTITION OF parts DEFAULT SERVER far""")
    assert re.search("drop the database, and truncate the foreign table archive", site.protect("parts").stderr)


def test_recipe_makes_a_plain_dump_that_any_role_loads(site, new_site):
    site.sql("CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE TABLE rest PARTITION OF parts DEFAULT", "owner")
    site.sql("CREATE TABLE palisade_fans (id int)", "owner")
    site.protect()
    site.must("fence", "protect", "parts", "--lock", site.lock, "--report-only")
    recipe = re.search(r"```sh\n(pg_dump --schema-only.*?)```", (REPOSITORY / "docs/fence/postgres-admin.md").read_text(), re.S)[1]
    site.tool("bash", "-eo", "pipefail", "-c", f"cd; {recipe}", PGUSER="owner")
    dump = (site.home / "structure.sql").read_text()
    assert set(re.findall(r"palisade\w*", dump)) == {"palisade_fans"}
    copy = new_site()
    copy.sql("DROP TABLE orders")
    copy.tool("psql", "-X", "-v", "ON_ERROR_STOP=1", input=dump, PGUSER="app")
    copy.sql("INSERT INTO orders VALUES (1); INSERT INTO parts VALUES (1)", "app")
