"""Palisade's patches are the documented ones, and they work next to those of monitoring agents, whichever come first."""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import REPOSITORY, TARGET
from stores import Mysql, Postgres, Sqlite

PROGRAMS = Path(__file__).with_name("programs")
WORKERS = "in_thread in_executor in_pool"
ENGINES = "engine-psycopg engine-psycopg2 engine-pymysql engine-sqlite3 django"
DRIVERS = "psycopg psycopg-async psycopg2 asyncpg asyncpg-pool pymysql sqlite3 sqlite3-chained"
POOLS = "psycopg-pool psycopg-async-pool"
# Where each agent sees statements or its context. It has no instrumentation for the other targets and workers.
SEEN = {
    "sentry": f"{WORKERS} {ENGINES} asyncpg asyncpg-pool",
    "opentelemetry": f"{WORKERS} {ENGINES} {DRIVERS} {POOLS}",
    "ddtrace": f"in_executor {ENGINES} {DRIVERS} {POOLS}",
    "newrelic": f"{ENGINES} {DRIVERS} {POOLS}",
    "elastic": f"{ENGINES} {DRIVERS}",
}
# The agents can't reach any network from there.
ISOLATED = ["unshare", "--net", *(["--map-root-user"] if os.geteuid() else [])]


@pytest.fixture(scope="module")
def agents():
    """Returns the directory with the agents' packages."""
    requirements = Path(__file__).with_name("requirements-agents.txt")
    packages = TARGET.resolve() / "tmp/pip/agents"
    installed = packages / "installed"
    if not installed.exists() or installed.read_text() != requirements.read_text():
        shutil.rmtree(packages, ignore_errors=True)
        options = ["--quiet", "--disable-pip-version-check", "--no-compile", "--no-deps", "--target", packages]
        subprocess.run([sys.executable, "-m", "pip", "install", *options, "-r", requirements], check=True)
        shutil.copy(requirements, installed)
    return packages


@pytest.fixture
def run_isolated(run, agents, server, mysql, tmp_path):
    """Returns a function that runs a program with all three databases, and checks that no stale write has reached them."""
    with contextlib.ExitStack() as stack:
        stores = [stack.enter_context(contextlib.closing(each)) for each in (Postgres(server[1]), Mysql(mysql), Sqlite(tmp_path))]
        postgres, mariadb, sqlite = (store.address["database"] for store in stores)
        (socket,) = stores[1].sql("SELECT @@socket")
        variables = [f"PGHOST={server[0]}", f"PGDATABASE={postgres}", f"MYSQL_SOCKET={socket}", f"MYSQL_DATABASE={mariadb}"]
        launcher = [*ISOLATED, "env", *variables, f"SQLITE_FILE={sqlite}"]
        yield lambda name, *arguments: run(PROGRAMS / name, *arguments, launcher=launcher, more_packages=agents)
        for store in stores:
            assert store.ids() and 0 not in store.ids()


@pytest.mark.parametrize("order", ["before", "after"])
@pytest.mark.parametrize("agent", SEEN)
def test_agent_and_fence_both_work(run_isolated, agent, order):
    (seen,) = [line for line in run_isolated("monitored.py", agent, order).splitlines() if line.startswith("seen:")]
    assert set(SEEN[agent].split()) - set(seen.split()) == set()


def test_manual_lists_exactly_what_is_patched(run_isolated):
    page = (REPOSITORY / "docs/reference/python-patches.md").read_text()
    table = page.partition("| Owner | Attributes | Purpose |\n|---|---|---|\n")[2].partition("\n\n")[0]
    assert table.strip() == run_isolated("patched.py").strip()
