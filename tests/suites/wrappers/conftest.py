"""Starts one cluster and one server of each kind for all tests. A language has one actor for most of them."""

import contextlib
import re

import databases
import pytest
from actors import LANGUAGES, Actor, logged_errors
from cluster import FEW_NODES, Cluster, free_port
from program import Program
from stores import Mysql, Postgres, Sqlite

STORES = ["postgres", "pgbouncer", "mysql", "sqlite"]
# Node.js 18 has no driver for SQLite.
UNSUPPORTED = {("node", "sqlite")}
IGNORED = "ignore_startup_parameters = extra_float_digits"


def pytest_configure(config):
    config.addinivalue_line("markers", "stores(*names): the scenario applies only to these stores")
    config.addinivalue_line("markers", "logs(pattern): an actor may log errors that match this regular expression")


def pytest_generate_tests(metafunc):
    if "language" in metafunc.fixturenames:
        marker = metafunc.definition.get_closest_marker("stores")
        kinds = marker.args if marker else STORES
        cases = [(language, kind) for language in LANGUAGES for kind in kinds if (language, kind) not in UNSUPPORTED]
        metafunc.parametrize(("language", "kind"), cases)


@pytest.fixture(autouse=True)
def nothing_unexpected_is_logged(request):
    """Pools and ORMs often log an error and go on, for example with a new connection, so a scenario alone would pass."""
    yield
    patterns = [marker.args[0] for marker in request.node.iter_markers("logs")]
    lines = [logged_errors.pop(0) for _ in range(len(logged_errors))]
    assert [line for line in lines if not any(re.search(pattern, line) for pattern in patterns)] == []


@pytest.fixture(scope="session")
def cluster():
    with Cluster(size=FEW_NODES) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def server():
    """Yields the folder and the port of PostgreSQL."""
    port = free_port()
    with databases.postgres_on_port(port) as folder:
        yield folder, port


@pytest.fixture(scope="session")
def postgres(server):
    """Yields the ports of PostgreSQL and of PgBouncer."""
    with databases.pgbouncer(*server, IGNORED) as pooled:
        yield server[1], pooled


@pytest.fixture(scope="session")
def small_pooler(server):
    """Yields the port of a PgBouncer with two connections to each database."""
    with databases.pgbouncer(*server, f"{IGNORED}\ndefault_pool_size = 2") as pooled:
        yield pooled


@pytest.fixture(scope="session")
def mysql():
    port = free_port()
    with databases.mysql(port):
        yield port


@pytest.fixture(scope="session")
def stack():
    with contextlib.ExitStack() as stack:
        yield stack


@pytest.fixture(scope="session")
def shared():
    """Keeps the stores and programs that tests reuse, because a start takes much longer than a scenario."""
    return {}


@pytest.fixture
def new_store(kind, request, stack, cluster):
    def new_store():
        if kind == "mysql":
            store = Mysql(request.getfixturevalue("mysql"))
        elif kind == "sqlite":
            store = Sqlite(cluster.data)
        else:
            direct, pooled = request.getfixturevalue("postgres")
            store = Postgres(direct, pooled if kind == "pgbouncer" else direct)
        return stack.enter_context(contextlib.closing(store))

    return new_store


@pytest.fixture
def store(language, kind, shared, new_store):
    if (language, kind, "store") not in shared:
        shared[language, kind, "store"] = new_store()
    store = shared[language, kind, "store"]
    store.sql("DELETE FROM orders")
    return store


@pytest.fixture
def scoped():
    return False


@pytest.fixture
def program(language, kind, scoped, store, shared, stack, cluster):
    key = (language, kind, scoped)
    if key not in shared or shared[key].actor.process.poll() is not None:
        shared[key] = Program(stack.enter_context(Actor(language, cluster.environment)), store, scoped=scoped)
    yield shared[key]
    shared[key].close()
    shared[key].held.clear()
    shared[key].connections.clear()


@pytest.fixture
def hold(program):
    """Returns a hold that has claimed."""
    hold = program.lock()
    hold.execute("SELECT 1")
    return hold


@pytest.fixture
def start(cluster):
    """Returns a function that starts an actor for this test alone."""
    with contextlib.ExitStack() as stack:
        yield lambda language, *launcher, **variables: stack.enter_context(
            Actor(language, cluster.environment | variables, launcher)
        )
