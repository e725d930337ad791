"""Starts one cluster for all tests, and builds the member in Go."""

import os
import subprocess

import pytest
from cluster import REPOSITORY, TARGET, Cluster
from members import Group


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture(scope="session")
def go_member(cluster):
    settings = {"GOCACHE": str(TARGET.resolve() / "tmp/go-cache"), "GOPROXY": "off", "GOFLAGS": "-buildvcs=false"}
    program = cluster.folder / "member"
    subprocess.run(
        ["go", "build", "-o", program, "./internal/member"], cwd=REPOSITORY / "clients/go", env=os.environ | settings, check=True
    )
    return program


@pytest.fixture
def new_group(cluster, go_member, request):
    """Returns a function that creates a group, whose members end with the test."""

    def create(count, **options):
        group = Group(cluster, go_member, f"group-{len(list(cluster.data.glob('*.db')))}", count, **options)
        request.addfinalizer(group.close)
        return group

    return create
