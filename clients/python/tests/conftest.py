"""Starts one cluster and one PostgreSQL server for all tests."""

import itertools
import os
import textwrap

import databases
import error_check
import psycopg
import pytest
from cluster import FEW_NODES, Cluster
from support import ROOT, python

import palisade_locks

numbers = itertools.count()
PRELUDE = """
import ctypes, gc, multiprocessing, os, signal, sys, threading, palisade_locks
signal.signal(signal.SIGINT, signal.default_int_handler)
client, name = palisade_locks.connect(ttl=60), sys.argv[1]
"""
error_file = error_check.error_file
python_logs_no_unexpected_error = error_check.python_logs_no_unexpected_error


def pytest_itemcollected(item):
    error_check.fail_on_uncaught_exceptions(item)


@pytest.fixture(scope="session")
def cluster():
    with Cluster(size=FEW_NODES) as cluster, pytest.MonkeyPatch.context() as patch:
        patch.setenv("PALISADE_CONTEXT", str(cluster.context))
        patch.setenv("PYTHONPATH", os.pathsep.join([str(ROOT), str(error_check.DIRECTORY)]))
        yield cluster


@pytest.fixture
def client(cluster):
    return palisade_locks.connect(ttl=60)


@pytest.fixture
def name():
    """Returns a lock name that no other test uses."""
    return f"tests/{next(numbers)}"


@pytest.fixture
def program(cluster, name):
    """Returns a function that runs Python code in a new process. The code can use the variables `client` and `name`."""
    # Newer versions of Python warn about each fork of a process with threads, which would change the output.
    return lambda text: python("-u", "-W", "ignore::DeprecationWarning", "-c", PRELUDE + textwrap.dedent(text), name)


@pytest.fixture(scope="session")
def postgres():
    with databases.postgres() as folder:
        yield folder


@pytest.fixture
def database_url(postgres):
    """Returns the address of a database without tables."""
    url = f"postgresql:///postgres?host={postgres}&user=postgres"
    with psycopg.connect(url) as db:
        db.execute("SET lock_timeout = '60s'; DROP SCHEMA IF EXISTS palisade, public CASCADE; CREATE SCHEMA public")
    return url
