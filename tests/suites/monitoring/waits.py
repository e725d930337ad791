"""Runs a workload of known waits and holds, and compares it with what Prometheus and the dashboard's queries return.

The sleeps make the waits and holds last. The workload measures them with its own clock, so a slow machine changes nothing.
"""

import json
import secrets
import subprocess
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise

import files
from cluster import NODES, PROGRAM, wait_until

TIMEOUT_S = 1.5
# The most by which the cluster's time for one wait or hold may differ from the client's, which includes the round trips.
TOLERANCE_S = 0.5


def take(cluster, lock):
    key = secrets.token_hex(16)
    cluster.call("lock", key=key, lock=lock, ttl_ms=600_000, wait=True)
    return key, time.monotonic()


def contend(cluster, lock, meanwhile):
    """Lets one request time out and another wait while `meanwhile` runs. Returns that wait and the two holds."""
    holder, held_from = take(cluster, lock)
    late = subprocess.run([PROGRAM, "lock", lock, "--wait", str(TIMEOUT_S), "true"], env=cluster.environment, capture_output=True)
    assert late.returncode == 124, late
    with ThreadPoolExecutor() as pool:
        queued = time.monotonic()
        waiting = pool.submit(take, cluster, lock)
        time.sleep(2)
        meanwhile()
        cluster.call("unlock", key=holder)
        released = time.monotonic()
        waiter, _ = waiting.result()
    time.sleep(1)
    cluster.call("unlock", key=waiter)
    return released - queued, [released - held_from, time.monotonic() - released]


def wait_scraped(monitor):
    since = time.time() + 1
    wait_until(lambda: monitor.query(f"count(timestamp(palisade_lock_hold_seconds_count) > {since}) == 6"), "all nodes are scraped")


def restart_leader(cluster, monitor):
    # A node's counts since its last scrape would be lost with it.
    wait_scraped(monitor)
    with cluster.killed(cluster.leader()):
        pass
    wait_scraped(monitor)


def growth(monitor, series):
    """Returns by how much a counter has grown on all nodes together. Unlike `increase`, this doesn't extrapolate."""
    total = 0
    for node in monitor.query(f"{series}[1h]"):
        values = [float(value) for _, value in node["values"]]
        total += values[0] + sum(new - old if new >= old else new for old, new in pairwise(values))
    return total


def dashboard_values(monitor, title, legend, seconds):
    panels = json.loads((files.FOLDER / "grafana/dashboard.json").read_text())["panels"]
    targets = next(panel["targets"] for panel in panels if panel["title"] == title)
    query = next(target["expr"] for target in targets if target["legendFormat"] == legend)
    found = monitor.query(query.replace("$job", "palisade").replace("$__rate_interval", f"{seconds}s"))
    return {series["metric"].get("result"): float(series["value"][1]) for series in found}


def are_measured(cluster, monitor):
    began = time.time()
    wait_scraped(monitor)
    faults = [lambda: None, lambda: cluster.run("admin", "move-leader"), lambda: restart_leader(cluster, monitor)]
    rounds = [contend(cluster, f"orders/{number}", fault) for number, fault in enumerate(faults)]
    wait_scraped(monitor)
    granted, timed_out = [wait for wait, _ in rounds], [TIMEOUT_S] * len(rounds)
    holds = [hold for _, both in rounds for hold in both]
    for name, labels, times in [
        ("wait", ',result="granted"', granted),
        ("wait", ',result="gave_up"', timed_out),
        ("hold", "", holds),
    ]:
        count, total = (
            growth(monitor, f'palisade_lock_{name}_seconds_{part}{{job="palisade"{labels}}}') for part in ["count", "sum"]
        )
        assert count == len(times) and abs(total - sum(times)) < TOLERANCE_S * count, (
            f"{name}{labels}: {count}, {total} s for {times}"
        )
        print(f"ok   {name}{labels}: {count:.0f} with {total:.2f} s, and the client measured {sum(times):.2f} s")

    window = round(time.time() - began)
    ended = dashboard_values(monitor, "Ended waits", "{{result}}", window)
    assert {result: round(count) for result, count in ended.items()} == {"granted": 3, "gave_up": 3, "other": 0}, ended
    for title, times in [("Wait time", granted + timed_out), ("Hold time", holds)]:
        mean = dashboard_values(monitor, title, "mean", window)[None]
        assert abs(mean - sum(times) / len(times)) < TOLERANCE_S, f"{title}: {mean} s for {times}"
        assert dashboard_values(monitor, title, "p99", window)[None] > max(times) / 2
    print("ok   the dashboard shows these waits and holds")


def promtool_parses_the_page(cluster):
    for node in NODES:
        request = urllib.request.Request(f"http://{cluster.metrics[node]}/metrics", headers={"Accept": "text/plain"})
        page = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=60).read()
        subprocess.run(["promtool", "check", "metrics"], input=page, check=True)
    print("ok   promtool parses the classic format")
