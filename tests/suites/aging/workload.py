"""What the clients of a cluster do in a month, at a higher rate. Nearly every lock name, session and connection is new.

The nodes' large bounded histories must fill up in the first half of the run, or they would look like leaks.
"""

import collections
import contextlib
import http.client
import json
import random
import secrets
import subprocess
import threading
import time

from cluster import NODES, PROGRAM, CallFailed, wait_until

LARGE_TEXT = "x" * 4_000
# About 13 sessions end per second, so the default of 65,536 would take longer than the run to fill.
ENDED_SESSIONS_MAX = 8_192
# Calls may fail while the leader changes or the key is rotated, but a run in which many fail hasn't tested what it should.
FAILED_SHARE_MAX = 0.1
FAILURES = (CallFailed, OSError, http.client.HTTPException, subprocess.SubprocessError)


def new_key():
    return secrets.token_hex(16)


class Workload(contextlib.ExitStack):
    """Runs during a `with` block. Its commands use the principal `worker`, whose context is `context`."""

    def __init__(self, cluster):
        super().__init__()
        self._cluster, self._stopping, self._threads = cluster, threading.Event(), []
        self._passed, self._failed, self._last_failure = collections.Counter(), collections.Counter(), {}
        self._defects, self._operations = [], collections.Counter()
        self.context = cluster.add_principal("worker", "acquire *", "observe *")
        self._environment = cluster.environment | {"PALISADE_CONTEXT": str(self.context)}

    def __enter__(self):
        self._cluster.call("set_settings", settings={"ended_sessions_max": ENDED_SESSIONS_MAX})
        command = [PROGRAM, "--quiet", "lock", "held", "cat"]
        self._holder = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, env=self._environment))
        self.callback(self._holder.kill)
        wait_until(lambda: self._cluster.lock("held")["held"], "the holder has its lock")
        self.callback(self._stop)
        pauses = {self.grant: 0, self.check: 0, self.watch: 0, self.abandon: 1, self.write_large_entries: 0.15}
        pauses |= {self.give_up: 0.2, self.observe: 0.2, self.run_job: 0.5, self.fail_jobs: 2, self.reject: 0.2, self.inspect: 2}
        for activity, pause in pauses.items():
            self._threads.append(threading.Thread(target=self._repeat, args=(activity, pause), daemon=True))
            self._threads[-1].start()
        return self

    def check_safety(self):
        if self._defects:
            raise self._defects[0]
        assert self._holder.poll() is None, "the holder that runs all the time has lost its lock"

    def finish(self):
        """Stops the clients, prints what they have done, and returns the problems."""
        self._stop()
        self.check_safety()
        self._holder.communicate(timeout=60)
        problems = [] if self._holder.returncode == 0 else ["the holder that ran all the time couldn't release its lock"]
        print("operations of the benchmarks:", dict(self._operations))
        for name in sorted(self._passed.keys() | self._failed.keys()):
            passed, failed = self._passed[name], self._failed[name]
            print(f"{name}: {passed} rounds passed, {failed} failed", self._last_failure.get(name, ""))
            if failed > FAILED_SHARE_MAX * (passed + failed):
                problems.append(f"{failed} of {passed + failed} rounds of `{name}` failed")
        return problems

    def grant(self):
        self._bench("grant", "--rate", "1000", "--connections", "20", "--duration", "15s")

    def check(self):
        self._bench("check", "--rate", "200", "--tasks", "8", "--duration", "10s")

    def watch(self):
        """Reads events for a while, and then drops the connection."""
        with contextlib.closing(self._cluster.connect(random.choice(NODES))) as connection:
            connection.request("GET", "/v1/watch?prefix=abandoned/&snapshot=true", headers=self._cluster.headers())
            response, deadline = connection.getresponse(), time.monotonic() + 5
            while time.monotonic() < deadline:
                if response.status != 200 or not response.read1():
                    raise CallFailed(f"the watch has ended with status {response.status}")

    def abandon(self):
        """Acquires locks, and lets their lease expire."""
        key = new_key()
        locks = [{"number": number, "lock": f"abandoned/{key}/{number}", "lock_delay_ms": 1000} for number in range(1, 101)]
        self._cluster.call("batch", key=key, ttl_ms=2000, acquire=locks)

    def write_large_entries(self):
        key = new_key()
        locks = [{"number": number, "lock": f"large/{key}/{number}", "metadata": LARGE_TEXT} for number in range(1, 21)]
        self._cluster.call("batch", key=key, ttl_ms=10_000, acquire=locks, close=True)

    def give_up(self):
        """Waits in the queue of the lock that is always held."""
        try:
            self._cluster.call("lock", key=new_key(), lock="held", wait_ms=200, ttl_ms=2000)
        except CallFailed as error:
            if error.problem["status"] != 409:
                raise
        else:
            raise AssertionError("a second client has got the lock that is always held")

    def observe(self):
        """Waits for the holder of a lock that nobody takes."""
        self._cluster.call("observe_holders", locks=[{"lock": f"observed/{new_key()}"}], wait_ms=200)

    def run_job(self):
        command = [PROGRAM, "--quiet", "lock", f"job/{random.randrange(5)}", "--once", new_key(), "true"]
        subprocess.run(command, env=self._environment, capture_output=True, timeout=120, check=True)

    def fail_jobs(self):
        """Fills the list of 10,000 runs in a quarter of an hour. With `run_job` alone, it would grow for an hour and a half."""
        key = new_key()
        locks = [{"number": number, "lock": f"failing/{number}", "metadata": f"\npalisade-once: {key}"} for number in range(1, 21)]
        self._cluster.call("batch", key=key, ttl_ms=10_000, acquire=locks, close=True)

    def reject(self):
        stale = [{"lock": f"stale/{new_key()}", "token": 9, "lowest_accepted": 18, "count": 1} for _ in range(10)]
        self._cluster.call("report_rejections", resource="store", stale=stale)

    def inspect(self):
        for operation in "list_locks", "list_sessions", "list_incidents", "list_jobs", "get_status":
            self._cluster.call(operation)
        self._cluster.scrape(random.choice(NODES))

    def _bench(self, workload, *options):
        command = [PROGRAM, "--quiet", "-o", "json", "bench", workload, "--unique-names", *options]
        result = subprocess.run(command, env=self._environment, capture_output=True, text=True, timeout=180, check=False)
        totals = json.loads(result.stdout or "{}").get("totals", {})
        assert not totals.get("wrong"), f"`bench {workload}` has found wrong results: {totals}"
        self._operations[workload] += totals.get("operations", 0)
        if result.returncode != 0:
            raise CallFailed(result.stderr.strip())

    def _repeat(self, activity, pause):
        while not self._stopping.wait(pause):
            try:
                activity()
                self._passed[activity.__name__] += 1
            except FAILURES as error:
                self._failed[activity.__name__] += 1
                self._last_failure[activity.__name__] = f"(last: {error})"
                time.sleep(1)
            except Exception as error:
                self._defects.append(error)
                return

    def _stop(self):
        self._stopping.set()
        for thread in self._threads:
            thread.join()
