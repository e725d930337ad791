"""`palisade fence status` fails in each state that stops a job or an exempt writer, and their errors name the same cause."""

import psycopg
import pytest
from cluster import wait_until

# No package of Debian or conda-forge has TimescaleDB. Its chunks are children that refuse CREATE TRIGGER.
HYPERTABLE = """CREATE SCHEMA _timescaledb_catalog;
    CREATE TABLE _timescaledb_catalog.hypertable (schema_name name, table_name name);
    GRANT USAGE ON SCHEMA _timescaledb_catalog TO PUBLIC; GRANT SELECT ON _timescaledb_catalog.hypertable TO PUBLIC;
    INSERT INTO _timescaledb_catalog.hypertable VALUES ('public', 'orders');
    SET palisade.protecting = on; CREATE TABLE chunk () INHERITS (orders)"""


def assert_problem(site, cause):
    done = site.run("fence", "status")
    assert done.returncode == 1 and any(cause in line for line in done.stdout.splitlines() if "PROBLEM" in line), done


@pytest.mark.parametrize(
    ("damage", "problem", "error"),
    [
        ("REVOKE ALL ON palisade.palisade_marks, public.palisade_marks FROM job", "job may not claim", "job may not claim"),
        ("REVOKE EXECUTE ON FUNCTION palisade.palisade_raise FROM PUBLIC", "not execute palisade.palisade_raise", "palisade_raise"),
        ("REVOKE USAGE ON SCHEMA palisade FROM PUBLIC", "not use the schema palisade", "schema palisade"),
        ("ALTER TABLE palisade.palisade_marks ENABLE ROW LEVEL SECURITY", "row-level security", "row-level security"),
        ("DROP FUNCTION palisade.palisade_insist", "palisade_insist is missing", "palisade_insist"),
        ("UPDATE palisade_marks SET mark = mark + 1000000", "ahead of the cluster", "ahead of the cluster"),
        ("SELECT palisade_fence('orders', repeat('01', 16), locks) FROM palisade.palisade_rules", "0101", "0101"),
    ],
)
def test_state_in_which_no_job_starts(site, damage, problem, error):
    site.protect("--role", "job")
    site.assert_writes(PGUSER="job")
    site.must("fence", "status")
    site.sql(damage)
    assert_problem(site, problem)
    site.assert_not_started(error, PGUSER="job")


def test_lost_sequence_is_a_problem_that_protect_repairs(site):
    site.protect()
    site.sql("DROP SEQUENCE palisade.palisade_marks_by_token_3")
    assert_problem(site, "palisade_marks_* is missing")
    site.protect()
    site.assert_writes()


def test_new_owner_that_may_not_claim_is_a_problem_unless_accepted(site):
    site.protect()
    site.sql("ALTER TABLE orders OWNER TO job")
    assert_problem(site, "job may not claim")
    site.must("fence", "status", "--accept", "job")


def test_protect_repairs_marks_that_the_functions_may_not_change(site):
    site.sql(f"CREATE ROLE {site.name} LOGIN SUPERUSER")
    site.protect(PGUSER=site.name)
    site.sql(f"ALTER TABLE palisade.palisade_marks OWNER TO app; ALTER ROLE {site.name} NOSUPERUSER")
    assert_problem(site, "which may not change the marks")
    site.protect()
    site.assert_writes(PGUSER="owner")


def test_renamed_role_is_named(site):
    site.sql(f"CREATE ROLE {site.name}")
    site.protect("--role", site.name)
    site.sql(f"ALTER ROLE {site.name} RENAME TO {site.name}_new")
    cause = f"the role {site.name} of its rule does not exist"
    assert_problem(site, cause)
    with pytest.raises(psycopg.Error, match=cause):
        site.sql("DELETE FROM orders", "app")


def test_hypertable_is_refused_and_a_later_one_reported(site):
    site.protect()
    site.sql(HYPERTABLE)
    assert_problem(site, "orders is a hypertable")
    site.assert_not_started("orders is a hypertable")
    site.must("fence", "unprotect", "orders")
    for table in ("orders", "chunk"):
        assert "orders is a hypertable" in site.run("fence", "protect", table, "--lock", site.lock).stderr
    assert site.status()["tables"] == []


def test_forgotten_transaction_on_the_marks_is_named(site):
    site.protect()
    site.assert_writes()
    admin = site.connect()
    admin.execute("BEGIN; SELECT FROM palisade_marks FOR UPDATE")
    cause = f"the process {admin.info.backend_pid} has locked palisade_marks"
    job = site.start("lock", site.lock, "--fence", "postgres", "--", "true")
    assert cause in job.stderr.readline()
    assert_problem(site, cause)
    admin.execute("COMMIT")
    assert job.wait(60) == 0


def test_missing_synchronous_standby_is_a_problem(site):
    def set_standbys(names):
        site.sql(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
        site.sql("SELECT pg_reload_conf()")
        wait_until(lambda: site.sql("SHOW synchronous_standby_names") == [names], "the server has the setting")

    site.protect()
    site.callback(set_standbys, "")
    set_standbys("ANY 2 (a, b)")
    assert_problem(site, "wait for 2 synchronous standbys")


def test_status_says_that_it_could_not_ask_the_cluster(site):
    site.protect()
    done = site.must("fence", "status", "--endpoints", "127.0.0.1:9")
    assert "it is unknown whether" in done.stdout
