"""Runs the JUnit tests of this folder, which cover what only JDBC and Spring have."""

import os
import subprocess

import databases
import pytest
from actors import built
from cluster import free_port


@pytest.mark.parametrize("kind", ["postgres"])
def test_jdbc_and_spring_in_java(new_store, cluster, postgres):
    environment = cluster.environment | new_store().variables | {"PGBOUNCER_PORT": str(postgres[1])}
    tests = [f"palisade.{name}Test" for name in ("Blocks", "Driver", "Nesting", "Once")]
    subprocess.run([built("java") / "junit", *tests], env=environment, check=True, timeout=180)


@pytest.mark.parametrize("kind", ["mysql"])
def test_catalogs_and_implicit_commits_in_java(new_store, cluster):
    url = "jdbc:mariadb://{host}:{port}/{database}?user={user}".format(**new_store().address)
    command = [built("java") / "junit", "palisade.MysqlTest"]
    subprocess.run(command, env=cluster.environment | {"JDBC_URL": url}, check=True, timeout=180)


@pytest.mark.parametrize("kind", ["postgres", "mysql"])
def test_only_other_threads_get_a_grace_period_in_java(kind, new_store, cluster):
    driver = "postgresql" if kind == "postgres" else "mariadb"
    url = "jdbc:{}://{host}:{port}/{database}?user={user}".format(driver, **new_store().address)
    command = [built("java") / "junit", "palisade.GraceTest"]
    subprocess.run(command, env=cluster.environment | {"JDBC_URL": url}, check=True, timeout=180)


@pytest.mark.parametrize("kind", ["postgres"])
def test_reads_reach_a_standby_in_java(new_store, cluster, server):
    port = free_port()
    environment = cluster.environment | new_store().variables | {"STANDBY_PORT": str(port)}
    with databases.postgres_standby(*server, port):
        subprocess.run([built("java") / "junit", "palisade.StandbyTest"], env=environment, check=True, timeout=180)


@pytest.mark.parametrize("fault", ["log", "thread"])
def test_logged_error_fails_a_passing_test_in_java(fault):
    command = [built("java") / "junit", "palisade.Faults"]
    result = subprocess.run(command, env=os.environ | {"FAULT": fault}, capture_output=True, text=True, check=False, timeout=180)
    assert (result.returncode, "OK (1 test)" in result.stdout, "LOGGED ERROR: " in result.stderr) == (1, True, True)
