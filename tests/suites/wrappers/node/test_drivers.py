"""Runs drivers.test.js and the example of the Node.js package in a new database without the SQL of the fence."""

import json
import subprocess

import pytest
from actors import built


def empty_database(store, name):
    store.sql(f"CREATE DATABASE {name}")
    return store.address | {"database": name}


@pytest.mark.parametrize("kind", ["postgres", "mysql"])
def test_drivers_of_node(new_store, cluster, kind):
    address = empty_database(new_store(), "node_drivers")
    environment = cluster.environment | {"ADDRESS": json.dumps(address)}
    subprocess.run(["node", built("node") / "drivers.test.js"], env=environment, check=True, timeout=120)


@pytest.mark.parametrize("kind", ["postgres"])
def test_packed_example_of_node_counts(new_store, cluster):
    store = new_store()
    environment = cluster.environment | store.variables | {"PGDATABASE": empty_database(store, "node_example")["database"]}
    example = ["node", built("node") / "node_modules/palisade-locks/examples/postgres.js"]
    outputs = [subprocess.check_output(example, env=environment, text=True, timeout=120) for _ in range(2)]
    assert outputs == ["wrote invoice 1\n", "wrote invoice 2\n"]
