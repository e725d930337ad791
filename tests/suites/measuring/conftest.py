"""Gives each test its own node, whose metrics count only that test."""

import pytest
from cluster import Cluster


@pytest.fixture
def cluster():
    with Cluster(size=1) as cluster:
        yield cluster
