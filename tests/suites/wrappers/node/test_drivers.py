"""Runs the tests in this folder, and the first example of the README, each in a new database without the SQL of the fence."""

import json
import subprocess

import pytest
from actors import built


def empty_database(store, name):
    store.sql(f"CREATE DATABASE {name}")
    return store.address | {"database": name}


@pytest.mark.parametrize("topic", ["drivers", "blocks"])
@pytest.mark.parametrize("kind", ["postgres", "mysql"])
def test_drivers_of_node(new_store, cluster, kind, topic):
    address = empty_database(new_store(), f"node_{topic}")
    environment = cluster.environment | {"ADDRESS": json.dumps(address)}
    subprocess.run(["node", built("node") / f"{topic}.test.js"], env=environment, check=True, timeout=120)


@pytest.mark.parametrize("kind", ["postgres"])
def test_packed_example_of_node_counts(new_store, cluster):
    store = new_store()
    environment = cluster.environment | store.variables | {"PGDATABASE": empty_database(store, "node_example")["database"]}
    page = (built("node") / "node_modules/palisade-locks/README.md").read_text()
    example = built("node") / "example.js"
    example.write_text(page.split("```")[1].removeprefix("js"))
    outputs = [subprocess.check_output(["node", example], env=environment, text=True, timeout=120) for _ in range(2)]
    assert outputs == ["wrote invoice 1\n", "wrote invoice 2\n"]
