"""The web application, backups and replication work as before, while the fence is installed, used and removed."""

import contextlib
import re
import signal
import subprocess

import databases
import psycopg
import pytest
from cluster import REPOSITORY, free_port, wait_until
from site_under_test import Server
from test_releases import SQL

# pgbench locks its tables in the opposite order.
BENCH = [f"pgbench_{name}" for name in ("history", "branches", "tellers", "accounts")]


@contextlib.contextmanager
def web_application(site):
    """Runs pgbench, none of whose transactions may fail. Yields a function that waits for more of them."""
    site.tool("pgbench", "--initialize", "--quiet", PGUSER="owner")
    site.sql("GRANT ALL ON ALL TABLES IN SCHEMA public TO app, job")
    command = ["pgbench", "--no-vacuum", "--client=4", "--time=3600", "--rate=300", "--username=app"]
    process = subprocess.Popen(command, env=site.environment, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    site.callback(process.kill)

    def wait_for_progress():
        before = site.sql("SELECT count(*) + 20 FROM pgbench_history")
        wait_until(lambda: process.poll() is not None or site.sql("SELECT count(*) FROM pgbench_history") > before, "it writes")

    wait_for_progress()
    yield wait_for_progress
    wait_for_progress()
    # This signal tells pgbench that its time is over.
    process.send_signal(signal.SIGALRM)
    output = process.communicate(timeout=60)[0]
    print(output)
    assert (process.returncode, "number of failed transactions: 0 " in output) == (0, True)


def protect(site):
    site.must("fence", "protect", *BENCH, "--lock", site.lock, "--role", "job")


def copy_of(site, copy, *options):
    dump = site.home / "dump"
    site.tool("pg_dump", "--format=custom", "--file", dump)
    copy.sql("DROP TABLE orders")
    copy.tool("pg_restore", "--jobs=2", "--dbname", copy.name, *options, dump)
    copy.lock = site.lock
    return copy


@contextlib.contextmanager
def other_server():
    port = free_port()
    with databases.postgres_on_port(port) as folder:
        server = Server(folder, port)
        server.sql("CREATE ROLE owner; CREATE ROLE app; CREATE ROLE job")
        yield server


@contextlib.contextmanager
def subscriber_of(site, tables="TABLE orders, pgbench_branches"):
    """Gives another server the schema, and the changes of some tables. Yields a function that waits for a value of `orders`."""
    site.sql("ALTER TABLE orders REPLICA IDENTITY FULL")
    with other_server() as server:
        there = {"PGHOST": server.folder, "PGPORT": str(server.port), "PGDATABASE": "postgres"}
        site.tool("psql", "-X", "-v", "ON_ERROR_STOP=1", input=site.tool("pg_dump", "--schema-only"), **there)
        site.sql(f"CREATE PUBLICATION feed FOR {tables}")
        source = f"host={site.server.folder} port={site.server.port} dbname={site.name} user=postgres"
        server.sql(f"CREATE SUBSCRIPTION {site.name} CONNECTION '{source}' PUBLICATION feed")

        def wait_for_copy(run):
            wait_until(lambda: server.sql("SELECT run FROM orders") == [run], "the subscriber has the write")

        wait_for_copy.server = server
        wait_for_copy(0)
        yield wait_for_copy
        server.sql(f"DROP SUBSCRIPTION {site.name}")
        site.sql("DROP PUBLICATION feed")


def schema_of(site):
    return re.sub(r"restrict \w+", "", site.tool("pg_dump", "--schema-only"))


def test_application_runs_from_protect_to_uninstall(site):
    with web_application(site) as wait_for_progress:
        before = schema_of(site)
        for _ in range(2):
            protect(site)
            wait_for_progress()
        site.assert_refused("DELETE FROM pgbench_history", "job")
        assert "palisade_marks" in site.tool("pg_dump", PGUSER="app")
        site.must("fence", "unprotect", *BENCH[::3])
        assert "all high-water marks" in site.run("fence", "uninstall").stderr
        assert site.status()["version"] == 6
        site.must("fence", "uninstall", "--yes")
    assert schema_of(site) == before


def test_protect_lets_writers_pass_while_it_waits(site):
    blocker, writer = site.connect(), site.connect(options="-c lock_timeout=20s")
    blocker.execute("BEGIN; INSERT INTO orders VALUES (1)")
    process = site.start("--quiet", "fence", "protect", "orders", "--lock", site.lock)
    assert f"waiting for the process {blocker.info.backend_pid}" in process.stderr.readline()
    writer.execute("INSERT INTO orders VALUES (2)")
    blocker.execute("COMMIT")
    assert process.wait(60) == 0


# Without event triggers, the table has a row trigger, which also fires for the applied changes.
@pytest.mark.parametrize("installer", ["postgres", "owner"])
def test_subscriber_with_the_triggers_gets_all_tables(site, installer):
    site.protect(PGUSER=installer)
    with subscriber_of(site, "ALL TABLES") as wait_for_copy:
        for run in (1, 2):
            site.assert_writes()
            wait_for_copy(run)


def test_advice_keeps_a_publication_of_all_tables_running(site):
    with subscriber_of(site, "ALL TABLES") as wait_for_copy:
        assert "then add --accept feed" in site.run("fence", "protect", "orders", "--lock", site.lock).stderr
        assert site.status()["version"] is None
        wait_for_copy.server.sql(site.must("fence", "print", "postgres").stdout)
        site.protect("--accept", "feed")
        site.protect()
        site.assert_writes()
        wait_for_copy(1)


def test_restored_database_is_protected(site, new_site):
    site.protect()
    site.assert_writes()
    copy = copy_of(site, new_site())
    copy.tool("pg_restore", "--clean", "--dbname", copy.name, site.home / "dump")
    assert copy.status() == site.status() | {"database": copy.name}
    copy.assert_writes(PGUSER="owner")
    copy.assert_refused("DROP TABLE orders")


@pytest.mark.parametrize(("option", "problem"), [("--schema-only", "no rule is stored"), ("--no-acl", "has lost its grants")])
def test_protect_completes_a_partial_restore(site, new_site, option, problem):
    site.protect()
    copy = copy_of(site, new_site(), option)
    assert problem in copy.status()["problems"][0]
    copy.assert_refused("DELETE FROM orders")
    copy.protect()
    assert (copy.status()["problems"], copy.fenced("true", PGUSER="owner").returncode) == ([], 0)


def test_job_restores_its_own_tables(site):
    site.sql("CREATE TABLE parts (id int) PARTITION BY LIST (id); CREATE TABLE parts_rest PARTITION OF parts DEFAULT", "owner")
    site.protect("parts")
    dump = site.home / "dump"
    site.tool("pg_dump", "--format=custom", "--table=orders", "--table=parts*", "--file", dump)
    done = site.fenced("pg_restore", "--clean", "--dbname", site.name, dump, PGUSER="owner")
    assert (done.returncode, done.stderr) == (0, "")
    for table in ("orders", "parts_rest"):
        site.assert_refused(f"DELETE FROM {table}")


@pytest.mark.parametrize(
    ("dumped", "restored"), [([], ["--clean"]), (["--schema=public|palisade"], ["--clean"]), (["--data-only"], [])]
)
def test_restore_under_the_lock_brings_no_stale_holder_back(site, dumped, restored):
    site.protect()
    stale = site.connect(options=site.fenced("printenv", "PGOPTIONS").stdout.strip())
    site.tool("pg_dump", "--format=custom", *dumped, "--file", site.home / "dump")
    done = site.fenced("pg_restore", *restored, "--dbname", site.name, site.home / "dump")
    assert (done.returncode, site.status()["problems"]) == (0, []), done.stderr
    with pytest.raises(psycopg.Error, match="stale token"):
        stale.execute("DELETE FROM orders")


def test_owner_restores_without_the_objects_of_the_fence(site, new_site):
    site.sql("CREATE TABLE palisade_fans (id int)", "owner")
    site.protect()
    dump, wanted = site.home / "dump", site.home / "wanted"
    site.tool("pg_dump", "--format=custom", "--file", dump, PGUSER="owner")
    pattern = re.search("grep -Ev '(.*)'", (REPOSITORY / "docs/fence/postgres-admin.md").read_text())[1]
    wanted.write_text(site.tool("grep", "-Ev", pattern, input=site.tool("pg_restore", "--list", dump)))
    assert set(re.findall(r"palisade\w*", wanted.read_text())) == {"palisade_fans"}
    restore = ["pg_restore", "--clean", "--single-transaction", "--use-list", wanted, dump, "--dbname"]
    assert site.fenced(*restore, site.name, PGUSER="owner").returncode == 0
    site.assert_refused("DELETE FROM orders")
    copy = new_site()
    copy.sql("CREATE TABLE palisade_fans (id int)", "owner")
    site.tool(*restore, copy.name, PGUSER="owner")


def test_protect_repairs_the_restore_of_a_backup_of_version_3(site):
    cluster = site.cluster.call("get_status")["cluster_id"]
    site.sql(f"{SQL['4b18279']}; SELECT palisade_fence('orders', '{cluster}', ARRAY['{site.lock}'])")
    site.tool("pg_dump", "--format=custom", "--file", site.home / "dump")
    site.protect()
    site.fenced("pg_restore", "--clean", "--if-exists", "--dbname", site.name, site.home / "dump")
    site.protect()
    site.assert_writes(PGUSER="owner")
    site.must("fence", "uninstall", "--yes")
    assert "palisade" not in schema_of(site)
