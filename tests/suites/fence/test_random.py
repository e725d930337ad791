"""Freezes and kills holders at random. No write may arrive after a later holder has started.

Each holder counts the rows of earlier ones when it starts. At the end, these counts must still be true.
"""

import contextlib
import itertools
import os
import random
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import wait_until

SECONDS = float(os.environ.get("PALISADE_CHAOS_SECONDS") or 10)
SEED = int(os.environ.get("PALISADE_CHAOS_SEED") or random.randrange(10**6))
TABLES = """CREATE TABLE writes (token bigint); CREATE INDEX ON writes (token);
    CREATE TABLE holders (token bigint, seen bigint, start int, job int); CREATE TABLE failures (state text)"""
LATE_WRITES = "SELECT coalesce(max((SELECT count(*) FROM writes WHERE token < holders.token) - seen), 0) FROM holders"
FAULTS = ["freeze both", "freeze wrapper", "kill wrapper", "kill job", "freeze both"]
starts = itertools.count()


def send(process, number):
    with contextlib.suppress(ProcessLookupError):
        os.kill(process, number)


def start_holder(site, options):
    """Returns the wrapper and the process ID of its job, when that has written."""
    job = [sys.executable, Path(__file__).parent / "programs/busy_job.py"]
    lease = ["--ttl", "2s", "--lock-delay", "0s", "--kill-after", "0s"]
    for _ in range(10):
        start = next(starts)
        wrapper = site.start("lock", site.lock, *lease, *options, "--", *job, str(start))
        started = f"SELECT job FROM holders WHERE start = {start} AND token IN (SELECT token FROM writes)"
        wait_until(lambda wrapper=wrapper, started=started: wrapper.poll() is not None or site.sql(started), "the job writes")
        # On a busy machine, a holder can lose its short lease without a fault, or the nodes their leader.
        if wrapper.poll() is None:
            return wrapper, site.sql(started)[-1]
        _, errors = wrapper.communicate()
        assert wrapper.returncode == 123 or "could not open a session" in errors or "session is lost" in errors, errors
    raise AssertionError(f"ten holders in a row have failed: {errors}")


def play(site, options):
    """Returns the number of holders, and the highest number of late writes that one of them has missed."""
    chance, deadline, holders = random.Random(SEED), time.monotonic() + SECONDS, 1
    wrapper, job = start_holder(site, options)
    fault = "freeze both"
    while time.monotonic() < deadline or holders < 3:
        time.sleep(chance.uniform(0, 0.5))
        send(job if fault == "kill job" else wrapper.pid, signal.SIGKILL if fault.startswith("kill") else signal.SIGSTOP)
        if fault == "freeze both":
            send(job, signal.SIGSTOP)
        successor = start_holder(site, options)
        # The job wakes up first, because its wrapper would end it at once.
        send(job, signal.SIGCONT)
        if holders == 1:
            wait_until(lambda: site.sql(LATE_WRITES)[0] or site.sql("SELECT 1 FROM failures"), "the woken job tries to write")
        time.sleep(chance.uniform(0.3, 0.6))
        wrapper.send_signal(signal.SIGCONT)
        wrapper.communicate(timeout=60)
        wrapper, job = successor
        fault = chance.choice(FAULTS)
        holders += 1
    wrapper.terminate()
    wrapper.communicate(timeout=60)
    return holders, site.sql(LATE_WRITES)[0]


def test_late_writes_arrive_only_without_the_fence(new_site):
    fenced, control = new_site(), new_site()
    fenced.sql(TABLES, "owner")
    control.sql(TABLES, "owner")
    fenced.must("fence", "protect", "writes", "--lock", fenced.lock)
    fenced.environment["PGUSER"] = "owner"
    with ThreadPoolExecutor() as threads:
        results = list(threads.map(play, [fenced, control], [["--fence", "postgres"], []]))
    [writes] = fenced.sql("SELECT count(*) FROM writes")
    failures = fenced.sql("SELECT count(*) || ' ' || state FROM failures GROUP BY state")
    print(f"PALISADE_CHAOS_SEED={SEED}: {writes} writes, failures {failures}; holders and late writes: {results}")
    assert results[0][1] == 0
    assert results[1][1] > 0
