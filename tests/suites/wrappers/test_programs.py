"""The example of each language in a drill, and beside an unchanged program under `--fence postgres`."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from actors import built
from cluster import PROGRAM
from program import Program, insert, new_name

pytestmark = pytest.mark.stores("postgres")
# The first run waits in the function, so the drill freezes it before its write.
RUNS = """ALTER TABLE orders ADD run bigint; INSERT INTO orders (run) VALUES (0); CREATE SEQUENCE runs;
    CREATE FUNCTION wait_for_second_run() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        WHILE (SELECT last_value FROM runs) < 2 LOOP PERFORM pg_sleep(0.1); END LOOP;
    END $$"""


def test_example_passes_the_drill_only_with_the_wrapper(language, new_store, cluster):
    example = built(language) / "example"

    def drill(store, variables):
        name = new_name()
        store.sql(RUNS)
        verify = "psql -XAt -c 'SELECT 1 / (run - 1) FROM orders'"
        options = ["--own-lock", "--when", "ready", "--rejected-output", "stale token", "--verify", verify, "-o", "json"]
        environment = cluster.environment | store.variables | variables
        done = subprocess.run(
            [PROGRAM, "drill", name, *options, "--", example, name], env=environment, capture_output=True, check=False
        )
        print(done.stdout.decode(), done.stderr.decode())
        return json.loads(done.stdout)["verdict"], store.sql("SELECT run FROM orders")

    with ThreadPoolExecutor() as threads:
        results = list(threads.map(drill, [new_store(), new_store()], [{}, {"UNFENCED": "1"}]))
    assert results == [("refused", [2]), ("accepted", [1])]


def test_wrapper_and_fence_postgres_stop_each_other(language, new_store, cluster, start):
    store = new_store()
    name = new_name()
    environment = cluster.environment | store.variables
    subprocess.run([PROGRAM, "fence", "protect", "orders", "--lock", name], env=environment, check=True)
    program = Program(start(language, PALISADE_DRILL="first"), store)
    first = program.lock(name)
    first.execute(insert(1))
    first.release()
    job = [PROGRAM, "lock", name, "--fence", "postgres", "--", "printenv", "PGOPTIONS"]
    options = subprocess.check_output(job, env=environment, text=True).strip()
    assert first.attempt(insert(2)) == "stale"
    program.lock(name).execute(insert(3))
    late = subprocess.run(
        ["psql", "-X", "-c", insert(4)], env=environment | {"PGOPTIONS": options}, capture_output=True, check=False
    )
    assert b"stale token" in late.stderr
    assert store.ids() == [1, 3]
