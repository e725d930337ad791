"""Starts one cluster for all tests, and builds the member in Go."""

import inspect
import os
import subprocess
import warnings

import pytest
import releases
from cluster import REPOSITORY, TARGET, Cluster
from members import RELEASE, Group, count_disturbances

ATTEMPTS = 3


def pytest_configure(config):
    config.addinivalue_line("markers", "undisturbed: the test expects that the leader neither changes nor pauses")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Repeats a test with the mark `undisturbed` if it has failed, and a busy machine has disturbed the leader meanwhile."""
    if not pyfuncitem.get_closest_marker("undisturbed"):
        return None
    fixtures = pyfuncitem.funcargs
    arguments = {name: fixtures[name] for name in inspect.signature(pyfuncitem.obj).parameters}
    for attempt in range(1, ATTEMPTS + 1):
        before = count_disturbances(fixtures["cluster"])
        try:
            pyfuncitem.obj(**arguments)
            return True
        except AssertionError as error:
            if attempt == ATTEMPTS or count_disturbances(fixtures["cluster"]) == before:
                raise
            warnings.warn(f"repeating {pyfuncitem.name}, because the leader was disturbed: {error}", stacklevel=1)
        while fixtures["groups"]:
            fixtures["groups"].pop().close()


@pytest.fixture(scope="session")
def cluster():
    with Cluster(has_fast_timers=True) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def go_members(cluster):
    settings = {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache"), "GOPROXY": "off", "GOFLAGS": "-buildvcs=false"}
    programs = {}
    for kind, source in {"go": REPOSITORY, "old-go": releases.source(RELEASE)}.items():
        programs[kind] = cluster.folder / kind
        command = ["go", "build", "-o", programs[kind], "./internal/member"]
        subprocess.run(command, cwd=source / "clients/go", env=os.environ | settings, check=True)
    return programs


@pytest.fixture
def groups():
    groups = []
    yield groups
    for group in groups:
        group.close()


@pytest.fixture
def new_group(cluster, go_members, groups):
    """Returns a function that creates a group, whose members end with the test."""

    def create(count, **options):
        group = Group(cluster, go_members, f"group-{len(list(cluster.data.glob('*.db')))}", count, **options)
        groups.append(group)
        return group

    return create
