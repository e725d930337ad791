"""Starts one cluster and one PostgreSQL for all tests. Each test gets a database and a lock of its own."""

import contextlib

import databases
import pytest
from cluster import FEW_NODES, Cluster, free_port
from site_under_test import Server, Site

ACCESS = """local all all trust
local replication all trust
hostssl all certified 127.0.0.1/32 cert
hostssl all encrypted 127.0.0.1/32 scram-sha-256
hostnossl all encrypted 127.0.0.1/32 reject
host all owner 127.0.0.1/32 trust
host all all 127.0.0.1/32 scram-sha-256
"""


@pytest.fixture(scope="session")
def cluster():
    with Cluster(size=FEW_NODES) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def server():
    port = free_port()
    with databases.postgres_on_port(port) as folder:
        server = Server(folder, port)
        server.write("data/pg_hba.conf", ACCESS)
        server.sql("CREATE ROLE owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE job LOGIN; SELECT pg_reload_conf()")
        yield server


@pytest.fixture
def new_site(cluster, server):
    with contextlib.ExitStack() as stack:
        yield lambda: stack.enter_context(Site(cluster, server))


@pytest.fixture
def site(new_site):
    return new_site()
