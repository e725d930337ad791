"""Starts one cluster for all tests, and runs the program in an empty folder."""

import subprocess

import pytest
from cluster import PROGRAM, Cluster


@pytest.fixture(scope="session")
def cluster():
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def palisade(cluster, tmp_path, monkeypatch):
    """Returns a function that runs the program as root, checks its exit code, and returns its result. Keywords are variables."""
    monkeypatch.chdir(tmp_path)

    def run(*arguments, code=0, input="", prefix=(), **variables):
        command, environment = [*prefix, PROGRAM, *arguments], cluster.environment | variables
        result = subprocess.run(command, env=environment, input=input, capture_output=True, encoding="utf-8", timeout=120)
        assert result.returncode == code, result
        return result

    return run
