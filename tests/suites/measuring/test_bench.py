"""Runs `palisade bench` through outages, interruptions and limits. `sleep` only makes a load or a fault last."""

import contextlib
import json
import os
import pty
import signal
import subprocess
import time

import pytest
from cluster import PROGRAM, Cluster, freeze, wait_until


def start(cluster, arguments, launcher=(), stdout=subprocess.PIPE):
    # A background job inherits SIGINT as ignored.
    command = ["env", "--default-signal=INT", *launcher, PROGRAM, "bench", *arguments.split()]
    return subprocess.Popen(command, env=cluster.environment, stdout=stdout, stderr=subprocess.PIPE, text=True)


def finish(bench):
    output, messages = bench.communicate(timeout=120)
    return bench.returncode, json.loads(output) if output else messages


def grants(cluster):
    return sum(value for series, value in cluster.scrape().items() if series.startswith("palisade_grants_total"))


def wait_for_window(cluster):
    wait_until(lambda: grants(cluster), "the benchmark runs")
    time.sleep(1.5)


def test_open_loop_shows_a_freeze_and_agrees_with_the_server(cluster):
    bench = start(cluster, "grant -o json --rate 100 --tasks 4 --duration 8s --timeout 1m")
    wait_for_window(cluster)
    with cluster.frozen(0):
        time.sleep(2.2)
    code, result = finish(bench)
    [row], totals = result["rows"], result["totals"]
    # The 4 requests in flight are less than 1% of all, so only those that became due meanwhile can raise the p99.
    assert code == 0 and row["max_ms"] >= row["p99_ms"] >= 2000, row
    assert len(row["series"]) == 8 and min(second["operations"] for second in row["series"]) == 0
    assert sum(second["operations"] for second in row["series"]) == row["operations"] == row["per_second"] * 8
    assert totals["operations"] == totals["grants"] == grants(cluster) == 900 - totals["not_started"]


@pytest.mark.parametrize("load", ["grant", "contend", "check --unique-names", "check --rate 100"])
def test_outage_until_the_end_exits_with_3_and_counts_the_age(cluster, load):
    bench = start(cluster, f"{load} -o json --tasks 2 --duration 3s --timeout 2s")
    wait_for_window(cluster)
    with cluster.frozen(0):
        code, result = finish(bench)
    [row] = result["rows"]
    assert code == 3 and row["max_ms"] >= 2000 and row["unfinished"] >= row["totals"]["timeouts"] > 0, row
    assert (row["totals"]["not_started"] > 0) == ("--rate" in load)


def test_response_after_the_window_counts_in_the_latency(cluster):
    bench = start(cluster, "grant -o json --tasks 1 --duration 3s --timeout 1m")
    wait_for_window(cluster)
    with cluster.frozen(0):
        time.sleep(4)
    code, result = finish(bench)
    assert code == 0 and result["rows"][0]["max_ms"] >= 3900
    assert result["totals"]["grants"] == grants(cluster)


def test_time_behind_another_holder_is_no_timeout(cluster):
    bench = start(cluster, "contend -o json --tasks 2 --duration 3s --timeout 3s")
    wait_for_window(cluster)
    [lock] = wait_until(lambda: cluster.call("list_locks")["locks"], "the lock is in use")
    cluster.run("lock", lock["name"], "sleep", "4")
    code, result = finish(bench)
    assert (code, result["totals"]["errors"], result["totals"]["grants"] + 1) == (0, 0, grants(cluster))
    assert result["rows"][0]["max_ms"] >= 4000


def test_double_grant_exits_with_1_despite_an_outage(cluster):
    """Two clusters with one key are a split brain: each grants the same lock. The second row can't even connect."""
    twin = Cluster(size=1)
    twin.key, twin.context, twin.create_credentials = cluster.key, cluster.context, lambda: None
    with twin:
        endpoints = ",".join(cluster.endpoints + twin.endpoints)
        bench = start(cluster, f"contend -o json --tasks 2,3 --duration 3s --timeout 2s --endpoints {endpoints}")
        wait_for_window(twin)
        with cluster.frozen(0), twin.frozen(0):
            code, result = finish(bench)
    assert code == 1 and result["totals"]["wrong"] > 0 and result["totals"]["timeouts"] > 0, result
    assert result["warnings"][0].startswith("WRONG RESULT")


def test_lost_session_is_an_error_but_no_wrong_result(cluster):
    bench = start(cluster, "check -o json --tasks 1 --duration 1h")
    wait_for_window(cluster)
    [session] = cluster.call("list_sessions")["sessions"]
    cluster.call("end_session", session=session["session"], lock_delay_ms=0)
    with contextlib.suppress(AssertionError):
        wait_until(lambda: grants(cluster) == 2, "the task continues in a new session", 30)
    bench.terminate()
    totals = finish(bench)[1]["totals"]
    assert (totals["grants"], totals["wrong"]) == (2, 0) and totals["errors"] > 0


@pytest.mark.parametrize(
    ("load", "ending"), [("check", signal.SIGINT), ("contend", signal.SIGTERM), ("grant --rate 5", signal.SIGINT)]
)
def test_signal_releases_the_locks_and_prints_the_results(cluster, load, ending):
    bench = start(cluster, f"{load} -o json --tasks 40,50 --duration 1h")
    wait_for_window(cluster)
    bench.send_signal(ending)
    code, result = finish(bench)
    [row] = result["rows"]
    assert code == 128 + ending and result["interrupted"] and row["totals"]["operations"] > 0
    assert row["per_second"] == pytest.approx(row["operations"] / row["duration_s"]) and row["duration_s"] < 3600
    assert cluster.call("list_sessions")["sessions"] == cluster.call("list_incidents")["incidents"] == []


def test_fleet_has_idle_sessions_and_never_reuses_a_name(cluster):
    bench = start(cluster, "grant -o json --tasks 1 --connections 70 --unique-names --duration 3s", ["prlimit", "--nofile=40:500"])
    [lock] = wait_until(lambda: cluster.call("list_locks")["locks"], "a lock is held")
    freeze(bench)
    metrics = cluster.scrape()
    bench.send_signal(signal.SIGCONT)
    assert finish(bench)[0] == 0 and metrics["palisade_sessions"] == metrics["palisade_streams"] == 70
    assert len(cluster.call("get_history", lock=lock["name"])["holds"]) == 1


def test_low_open_file_limit_is_explained(cluster):
    code, message = finish(start(cluster, "grant --connections 300", ["prlimit", "--nofile=100"]))
    assert code == 2 and "limit is 100" in message and "ulimit -n 364" in message


@pytest.mark.parametrize("limit", ["--streams-max", "--connections-max", "sessions_max"])
def test_server_limit_is_named(limit):
    is_flag = limit.startswith("--")
    with Cluster(*([limit, "50"] if is_flag else []), size=1) as cluster:
        if not is_flag:
            cluster.run("admin", "settings", f"{limit}=50")
        code, message = finish(start(cluster, "grant --connections 60 --timeout 3s"))
        assert code != 0 and "of 60 connections" in message and limit in message
        assert cluster.call("list_sessions")["sessions"] == []


@pytest.mark.parametrize(
    "arguments", ["grant --duration 0s", "contend --rate 5", "contend --unique-names", "grant --connections 10001"]
)
def test_senseless_option_is_refused(cluster, arguments):
    code, message = finish(start(cluster, arguments))
    assert code == 2 and arguments.split()[1] in message


def test_text_explains_itself_within_80_columns(cluster):
    screen, terminal = pty.openpty()
    _, progress = start(cluster, "grant --tasks 2 --duration 2s", stdout=terminal).communicate(timeout=120)
    text = os.read(screen, 4096).decode()
    os.close(screen)
    os.close(terminal)
    for part in ["acquire/release cycles", "closed loop", "1 node", "TLS", "disk", "WRONG  MAX", "Latency with 2 tasks", "###"]:
        assert part in text
    assert max(map(len, text.splitlines())) <= 80 and progress.startswith("palisade: ")
