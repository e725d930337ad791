"""Creates holders, queues and incidents in a cluster, so that the console has something to show."""

import contextlib
import json
import secrets
import signal
import subprocess
import sys
import time
from pathlib import Path

from cluster import PROGRAM, CallFailed, wait_until

HOUR_MS = 3_600_000
INVOICES = "billing/invoices"


def hold(cluster, lock, client, **options):
    """Acquires a lock for an hour, and returns the grant with its `key`."""
    key = secrets.token_hex(16)
    return cluster.call("lock", key=key, lock=lock, client=client, ttl_ms=HOUR_MS, **options) | {"key": key}


def open_session(cluster, client):
    key = secrets.token_hex(16)
    return cluster.call("open_session", key=key, client=client, ttl_ms=HOUR_MS) | {"key": key}


def request(cluster, client, *parts):
    """Opens a session that acquires these locks or waits for them, and returns the session.

    No holder or waiter of these locks may have the name `client` yet, because the name shows that the request has arrived.
    """
    session = open_session(cluster, client)
    body = json.dumps({"key": session["key"], "number": 1, "locks": parts, "wait": True})

    def has_arrived():
        # Don't wait for the response, which only comes with the grant. The request stays queued when its connection closes.
        with contextlib.suppress(OSError), contextlib.closing(cluster.connect(0)) as connection:
            connection.request("POST", "/v1/acquire", body, cluster.headers())
            return any(json.dumps(client) in json.dumps(cluster.lock(parts[0]["lock"])) for _ in range(20))

    wait_until(has_arrived, f"{client} holds or waits")
    return session


def break_lock(cluster, lock, token, **options):
    try:
        cluster.call("break_lock", lock=lock, token=token, **options)
    except CallFailed as failure:
        # After a change of the leader, a repeated call finds the lock broken.
        if failure.problem["title"] != "NOT_HELD":
            raise


def recorded_reports(cluster, *locks):
    """Returns for each lock how many records of accepted and rejected writes the cluster has.

    Resources report their writes to the leader. This first waits until the reports are in the log, where a change of the
    leader can't lose them.
    """
    # The leader writes reports to the log a second after its previous ones. Opening a session adds a log
    # entry, so its response proves that all earlier entries are committed.
    open_session(cluster, "")
    time.sleep(1.2)
    open_session(cluster, "")
    return [len(cluster.lock(lock)["rejections"] + cluster.call("list_writes", lock=lock)["writes"]) for lock in locks]


def report(cluster, lock, **fields):
    """Reports writes as a resource does, and repeats that if a change of the leader has lost the report.

    The lock must have no earlier reports, because any record counts as success.
    """

    def is_recorded():
        cluster.call("report_rejections", **fields)
        return recorded_reports(cluster, lock) != [0]

    wait_until(is_recorded, "the report is in the log")


def everyday_locks(cluster):
    """Creates typical locks: 11 held shards, a queue of 6, a shared lock, a semaphore, and a broken lock in its lock-delay."""
    for shard in range(1, 12):
        hold(cluster, f"orders/shard-{shard}", f"orders-{shard % 4 + 1}")
    hold(cluster, "deploy/api", "runner-1", metadata="release 4.2")
    for number in range(2, 8):
        request(cluster, f"runner-{number}", {"lock": "deploy/api"})
    for number in range(1, 4):
        hold(cluster, "catalog/snapshot", f"web-{number}", mode="shared")
        hold(cluster, "gpu/pool", f"trainer-{number}", capacity=4)
    break_lock(cluster, "migrations/users", hold(cluster, "migrations/users", "migrator-1")["token"])


@contextlib.contextmanager
def worker(cluster, client, ttl_ms):
    """Runs worker.py, which acquires `INVOICES`. For each line of input, it writes and prints `accepted` or `rejected`."""
    program = Path(__file__).with_name("worker.py")
    command = [sys.executable, program, INVOICES, client, str(ttl_ms), cluster.folder / "invoices-db"]
    with subprocess.Popen(command, env=cluster.environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def frozen_holder(cluster, pause=0):
    """Freezes billing-1 until billing-2 has taken over the lock. Then billing-1 continues, and its writes are rejected.

    Writes are `pause` seconds apart.
    """

    def write(process, times, outcome):
        for _ in range(times):
            time.sleep(pause)
            print(file=process.stdin, flush=True)
            assert process.stdout.readline().strip() == outcome

    with worker(cluster, "billing-1", 6000) as first:
        write(first, 3, "accepted")
        with worker(cluster, "billing-2", HOUR_MS) as second:
            write(first, 5, "accepted")
            first.send_signal(signal.SIGSTOP)
            write(second, 8, "accepted")
            first.send_signal(signal.SIGCONT)
            write(first, 3, "rejected")
            write(second, 2, "accepted")


def drill(cluster, lock, *, is_fenced):
    """Runs `palisade drill` with a file as the resource, and returns the path of the console page that it links to."""
    # Each run writes its token to the file `$0`. The first run then freezes itself. If `is_fenced`, it fails after waking
    # up, because the file has the higher token of the second run.
    script = 'echo $PALISADE_TOKEN > "$0"; [ $PALISADE_DRILL != first ] || kill -STOP 0'
    if is_fenced:
        script += '; [ $PALISADE_TOKEN -ge $(cat "$0") ]'
    command = [PROGRAM, "drill", lock, "--ttl", "6s", "--after", "30s", "--timeout", "60s", "-o", "json"]
    command += ["--", "sh", "-c", script, cluster.folder / secrets.token_hex(8)]
    result = subprocess.run(command, env=cluster.environment, capture_output=True, text=True, timeout=180)
    assert result.returncode == (0 if is_fenced else 1), result
    return json.loads(result.stdout)["console"].split("/ui/")[1]
