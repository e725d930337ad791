"""`palisade dev` with the developer's database, and with the tests of an application."""

import json
import signal
from pathlib import Path

import psycopg
import pytest
from cluster import PROGRAM, free_port
from site_under_test import psql

WRITE = "UPDATE orders SET run = run + 1"


def private(site, *words):
    """Runs `palisade` with a new private cluster."""
    return site.must("dev", "--", PROGRAM, *words).stdout


def cluster_id(status):
    return json.loads(status)["cluster_id"]


def start_dev(site):
    """Returns the process, and its context. `dev` needs six ports, so these are below those of the other tests."""
    while True:
        dev = site.start("dev", "--port-base", str(free_port() - 2_000), XDG_CONFIG_HOME=str(site.home))
        if dev.stdout.readline():
            return dev, {"PALISADE_CONTEXT": dev.stdout.readline().split()[5]}
        assert "in use" in dev.stderr.read()


def test_dev_keeps_its_id_but_shares_it_with_nobody(site):
    dev, context = start_dev(site)
    site.protect(**context)
    site.assert_writes(**context)
    dev.kill()
    dev.wait()
    site.assert_writes(**start_dev(site)[1])
    site.assert_not_started("is protected for the cluster", **start_dev(site)[1])


def test_command_has_its_own_input_output_limits_and_exit_code(site):
    script = "cat; ulimit -n; ulimit -Hc"
    process = site.start("dev", "--", "sh", "-c", f"{script}; exit 7")
    assert process.communicate("text\n") == (site.tool("sh", "-c", script, input="text\n"), "")
    assert process.returncode == 7
    assert site.run("dev", "--", "no-such-program").returncode == 127


def test_cluster_outlasts_the_cleanup_of_a_stopped_command(site):
    script = """trap '"$0" lock a -- true && exit 9' TERM; echo "$PALISADE_CONTEXT"; while sleep 0.1; do :; done"""
    process = site.start("dev", "--", "sh", "-c", script, PROGRAM)
    context = Path(process.stdout.readline().strip())
    process.send_signal(signal.SIGTERM)
    assert process.wait(60) == 9
    assert not context.parent.exists()


def test_command_cannot_choose_the_developers_cluster(site):
    status = ["--context", site.environment["PALISADE_CONTEXT"], "status", "-o", "json"]
    statuses = [site.must(*status).stdout, private(site, *status), private(site, *status)]
    assert len(set(map(cluster_id, statuses))) == 3
    inner = site.must("lock", site.lock, "--", PROGRAM, "dev", "--", "env").stdout
    assert "PALISADE_TOKEN=" not in inner


def rename(site, name):
    site.server.sql(f"ALTER DATABASE {site.name} RENAME TO {name}")
    site.name = site.environment["PGDATABASE"] = name


def test_data_needs_a_private_cluster_and_a_database_for_tests(site):
    rename(site, "latest")
    private(site, "fence", "protect", "orders", "--lock", site.lock)
    private(site, "lock", site.lock, "--fence", "postgres", "--", *psql(WRITE))
    with pytest.raises(psycopg.Error, match='the word "test"'):
        site.sql(WRITE)
    rename(site, "shop_test")
    site.sql("TRUNCATE orders; INSERT INTO orders VALUES (1)")
    with pytest.raises(psycopg.Error, match="of another cluster"):
        site.sql(f"SELECT palisade_admit('{'01' * 16}', '{site.lock}', 0, 1); {WRITE}")
    site.protect()
    site.assert_refused(WRITE)


def test_database_for_tests_rejects_a_stale_token(site):
    rename(site, "test_shop")
    private(site, "fence", "protect", "orders", "--lock", site.lock)
    job = f'"$0" lock {site.lock} --fence postgres -- printenv PGOPTIONS'
    old, new = site.must("dev", "--", "sh", "-c", f"{job}; {job}", PROGRAM).stdout.splitlines()
    site.connect(options=new).execute(WRITE)
    with pytest.raises(psycopg.Error, match="stale token"):
        site.connect(options=old).execute(WRITE)


def test_skipped_jobs_hide_no_table(site):
    script = """{ seq -f 'the job %g was skipped, because' 60; echo 'writing to orders'; } >> "$PALISADE_TEST_NOTES" """
    lines = site.must("dev", "--", "sh", "-c", script).stderr.splitlines()
    assert (lines[0], lines[-1], len(lines)) == (
        "writing to orders",
        "palisade: this test run has 10 more lines about skipped jobs",
        52,
    )
