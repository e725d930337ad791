"""Starts one cluster and one PostgreSQL server for all tests."""

import itertools

import databases
import psycopg
import pytest
from cluster import Cluster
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
    with databases.postgres() as folder:
        yield folder


@pytest.fixture
def database_url(postgres):
    """Returns the address of a database without tables."""
    url = f"postgresql:///postgres?host={postgres}&user=postgres"
    with psycopg.connect(url) as db:
        db.execute("SET lock_timeout = '60s'; DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    return url
