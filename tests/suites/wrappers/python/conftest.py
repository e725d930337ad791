"""Applies the Python client's check for logged errors to the tests in this directory, and to their programs."""

import contextlib
import os
import subprocess
import sys
from pathlib import Path

import pytest
from actors import built
from cluster import PROGRAM, REPOSITORY
from stores import Postgres

CLIENT = REPOSITORY / "clients/python"
HERE = Path(__file__).parent
sys.path.append(str(REPOSITORY / "clients/python/tests/error_log"))

import error_check  # noqa: E402
import error_log  # noqa: E402

error_file = error_check.error_file
python_logs_no_unexpected_error = error_check.python_logs_no_unexpected_error


def pytest_itemcollected(item):
    error_check.fail_on_uncaught_exceptions(item)


@pytest.fixture
def run(postgres, cluster, error_file):
    """Returns a function that runs Python with a new database. Its table has no triggers."""
    with contextlib.closing(Postgres(postgres[0], suffix="_test")) as store:
        packages = os.pathsep.join(map(str, [CLIENT, built("python") / "packages", HERE / "programs", error_check.DIRECTORY]))
        own = {"PYTHONPATH": packages, "PALISADE_BIN": str(PROGRAM), error_log.VARIABLE: str(error_file)}

        def run(*arguments, launcher=(), more_packages=None):
            command = [*launcher, sys.executable, *arguments]
            environment = cluster.environment | store.variables | own
            if more_packages:
                environment["PYTHONPATH"] += f"{os.pathsep}{more_packages}"
            done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)
            assert done.returncode == 0, done.stdout + done.stderr
            return done.stdout + done.stderr

        yield run
