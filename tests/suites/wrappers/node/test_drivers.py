"""Runs the tests in this folder, and the README's database example, each in a new database without the SQL of the fence."""

import contextlib
import json
import subprocess

import databases
import pytest
from actors import ERROR_PREFIX, built
from cluster import PROGRAM, free_port


def empty_database(store, name):
    store.sql(f"CREATE DATABASE {name}")
    return store.address | {"database": name}


def node(*arguments):
    """Returns a command that fails if the program logs an error."""
    return ["node", "--import", built("node") / "logged-errors.js", *arguments]


@pytest.mark.parametrize(
    "fault", ["console.error('x')", "console.warn('could not')", "process.emitWarning('x')", "Promise.reject(new Error())"]
)
def test_logged_error_fails_a_program_of_node(fault):
    result = subprocess.run(node("--eval", fault), capture_output=True, text=True, timeout=120)
    assert result.returncode == 1
    assert result.stderr.startswith(ERROR_PREFIX)


@pytest.mark.parametrize("topic", ["drivers", "blocks", "modules", "holds"])
@pytest.mark.parametrize("kind", ["postgres", "mysql"])
def test_drivers_of_node(new_store, cluster, request, kind, topic):
    address = empty_database(new_store(), f"node_{topic}")
    with contextlib.ExitStack() as stack:
        if (kind, topic) == ("postgres", "holds"):
            address["standby"] = free_port()
            stack.enter_context(databases.postgres_standby(*request.getfixturevalue("server"), address["standby"]))
        environment = cluster.environment | {"ADDRESS": json.dumps(address), "PALISADE_BIN": str(PROGRAM)}
        subprocess.run(node(built("node") / f"{topic}.test.js"), env=environment, check=True, timeout=120)


@pytest.mark.parametrize("kind", ["postgres"])
def test_packed_example_of_node_counts(new_store, cluster):
    store = new_store()
    environment = cluster.environment | store.variables | {"PGDATABASE": empty_database(store, "node_example")["database"]}
    page = (built("node") / "node_modules/palisade-locks/README.md").read_text()
    example = built("node") / "example.js"
    example.write_text(page.split("## Fence a database")[1].split("```")[1].removeprefix("js"))
    store.sql("CREATE ROLE biller")
    subprocess.run(["psql", "-Xc", "CREATE TABLE invoices (number int)"], env=environment, check=True)
    script = f"""import {{ bill, fence, pool }} from '{example}';
        await fence.install(pool);
        for (const step of ["report", "protect", "unprotect"]) {{
            await fence[step](pool, "invoices", {{ roles: ["biller"] }});
            await bill();
        }}"""
    output = subprocess.check_output(node("--input-type=module", "--eval", script), env=environment, text=True, timeout=120)
    assert output == "wrote invoice 1\nwrote invoice 2\nwrote invoice 3\n"
