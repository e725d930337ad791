"""Tests the program with databases that the SQL of a release has set up."""

import psycopg
import pytest
from releases import RELEASES, source
from site_under_test import psql
from test_commands import ADAPTERS, WRITE

SQL = {release: file.read_text() for release in RELEASES if (file := source(release) / ADAPTERS / "postgres.sql").exists()}
# These releases have `palisade fence protect`, which calls this function.
WITH_RULES = [release for release in SQL if "palisade_fence(target" in SQL[release]]
# These releases have patterns, and keep the rules in a table.
WITH_STORED_RULES = [release for release in SQL if "palisade_rules" in SQL[release]]
# These releases have tables that only count the writes without a token.
WITH_REPORTS = [release for release in SQL if "palisade_report_tables" in SQL[release]]


def test_each_release_is_tested_with_the_rules_that_it_had():
    assert set(SQL) - set(WITH_RULES) == {"54ec172", "b73de67"}
    assert set(WITH_RULES) - set(WITH_STORED_RULES) == {"4b18279"}
    assert set(WITH_STORED_RULES) - set(WITH_REPORTS) == {"1e0699e"}


@pytest.mark.parametrize("release", SQL)
def test_database_of_a_release_keeps_marks_and_protection(site, release):
    cluster = site.cluster.call("get_status")["cluster_id"]
    site.sql(SQL[release])
    site.sql(f"""CREATE TABLE old (run int); SELECT palisade_claim('{cluster}', '{site.lock}', 0, 7);
        CREATE TRIGGER fenced BEFORE INSERT ON old
        FOR EACH STATEMENT EXECUTE FUNCTION palisade_require('{cluster}', '{site.lock}')""")
    if release not in WITH_RULES:
        assert site.status()["problems"] == ["the functions are older than this binary; run `palisade fence protect`"]
        site.assert_not_started("too old for --fence")
    site.protect()
    assert [mark["mark"] for mark in site.status()["marks"]] == [7]
    admitted = f"SELECT palisade_admit('{cluster}', '{site.lock}', 0, 7); INSERT INTO old VALUES (1); {WRITE}"
    site.sql(admitted)
    assert site.fenced(*psql("INSERT INTO old VALUES (2)")).returncode == 0
    with pytest.raises(psycopg.Error, match="stale token"):
        site.sql(admitted)
    site.assert_refused("INSERT INTO old VALUES (3)")


@pytest.mark.parametrize("is_upgraded", [False, True])
@pytest.mark.parametrize("release", WITH_RULES)
def test_rules_of_a_release_still_apply(site, release, is_upgraded):
    cluster = site.cluster.call("get_status")["cluster_id"]
    site.sql(SQL[release])
    site.sql(f"""CREATE TABLE parts (run int) PARTITION BY LIST (run); CREATE TABLE early PARTITION OF parts FOR VALUES IN (1);
        SELECT palisade_fence('parts', '{cluster}', ARRAY['{site.lock}']);
        SELECT palisade_fence('orders', '{cluster}', ARRAY['{site.lock}'], ARRAY['postgres']);
        SELECT palisade_claim('{cluster}', '{site.lock}', 0, 7)""")
    # The program of the release gives its command this setting.
    earlier = site.connect(options=f"-c palisade.hold={cluster}:0:7:{site.lock.encode().hex()}")
    if is_upgraded:
        site.sql(site.must("fence", "print", "postgres").stdout)
    earlier.execute(f"{WRITE}; CREATE TABLE late PARTITION OF parts FOR VALUES IN (2)")

    site.assert_writes()
    site.sql(WRITE, "owner")
    assert site.sql("SELECT run FROM orders") == [3]
    for statement in (WRITE, "INSERT INTO early VALUES (1)", "TRUNCATE late", "DROP TABLE parts"):
        site.assert_refused(statement)
        with pytest.raises(psycopg.Error, match="stale token"):
            earlier.execute(statement)


@pytest.mark.parametrize("is_upgraded", [False, True])
@pytest.mark.parametrize("release", WITH_STORED_RULES)
def test_stored_rules_of_a_release_still_apply(site, release, is_upgraded):
    cluster = site.cluster.call("get_status")["cluster_id"]
    site.lock = f"{site.name}/7"
    site.sql(SQL[release])
    site.sql(f"""CREATE TABLE dropped (run int); CREATE TABLE shared (run int); GRANT ALL ON shared TO app, job;
        SELECT palisade_fence('orders', '{cluster}', ARRAY['{site.name}/*']);
        SELECT palisade_fence('dropped', '{cluster}', ARRAY['{site.lock}']);
        SELECT palisade_fence('shared', '{cluster}', ARRAY['another'], ARRAY['job']);
        SELECT palisade_claim('{cluster}', '{site.lock}', 0, 7)""")
    earlier = site.connect(options=f"-c palisade.hold={cluster}:0:7:{site.lock.encode().hex()}")
    earlier.execute("DROP TABLE dropped")
    if is_upgraded:
        site.sql(site.must("fence", "print", "postgres").stdout)

    # The rule of the dropped table has waited for its successor.
    earlier.execute("CREATE TABLE dropped (run int)")
    status = site.status()
    assert (status["problems"], status["ddl_fenced"]) == ([], True)
    assert [mark["mark"] for mark in status["marks"]] == [7]
    for statement in (WRITE, "INSERT INTO dropped VALUES (1)", "DROP TABLE orders"):
        site.assert_refused(statement)
    site.assert_refused("INSERT INTO shared VALUES (1)", "job")
    site.sql("INSERT INTO shared VALUES (1)", "app")
    site.assert_writes()
    with pytest.raises(psycopg.Error, match="stale token"):
        earlier.execute(WRITE)


def counts(site):
    return {table["table"].rpartition(".")[2]: table["count"] for table in site.status()["unfenced"]}


@pytest.mark.parametrize("is_upgraded", [False, True])
@pytest.mark.parametrize("release", WITH_REPORTS)
def test_report_only_table_of_a_release_keeps_counting(site, release, is_upgraded):
    cluster = site.cluster.call("get_status")["cluster_id"]
    site.sql(SQL[release])
    site.sql(f"""CREATE TABLE enforced (run int); SELECT palisade_fence('enforced', '{cluster}', ARRAY['{site.lock}']);
        SELECT palisade_report_tables('{{orders}}', '{cluster}', ARRAY['{site.lock}']);
        SELECT palisade_claim('{cluster}', '{site.lock}', 0, 7)""")
    earlier = site.connect(options=f"-c palisade.hold={cluster}:0:7:{site.lock.encode().hex()}")
    earlier.execute(WRITE)
    for _ in range(2):
        site.sql(WRITE, "app")
    if is_upgraded:
        site.sql(site.must("fence", "print", "postgres").stdout)

    status = site.status()
    assert (status["problems"], [mark["mark"] for mark in status["marks"]]) == ([], [7])
    assert sorted(table["is_enforced"] for table in status["tables"]) == [False, True]
    assert [(table["count"], bool(table["last_at"])) for table in status["unfenced"]] == [(2, True)]
    site.assert_refused("INSERT INTO enforced VALUES (1)")
    site.sql(WRITE, "app")
    site.assert_writes()
    assert counts(site) == {"orders": 3}
    with pytest.raises(psycopg.Error, match="stale token"):
        earlier.execute(WRITE)

    # The stored rule also makes the successor of the table report, until the second step enforces it.
    site.sql("DROP TABLE orders; CREATE TABLE orders (run int)")
    before = counts(site)["orders"]
    site.sql(WRITE)
    assert counts(site) == {"orders": before + 1}
    site.protect("--yes")
    site.assert_refused(WRITE)


def test_another_role_keeps_using_the_functions_of_version_4(site):
    site.sql(f"{SQL['1e0699e']}; GRANT SELECT, INSERT, UPDATE ON palisade.palisade_marks TO owner")
    protected = site.protect(PGUSER="owner")
    assert "stay at version 4, because only postgres may upgrade them" in protected.stderr
    status = site.status()
    assert (status["version"], status["problems"]) == (4, [])
    assert "the functions are older than this binary; run `palisade fence protect`" in status["notes"]
    site.assert_writes()
