"""Runs the JUnit tests of this folder, which cover what only JDBC and Spring have."""

import subprocess

import pytest
from actors import built


@pytest.mark.parametrize("kind", ["postgres"])
def test_jdbc_and_spring_in_java(new_store, cluster, postgres):
    environment = cluster.environment | new_store().variables | {"PGBOUNCER_PORT": str(postgres[1])}
    tests = [f"palisade.{name}Test" for name in ("Blocks", "Driver", "Once")]
    subprocess.run([built("java") / "junit", *tests], env=environment, check=True, timeout=180)


@pytest.mark.parametrize("kind", ["mysql"])
def test_catalogs_and_implicit_commits_in_java(new_store, cluster):
    url = "jdbc:mariadb://{host}:{port}/{database}?user={user}".format(**new_store().address)
    command = [built("java") / "junit", "palisade.MysqlTest"]
    subprocess.run(command, env=cluster.environment | {"JDBC_URL": url}, check=True, timeout=180)
