"""The application of each language with and without Palisade, and a wrapper beside a program under `--fence postgres`."""

import contextlib
import json
import os
import signal
import subprocess
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import pytest
from actors import built
from cluster import PROGRAM, REPOSITORY, free_port, wait_until
from program import Program, insert, new_name
from stores import new_database

pytestmark = pytest.mark.stores("postgres")
PLAIN = {"UNFENCED": "1"}


class Shop:
    """The application, with a database of its own."""

    def __init__(self, language, environment):
        self.program = built(language) / "shop"
        self.environment = environment

    def run(self, *command, check=True):
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, check=False, timeout=180)
        print(done.stdout, done.stderr)
        assert not (check and done.returncode)
        return done

    def sql(self, statement, **options):
        return self.run("psql", "-XAt", "-c", statement, **options)

    def drill(self, *options):
        self.run(self.program, "migrate")
        self.sql("INSERT INTO orders (item) VALUES ('tea')")
        self.environment |= {"BILLING_SECONDS": "2"}
        verify = "psql -XAt -c 'SELECT 1 / (count(*) = 1)::int FROM invoices'"
        options += ("--when", "billing", "--rejected-output", "stale token", "--verify", verify, "-o", "json")
        done = self.run(PROGRAM, "drill", *options, "--", self.program, "job", check=False)
        return json.loads(done.stdout)["verdict"], int(self.sql("SELECT count(*) FROM invoices").stdout)


@pytest.fixture
def new_shop(language, kind, postgres, cluster):
    def new_shop(suffix="", **variables):
        return Shop(language, cluster.environment | new_database(postgres[0], new_name() + suffix) | variables)

    return new_shop


def test_application_needs_few_changes(language, kind):
    lines = (REPOSITORY / "clients" / language / "examples/shop/adopt.diff").read_text().splitlines()
    for sign in "+-":
        assert len([line for line in lines if line.startswith(sign) and not line.startswith(sign * 3)]) <= 15


def test_application_passes_the_drill_only_with_palisade(new_shop):
    fenced = new_shop()
    with ThreadPoolExecutor() as threads:
        plain = threads.submit(new_shop(**PLAIN).drill, new_name())
        assert fenced.drill("invoices", "--own-lock") == ("refused", 1)
        assert plain.result() == ("accepted", 2)
    assert "has no token" in fenced.sql("DELETE FROM invoices", check=False).stderr


def test_application_keeps_its_tests(new_shop):
    plain = new_shop("_test", **PLAIN)
    plain.run(plain.program, "test")
    fenced = new_shop("_test")
    for _ in range(2):
        fenced.run(PROGRAM, "dev", "--", fenced.program, "test")


def test_application_serves_requests(new_shop):
    port = free_port()
    shop = new_shop(PORT=str(port))
    shop.run(shop.program, "migrate")

    def invoices():
        with contextlib.suppress(OSError), urllib.request.urlopen(f"http://127.0.0.1:{port}/invoices") as response:
            return response.read()

    with subprocess.Popen([shop.program, "serve"], env=shop.environment, start_new_session=True) as server:
        try:
            wait_until(invoices, "the application listens")
            urllib.request.urlopen(f"http://127.0.0.1:{port}/orders", b"item=tea").close()
            shop.run(shop.program, "job")
            assert b"1" in invoices()
        finally:
            os.killpg(server.pid, signal.SIGKILL)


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
