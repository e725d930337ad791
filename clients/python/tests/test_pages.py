"""Runs the examples, and the code in README.md and FENCING.md."""

import contextlib
import re
import shlex
import shutil
import socket
import subprocess
import sys
import threading
from pathlib import Path

import psycopg
import pytest
from cluster import PROGRAM, Cluster, free_port, wait_until
from support import HANG_SECONDS, ROOT, python, run

from palisade_locks import connect
from palisade_locks.fence import PostgresFence

EXAMPLES = {
    "1_lock.py": "writing the report",
    "2_timeout.py": "cleaning up",
    "3_fenced_write.py": "refused: STALE: ",
    "4_semaphore.py": "download 5 has slot",
    "6_async.py": "shard 2 done",
    "7_fenced_engine.py": "fenced with the mark ",
}
# This example runs until it is stopped.
LEADER = ROOT / "examples/5_leader.py"
SERVICES = ROOT / "examples/services"
SERVERS = {
    "flask": "-m flask --app with_flask run --port",
    "fastapi": "-m uvicorn with_fastapi:app --port",
    "django": "-m django runserver --noreload --settings settings",
}
# Makes the README's scheduler start its job now, and waits for that.
RUN_THE_JOB = """
from apscheduler.events import EVENT_JOB_EXECUTED
has_run = threading.Event()
scheduler.add_listener(lambda _: has_run.set(), EVENT_JOB_EXECUTED)
scheduler.get_jobs()[0].modify(next_run_time=datetime.now(UTC))
assert has_run.wait(60)
"""


def code_blocks(page, language):
    return re.findall(rf"^```{language}\n(.*?)^```", (ROOT / page).read_text(), re.DOTALL | re.MULTILINE)


def is_listening(server, port):
    assert server.poll() is None, "the server has exited"
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@pytest.mark.parametrize("example", sorted(path.name for path in ROOT.glob("examples/*.py") if path != LEADER))
def test_example_runs(cluster, example):
    assert EXAMPLES[example] in run(ROOT / "examples" / example)


def wait_for_line(process, start):
    assert any(line.startswith(start) for line in process.stdout), f"the example ended before it printed {start!r}"


def test_leader_example_follows_and_outlasts_an_outage(cluster, monkeypatch):
    with Cluster(size=1) as own, contextlib.ExitStack() as stack:
        monkeypatch.setenv("PALISADE_CONTEXT", str(own.context))
        with connect(ttl=60).lock("scheduler/leader", metadata="first:1"):
            example = stack.enter_context(python(LEADER, "second:1"))
            watchdog = threading.Timer(2 * HANG_SECONDS, example.kill)
            stack.callback(watchdog.cancel)
            watchdog.start()
            assert example.stdout.readline() == "following first:1\n"
        assert example.stdout.readline().startswith("leading")
        with own.killed(0):
            wait_for_line(example, "stopped leading")
            wait_for_line(example, "trying again")
        wait_for_line(example, "leading")


def test_first_example_of_the_readme_runs_alone(cluster, tmp_path):
    assert re.fullmatch(r"fencing token: \d+", run("-c", code_blocks("README.md", "python")[0], cwd=tmp_path).strip())


def test_code_of_the_readme_runs(cluster, tmp_path):
    output = run("-c", "\n".join([*code_blocks("README.md", "python"), RUN_THE_JOB]), cwd=tmp_path)
    for line in (
        "wrote 1 under token",
        "sending to b@",
        "cleaning up",
        "verified token",
        "leads at 10.0.0.7:8080",
        "transferring under tokens",
        "shard 3 under",
        "done under token",
        "sending invoices under token",
    ):
        assert line in output


def test_database_code_of_both_pages_is_fenced(cluster, postgres, database_url, monkeypatch):
    for variable, value in {"PGHOST": postgres, "PGUSER": "postgres", "DATABASE_URL": database_url}.items():
        monkeypatch.setenv(variable, value)
    job = next(block for block in code_blocks("FENCING.md", "python") if block.startswith("# job.py"))
    run(SERVICES / "migrate.py")
    subprocess.run([PROGRAM, "lock", "orders", "--", sys.executable, "-c", job], check=True, timeout=HANG_SECONDS)
    call = "import sqlalchemy; engine = sqlalchemy.create_engine('postgresql+psycopg://')\n"
    call += "with engine.begin() as db: fence.protect_tables(db, 'orders')\nclose_orders(engine)"
    run("-c", next(block for block in code_blocks("README.md", "python") if "PostgresFence" in block) + call)
    with psycopg.connect(database_url) as db:
        assert db.execute("SELECT line, lock FROM orders, palisade_marks").fetchall() == [("closed", "orders")]


CALL_THE_ROUTE = """import asyncio, routes
scope = {"type": "http", "method": "POST", "path": "/close", "headers": [], "query_string": b""}
asyncio.run(routes.app(scope, asyncio.Event().wait, lambda _: asyncio.sleep(0)))
"""
RUN_THE_DJANGO_JOB = """import os, django, django.conf
database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
django.conf.settings.configure(INSTALLED_APPS=["shop"], DATABASES={"default": database})
django.setup()
import django_job
"""
MODELS = """from django.db import models
class Order(models.Model):
    line = models.TextField()
    class Meta: db_table = "orders"
"""


@pytest.mark.parametrize(
    ("file", "arguments", "lines"),
    [
        ("workers.py", ["workers.py"], ["first", "open", "second"]),
        ("routes.py", ["-c", CALL_THE_ROUTE], ["closed"]),
        ("django_job.py", ["-c", RUN_THE_DJANGO_JOB], ["closed"]),
    ],
    ids=["workers", "routes", "django_job"],
)
def test_block_of_the_page_writes_to_a_protected_table(
    file, arguments, lines, cluster, postgres, database_url, monkeypatch, tmp_path
):
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/models.py").write_text(MODELS)
    (tmp_path / file).write_text(next(block for block in code_blocks("FENCING.md", "python") if block.startswith(f"# {file}")))
    with psycopg.connect(database_url, autocommit=True) as db:
        for variable, value in {"PGHOST": postgres, "PGUSER": "postgres", "PGDATABASE": db.info.dbname}.items():
            monkeypatch.setenv(variable, value)
        db.execute("CREATE TABLE orders AS SELECT 'open' AS line")
        PostgresFence.install(db)
        PostgresFence("orders").protect_tables(db, "orders")
        run(*arguments, cwd=tmp_path)
        assert [line for (line,) in db.execute("SELECT line FROM orders ORDER BY line")] == lines


def test_functions_of_the_page_are_those_of_the_services():
    services = "".join(path.read_text() for path in SERVICES.glob("*.py"))
    # The other blocks are whole files, which begin with their name.
    functions = [block for block in code_blocks("FENCING.md", "python") if not block.startswith("# ")]
    assert functions and all(function in services for function in functions)


# With slow writes, newer holders wait so long that they end the sessions of earlier ones. If PostgreSQL's last message arrives
# together with a statement's result, libpq passes it on as a notice, and the next statement fails with the second error.
ENDED_SESSION = "terminating connection due to administrator command|server closed the connection unexpectedly"


@pytest.mark.logs(ENDED_SESSION)
@pytest.mark.parametrize(("framework", "write_seconds"), [*((name, 0) for name in SERVERS), ("flask", 0.15)])
def test_service_passes_palisade_conform(
    cluster, postgres, database_url, tmp_path, monkeypatch, error_file, framework, write_seconds
):
    database_log = Path(postgres, "log")
    ended_before = database_log.read_text().count("administrator command")
    monkeypatch.setenv("DATABASE_URL", database_url)
    monkeypatch.chdir(tmp_path)
    shutil.copytree(SERVICES, tmp_path, dirs_exist_ok=True)
    databases = {"default": {"ENGINE": "django.db.backends.postgresql", "HOST": postgres, "USER": "postgres", "NAME": "postgres"}}
    settings = f"SECRET_KEY = 'test'\nALLOWED_HOSTS = ['*']\nROOT_URLCONF = 'with_django'\nDATABASES = {databases}"
    (tmp_path / "settings.py").write_text(settings)
    run("-c", "import migrate, runpy; runpy.run_module('orders', run_name='__main__')")
    with psycopg.connect(database_url) as db:
        db.execute(f"ALTER TABLE orders ADD CHECK (pg_sleep({write_seconds})::text = '') NOT VALID")

    port = free_port()
    # The last shell block of the page is a `palisade conform` command. Run it against the service, on a free port.
    _, *arguments = shlex.split(code_blocks("FENCING.md", "sh")[-1].replace("\\\n", "").replace("8080", str(port)))
    with python(*SERVERS[framework].split(), str(port), stdout=None, stderr=None) as server:
        wait_until(lambda: is_listening(server, port), "the service listens")
        result = subprocess.run(
            [PROGRAM, *arguments], env=cluster.environment, capture_output=True, text=True, timeout=HANG_SECONDS
        )
    # `conform` skips the scenario that restarts the service, because the command has no `--restart`.
    assert result.returncode == 0 and " 0 failed, 1 skipped" in result.stdout, result.stdout + result.stderr
    ended = database_log.read_text().count("administrator command") - ended_before
    assert len(re.findall(ENDED_SESSION, error_file.read_text())) <= ended, "a connection broke without a claim"
