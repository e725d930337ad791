"""Tests `palisade fence`, and `--fence postgres` for each command that has it."""

import shlex
import signal

import psycopg
import pytest
from cluster import REPOSITORY, wait_until
from site_under_test import psql

ADAPTERS = "crates/fence/src/adapters"
WRITE = "UPDATE orders SET run = run + 1"


@pytest.mark.parametrize("file", ["postgres.sql", "mysql.sql", "sqlite.sql", "redis.lua"])
def test_print_writes_the_file_of_a_store(site, file):
    printed = site.must("fence", "print", file.split(".")[0], PGHOST="/nowhere").stdout
    assert printed == (REPOSITORY / ADAPTERS / file).read_text()


def test_protect_status_and_unprotect(site):
    assert "run `palisade fence protect`" in site.run("fence", "status").stdout
    assert site.protect().stdout == f"orders is protected by the lock {site.lock}\n"
    site.assert_writes(PGUSER="owner")
    site.assert_refused(WRITE)
    status = site.status()
    assert (status["version"], status["ddl_fenced"], status["problems"]) == (6, True, [])
    assert [(table["table"], table["locks"]) for table in status["tables"]] == [("orders", [site.lock])]
    assert [mark["lock"] for mark in status["marks"]] == [site.lock]
    assert f"before, by the lock {site.lock} of" in site.protect("--lock", "other", PGUSER="owner").stderr
    site.must("fence", "unprotect", "orders")
    site.sql(WRITE)
    site.assert_not_started(f"no table of the database is protected by the lock {site.lock}")


def test_names_stay_text(site):
    table, role = "Or\"ders'; DROP TABLE orders; --", f"J'o\"b; {site.name}"
    site.lock = "it's\\ -c x=$(id),:é%s"
    quoted_table, quoted_role = (psycopg.sql.Identifier(name).as_string() for name in (table, role))
    site.sql(f"CREATE ROLE {quoted_role} LOGIN; CREATE TABLE {quoted_table} (run int); GRANT ALL ON {quoted_table} TO PUBLIC")
    site.must("fence", "protect", table, "PUBLIC.ORDERS", "--lock", site.lock, "--role", role)
    insert = f"INSERT INTO {quoted_table} VALUES (1)"
    assert site.fenced(*psql(insert), PGUSER=role).stdout == "INSERT 0 1\n"
    site.assert_refused(insert, role)
    site.assert_refused(WRITE, role)
    site.sql(insert, "app")
    assert {(table["locks"][0], table["roles"][0]) for table in site.status()["tables"]} == {(site.lock, role)}
    site.must("fence", "unprotect", quoted_table)
    site.sql(insert, role)


def test_failed_protect_names_the_cause_and_changes_nothing(site):
    site.sql("CREATE VIEW shown AS SELECT * FROM orders; CREATE TABLE theirs (); CREATE MATERIALIZED VIEW sums AS SELECT 1")
    for more, user, code, cause in [
        (["missing"], "postgres", 5, 'has no table "missing"'),
        (["not a name"], "postgres", 5, 'has no table "not a name"'),
        (["shown"], "postgres", 2, "shown is not a table"),
        (["sums"], "postgres", 2, "also refuses the REFRESH of a stale job"),
        (["--role", "nobody"], "postgres", 2, "the role nobody does not exist"),
        (["theirs"], "owner", 4, "use the role that owns the table"),
    ]:
        done = site.run("fence", "protect", "orders", *more, "--lock", site.lock, PGUSER=user)
        assert (done.returncode, cause in done.stderr) == (code, True), done.stderr
    assert site.status()["version"] is None


def test_missing_right_or_marks_keep_the_command_from_starting(site):
    site.protect()
    site.assert_not_started("GRANT SELECT, INSERT, UPDATE ON palisade.palisade_marks TO app", PGUSER="app")
    assert site.status(PGUSER="app")["problems"] == []
    site.sql("DROP TABLE palisade.palisade_marks CASCADE")
    site.assert_not_started("the high-water marks are lost")
    assert "palisade_marks was lost" in site.run("fence", "protect", "orders", "--lock", site.lock).stderr


def test_table_of_another_cluster_is_named(site):
    site.protect()
    site.sql(f"SELECT palisade_fence('orders', '{'02' * 16}', ARRAY['{site.lock}'])")
    site.assert_not_started(f"orders is protected for the cluster {'02' * 16}")


def test_child_without_an_event_trigger_is_protected_at_the_next_start(site):
    assert "DDL isn't fenced" in site.protect(PGUSER="owner").stderr
    site.sql("GRANT ALL ON palisade_marks TO app; CREATE TABLE child () INHERITS (orders)", "owner")
    assert site.status()["problems"] == ["the triggers of child are missing or disabled; protect orders again"]
    site.assert_not_started("the triggers of child are missing", PGUSER="app")
    site.assert_writes(PGUSER="owner")
    site.assert_refused("INSERT INTO child VALUES (1)")


def test_status_reports_an_asynchronous_standby(site):
    site.protect()
    with site.server.connect(replication="true", application_name="spare"):
        assert site.status()["problems"] == ["the standby spare is not synchronous, so a failover to it could lose a mark"]
        assert "could not read whether the standbys" in site.status(PGUSER="owner")["problems"][0]
        assert site.run("fence", "status").returncode == 1
        assert site.run("fence", "status", "--accept", "spare").returncode == 0


def test_once_elect_and_nested_locks_write(site):
    site.protect()
    fence = ["--fence", "postgres", "--"]
    for _ in range(2):
        site.must("lock", site.lock, "--once", "monday", *fence, *psql(WRITE))
    site.must("elect", site.lock, *fence, *psql(WRITE))
    site.sql("CREATE TABLE more (run int)")
    site.must("fence", "protect", "more", "--lock", "inner")
    inner = [site.environment["PALISADE_BIN"], "lock", "inner", "--capacity", "3", "--slots", "2", *fence]
    site.must("lock", site.lock, *fence, *inner, *psql(f"{WRITE}; INSERT INTO more VALUES (1)"))
    assert site.sql("SELECT run FROM orders") == [3]
    assert "needs a command and an exclusive lock" in site.run("lock", site.lock, "--shared", *fence, "true").stderr


def test_settings_of_the_job_stay(site):
    site.protect()
    options = r"-c synchronous_commit=off -c default_transaction_isolation=repeatable\ read"
    site.assert_writes(PGOPTIONS=options)
    shown = site.fenced(
        *psql("SELECT current_setting('synchronous_commit'), current_setting('application_name')"),
        PGOPTIONS=options,
        PGAPPNAME="mine",
    )
    assert shown.stdout == "off|mine\n"


def test_each_shard_has_its_own_token(site):
    shards = ["shards", site.lock, "--count", "3", "--fence", "postgres", "--", "sh", "-c"]
    script = shlex.join(psql("INSERT INTO orders VALUES (1)")) + " && exec sleep 600"
    unprotected = site.run(*shards, script)
    assert (unprotected.returncode, f"--lock {site.lock}/shards" in unprotected.stderr) == (125, True)
    site.must("fence", "protect", "orders", "--lock", f"{site.lock}/shards")
    member = site.start(*shards, script)
    wait_until(lambda: site.sql("SELECT sum(run) FROM orders") == [3], "each shard has written")
    assert site.sql("SELECT slot FROM palisade_marks ORDER BY slot") == [0, 1, 2]
    member.terminate()
    assert member.wait(60) == 0


@pytest.mark.parametrize("statement", [WRITE, "SELECT FROM orders FOR UPDATE", "LOCK orders"])
def test_frozen_transaction_does_not_block_the_next_holder(site, statement):
    site.protect()
    variables = site.fenced("sh", "-c", 'echo "$PGOPTIONS"; echo "$PGAPPNAME"').stdout.splitlines()
    frozen, idle = (site.connect(options=variables[0], application_name=variables[1]) for _ in range(2))
    frozen.execute(f"BEGIN; {statement}")
    site.assert_writes()
    with pytest.raises(psycopg.OperationalError):
        frozen.execute("COMMIT")
    with pytest.raises(psycopg.Error, match="stale token"):
        idle.execute(WRITE)


def test_signal_ends_a_claim_that_waits(site):
    site.protect()
    site.connect().execute("BEGIN; LOCK palisade_marks")
    holder = site.start("lock", site.lock, "--fence", "postgres", "--", "echo", "started")
    wait_until(lambda: site.sql("SELECT pid FROM pg_locks WHERE NOT granted"), "the claim waits")
    holder.send_signal(signal.SIGTERM)
    assert (holder.communicate(timeout=30)[0], holder.returncode) == ("", 143)
    site.must("lock", site.lock, "--nonblock", "true")


def test_claim_waits_for_the_commit_of_a_released_holder(site):
    site.protect()
    hold = site.fenced("printenv", "PGOPTIONS").stdout.strip()
    request = site.connect(options=hold)
    request.execute(f"BEGIN; {WRITE}")
    job = site.start("lock", site.lock, "--fence", "postgres", "--", "true")
    wait_until(lambda: site.sql("SELECT pid FROM pg_locks WHERE NOT granted"), "the job claims")
    request.execute("SELECT pg_sleep(1.6); COMMIT")
    assert job.wait(60) == 0
