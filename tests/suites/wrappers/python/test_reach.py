"""A block reaches the work of a FastAPI route and of other processes, and keeps its lock under a frozen clock."""

import ast
import graphlib
from pathlib import Path

import pytest
from cluster import PROGRAM, REPOSITORY

CLIENT = REPOSITORY / "clients/python"
PROGRAMS = Path(__file__).with_name("programs")


@pytest.mark.parametrize("program", ["dependencies", "processes", "frozen"])
def test_program_passes_its_checks(run, program):
    assert run(PROGRAMS / f"{program}.py") == "done\n"


@pytest.mark.parametrize("cluster_of", ["dev", "fixture"])
def test_pytest_names_a_table_with_each_driver(run, cluster_of):
    options = ["-q", "-W", "error", "-p", "no:cacheprovider", "-p", "palisade_locks.pytest_plugin", "--noconftest"]
    if cluster_of == "fixture":
        options += ["-o", "usefixtures=palisade_cluster"]
    launcher = ["env", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", *([PROGRAM, "dev", "--"] if cluster_of == "dev" else [])]
    output = run("-m", "pytest", *options, PROGRAMS / "drivers.py", launcher=launcher)
    for driver in ("psycopg", "psycopg2", "asyncpg"):
        assert output.count(f"writing to by_{driver} was accepted without a token") == 1


def test_modules_of_the_fence_import_each_other_in_no_circle():
    imports = {}
    for path in (CLIENT / "palisade_locks/fence").glob("*.py"):
        nodes = ast.walk(ast.parse(path.read_text()))
        local = [node for node in nodes if isinstance(node, ast.ImportFrom) and node.level == 1]
        imports[path.stem] = {node.module or alias.name for node in local for alias in node.names}
    assert set(graphlib.TopologicalSorter(imports).static_order()) == set(imports)
