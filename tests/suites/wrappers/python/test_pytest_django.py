"""Runs the tests of the Django shop with pytest. The migration and each test then have a cluster of their own."""

import os
import subprocess
import sys

from actors import built
from cluster import PROGRAM, REPOSITORY

CLIENT = REPOSITORY / "clients/python"


def test_shop_passes_its_tests_with_the_fixture(postgres, cluster):
    variables = {
        "PYTHONPATH": os.pathsep.join([str(CLIENT), str(built("python") / "packages")]),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        "PYTEST_PLUGINS": "pytest_django.plugin,palisade_locks.pytest_plugin",
        "PALISADE_BIN": str(PROGRAM),
        "PGHOST": "127.0.0.1",
        "PGPORT": str(postgres[0]),
        "PGUSER": "postgres",
        "PGDATABASE": "with_pytest",
    }
    options = ["--ds=shop.settings", "-o", "usefixtures=palisade_cluster", "-k", "second_run"]
    command = [sys.executable, "-m", "pytest", *options, "billing/tests.py"]
    subprocess.run(command, cwd=CLIENT / "examples/shop", env=cluster.environment | variables, check=True)
