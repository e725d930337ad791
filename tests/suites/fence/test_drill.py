"""Runs `palisade drill --fence postgres` with programs that know nothing of Palisade."""

import json
import os
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from cluster import REPOSITORY, TARGET
from site_under_test import psql

PROGRAMS = Path(__file__).parent / "programs"
DRIVERS = Path(os.environ["PALISADE_DRIVERS"])
# The first run waits here, so the drill freezes it before its write.
RUNS = """DROP SEQUENCE IF EXISTS runs; CREATE SEQUENCE runs; GRANT ALL ON runs TO PUBLIC;
    CREATE OR REPLACE FUNCTION wait_for_second_run() RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        WHILE (SELECT last_value FROM runs) < 2 LOOP PERFORM pg_sleep(0.1); END LOOP;
    END $$"""


def go_job():
    program = TARGET.resolve() / "tmp/fence-go-job"
    variables = {"GO111MODULE": "off", "GOPATH": str(DRIVERS / "usr/share/gocode"), "GOFLAGS": ""}
    variables["GOCACHE"] = str(TARGET.resolve() / "tmp/go-cache")
    for command in (["vet"], ["build", "-o", program]):
        subprocess.run(["go", *command, PROGRAMS / "job.go"], env=os.environ | variables, check=True)
    return [program]


COMMANDS = {
    "psql": lambda: [*psql("")[:-2], "-f", PROGRAMS / "job.sql"],
    "Django": lambda: [sys.executable, PROGRAMS / "django_job.py"],
    "SQLAlchemy": lambda: [sys.executable, PROGRAMS / "sqlalchemy_job.py"],
    "node-postgres": lambda: ["env", f"NODE_PATH={DRIVERS}/usr/share/nodejs", "node", PROGRAMS / "job.cjs"],
    "database/sql": go_job,
}


def drill(site, command, *more):
    site.sql(RUNS)
    options = ["--fence", "postgres", "--when", "ready", "--rejected-output", "palisade: stale token", "-o", "json"]
    done = site.run("drill", site.lock, *options, *more, "--", *command)
    print(done.stderr)
    return done.returncode, json.loads(done.stdout)["verdict"], site.sql("SELECT run FROM orders")


@pytest.mark.parametrize("name", COMMANDS)
def test_drill_passes_only_after_protect(new_site, name):
    protected, unprotected, command = new_site(), new_site(), COMMANDS[name]()
    protected.protect()
    with ThreadPoolExecutor() as threads:
        results = list(threads.map(drill, [protected, unprotected], [command, command]))
    assert results == [(0, "refused", [2]), (1, "accepted", [1])]


def assert_passes_twice(site, command, *options):
    site.protect()
    site.environment["PGUSER"] = "owner"
    assert [drill(site, command, *options) for _ in range(2)] == [(0, "refused", [2])] * 2
    assert site.status()["problems"] == []
    site.assert_refused("DELETE FROM orders")


def test_drill_passes_twice_with_jdbc(site):
    site.tool("javac", "-d", site.home, PROGRAMS / "Job.java")
    (site.home / "with space").mkdir()
    site.environment |= {"TMPDIR": str(site.home / "with space"), "PGOPTIONS": r"-c search_path=é,\ public"}
    url = f"jdbc:postgresql://127.0.0.1:{site.server.port}/{site.name}?user=owner"
    assert_passes_twice(site, ["java", "-cp", f"{site.home}:/usr/share/java/postgresql.jar", "Job", url], "--fence-jdbc")
    assert list((site.home / "with space").iterdir()) == []


def drill_own_lock(site, options, traits):
    site.sql(site.must("fence", "print", "postgres").stdout)
    job = [sys.executable, PROGRAMS / "job_with_lock.py", site.lock, *traits]
    return site.run("drill", site.lock, *options, "--", *job, PYTHONPATH=str(REPOSITORY / "clients/python"))


WHEN = ["--when", "ready"]
VERIFY = ["--verify", shlex.join(psql("SELECT 1 / (run - 1) FROM orders"))]
# Each case has the options of the drill, the traits of the job, the exit code and a part of the output.
OWN_LOCKS = [
    (WHEN, ["report"], 0, "the resource reported its stale token"),
    ([*WHEN, "--rejected-output", "StaleToken"], [], 0, "REJECTED"),
    (WHEN, ["unfenced"], 2, "may only have noticed that the lock is lost"),
    ([*WHEN, *VERIFY], ["unfenced"], 1, "--verify found damaged data"),
    (WHEN, ["try"], 2, "If it takes its own lock, add --own-lock"),
    ([*WHEN, "--own-lock"], ["try", "report"], 0, "REJECTED"),
    (["--after", "1500ms", *VERIFY], ["slow", "unfenced"], 1, "ACCEPTED"),
    ([*WHEN, "--fence", "postgres"], [], 2, "the command takes its own lock, so --fence cannot give it a token"),
]


def test_drill_judges_a_job_that_takes_its_own_lock(new_site):
    with ThreadPoolExecutor(4) as threads:
        drills = [threads.submit(drill_own_lock, new_site(), options, traits) for options, traits, _, _ in OWN_LOCKS]
    for drill, (options, traits, code, text) in zip(drills, OWN_LOCKS, strict=True):
        done = drill.result()
        assert (done.returncode, text in done.stdout + done.stderr) == (code, True), (options, traits, done.stdout, done.stderr)
