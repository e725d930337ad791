"""Starts one cluster and one PostgreSQL server for all tests."""

import itertools
import os
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path

import psycopg
import pytest
from cluster import Cluster, wait_until
from support import ROOT

import palisade_locks

numbers = itertools.count()


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PALISADE_CONTEXT", str(cluster.context))
        patch.setenv("PYTHONPATH", str(ROOT))
        yield cluster


@pytest.fixture
def client(cluster):
    return palisade_locks.connect(ttl=60)


@pytest.fixture
def name():
    """Returns a lock name that no other test uses."""
    return f"tests/{next(numbers)}"


@pytest.fixture(scope="session")
def postgres():
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=shutil.which("initdb"))
    assert initdb, "these tests need PostgreSQL"
    programs = Path(initdb).parent
    # The path of a socket must be short, and the user postgres must reach it.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        options = {"cwd": folder, "stdout": subprocess.DEVNULL}
        if os.geteuid() == 0:
            shutil.chown(folder, "postgres")
            options["user"] = "postgres"
        subprocess.run(
            [initdb, *["-U", "postgres", "-A", "trust", "-E", "UTF8"], "--no-sync", "--no-locale", "data"], check=True, **options
        )
        command = [programs / "postgres", "-D", "data", "-k", folder, "-F", "-c", "listen_addresses="]
        with subprocess.Popen(command, **options) as server:
            try:
                is_ready = [programs / "pg_isready", "-q", "-U", "postgres", "-h", folder]
                wait_until(lambda: subprocess.run(is_ready).returncode == 0, "PostgreSQL accepts connections")
                yield folder
            finally:
                server.send_signal(signal.SIGINT)


@pytest.fixture
def database_url(postgres):
    """Returns the address of a database without tables."""
    url = f"postgresql:///postgres?host={postgres}&user=postgres"
    with psycopg.connect(url) as db:
        db.execute("SET lock_timeout = '60s'; DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    return url
