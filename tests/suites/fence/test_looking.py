"""`protect`, `status` and each job look at the database, and say what they find."""

import contextlib

import psycopg
import pytest
from cluster import wait_until
from site_under_test import Site, psql
from test_commands import WRITE
from test_neighbors import other_server

REBUILD = "DROP TABLE orders; CREATE TABLE orders AS SELECT 0 AS run"


def test_rebuild_without_event_triggers_is_noticed_and_repaired(site):
    site.environment["PGUSER"] = "owner"
    site.protect()
    done = site.fenced(*psql(REBUILD))
    assert (done.returncode, "orders had lost its protection" in done.stderr) == (0, True)
    site.assert_refused(WRITE)
    site.sql(REBUILD, "owner")
    assert site.status()["problems"] == ["the triggers of orders are missing or disabled; protect orders again"]
    assert "has no token" in site.fenced("env", "-u", "PGOPTIONS", *psql(WRITE)).stderr


def test_rule_without_its_table_is_named_until_it_is_removed(site):
    site.protect()
    missing = "the protected table public.orders doesn't exist"
    assert missing in site.fenced(*psql("ALTER TABLE orders RENAME TO sales")).stderr
    assert missing in site.status()["problems"][0]
    site.assert_refused("DELETE FROM sales")
    site.must("fence", "unprotect", "orders", PGUSER="owner")
    site.fenced(*psql(REBUILD.replace("orders", "sales")), PGUSER="owner")
    assert site.status()["problems"] == []
    site.assert_refused("DELETE FROM sales")


def test_lost_event_trigger_stops_a_job_that_cannot_restore_it(site):
    site.protect()
    site.sql("ALTER EVENT TRIGGER palisade_end_repair DISABLE")
    assert "the event triggers are missing" in site.status()["problems"][0]
    site.assert_not_started("the event triggers are missing", PGUSER="owner")
    assert "which is now restored" in site.fenced("true").stderr
    assert site.status()["problems"] == []


def test_job_with_an_exempt_login_is_told(site):
    site.protect("--role", "job")
    assert "only from job, but this job connects as owner" in site.fenced("true", PGUSER="owner").stderr
    site.assert_writes(PGUSER="job")


def test_protect_says_where_it_acts_and_what_cascades(site):
    site.sql("""CREATE SCHEMA "App" CREATE TABLE teams (id int PRIMARY KEY)
        CREATE TABLE users (id int PRIMARY KEY REFERENCES teams ON DELETE CASCADE)
        CREATE TABLE orders (id int REFERENCES users ON DELETE SET NULL)""")
    assert site.run("fence", "protect", "orders", "--lock", "x", DATABASE_URL="postgresql://?schema=typo").returncode == 5
    said = site.protect(DATABASE_URL="postgresql://?schema=App").stderr
    assert f"the schema App of the database {site.name} at {site.server.folder}" in said
    assert "in teams, users cascade into orders" in said
    site.sql(WRITE)
    site.assert_refused('DELETE FROM "App".orders')
    assert site.status()["problems"] == []


def test_default_privileges_let_nobody_claim(site):
    site.sql("ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app; ALTER DEFAULT PRIVILEGES GRANT ALL ON SCHEMAS TO app")
    site.protect()
    assert site.status()["claimers"] == ["owner", "postgres"]
    assert site.sql("SELECT has_schema_privilege('app', 'palisade', 'CREATE')") == [False]


def test_fsync_off_must_be_accepted_once(cluster):
    with other_server() as server:
        for statement in ("ALTER ROLE owner LOGIN", "ALTER SYSTEM SET fsync = off", "SELECT pg_reload_conf()"):
            server.sql(statement)
        with Site(cluster, server) as site:
            assert "add --accept fsync-off" in site.run("fence", "protect", "orders", "--lock", site.lock).stderr
            site.sql(WRITE)
            site.protect("--accept", "fsync-off")
            site.protect()
            site.assert_writes(PGUSER="owner")
            site.must("fence", "status")


@pytest.mark.parametrize(("lost", "contents"), [("marks", "high-water marks"), ("rules", "rules")])
def test_fence_can_be_removed_after_a_table_of_it_is_lost(site, lost, contents):
    site.protect()
    site.sql(f"DROP TABLE palisade.palisade_{lost} CASCADE; CREATE TABLE more ()")
    assert f"could not read the {contents}" in site.status()["problems"][0]
    site.must("fence", "unprotect", "orders")
    site.sql(WRITE)
    site.must("fence", "uninstall", "--yes")
    assert site.sql("SELECT to_regnamespace('palisade')") == [None]


def stale_connection(site, *options):
    done = site.must("lock", site.lock, "--fence", "postgres", *options, "--", "printenv", "PGOPTIONS")
    return {"options": done.stdout.strip()}


def test_job_writes_to_two_databases(site, new_site):
    second = new_site()
    site.protect()
    fenced = ["lock", site.lock, "--fence", "postgres", "--fence-also", second.name, "--"]
    assert f"could not fence the database {second.name}" in site.run(*fenced, "true").stderr
    second.must("fence", "protect", "orders", "--lock", "*")
    stale = stale_connection(site, "--fence-also", f"postgresql:///{second.name}")
    site.must(*fenced, *psql(WRITE), "-c", rf"\c {second.name}", "-c", WRITE)
    for each in (site, second):
        with pytest.raises(psycopg.Error, match="stale token"):
            each.connect(**stale).execute(WRITE)
        assert each.sql("SELECT run FROM orders") == [1]


def test_late_writes_are_reported_during_and_after_a_job(site):
    def write_late():
        with contextlib.suppress(psycopg.Error):
            stale.execute(WRITE)

    def reported():
        found = site.cluster.call("list_rejections", prefix=site.lock).get("rejections", [])
        return [(each["resource"], each["stale"]["count"]) for each in found]

    site.protect()
    stale = site.connect(**stale_connection(site))
    job = site.start("lock", site.lock, "--fence", "postgres", "--", "sh", "-c", "echo; cat")
    job.stdout.readline()
    write_late()
    wait_until(reported, "the running holder reports it")
    write_late()
    job.communicate(timeout=60)
    assert reported() == [("postgres", 2)]
    assert site.lock in site.must("incidents").stdout
