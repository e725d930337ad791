"""Causes the worst events, and looks for them in the metrics and in `palisade incidents`."""

import contextlib
import json
import secrets
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

import mishaps
import pytest
from cluster import PROGRAM, CallFailed, Cluster, wait_until


def details(cluster, *options):
    return json.loads(cluster.run("incidents", "-o", "json", *options))["details"]


def assert_filtered(cluster, name):
    """Checks that the prefix, the time and the caller's permissions each hide the one item of a list."""
    outsider = cluster.add_principal("outsider", "observe other/*")
    filters = [[], ["other/"], ["--since", "2999-01-01"], ["--context", outsider]]
    assert [len(details(cluster, *options)[name]) for options in filters] == [1, 0, 0, 0]


def test_accepted_late_write_comes_first_and_outlasts_its_leader():
    with Cluster() as cluster:
        assert mishaps.drill(cluster, "unfenced", is_rejected=False) == 1
        assert mishaps.drill(cluster, "fenced", is_rejected=True) == 0
        cluster.run("admin", "move-leader")
        title, _, row, *_ = cluster.run("incidents").splitlines()
        assert title.startswith("ACCEPTED LATE WRITES") and row.startswith("unfenced") and "drill-resource" in row
        incidents = json.loads(cluster.run("incidents", "-o", "json"))["incidents"]
        assert [incident["lost"]["lock"] for incident in incidents] == ["fenced", "unfenced"]
        assert sum(cluster.scrape(node)["palisade_late_writes_accepted_total"] for node in range(3)) == 1
        assert cluster.scrape(cluster.leader())["palisade_late_write_accepted_timestamp_seconds"] > 0
        assert_filtered(cluster, "accepted_late_writes")
        problems = json.loads(
            subprocess.run([PROGRAM, "doctor", "-o", "json"], env=cluster.environment, capture_output=True).stdout
        )
        assert ["under unfenced" in problem["text"] for problem in problems["problems"] if problem["code"] == "late_write"] == [
            True
        ]
        assert "LATE WRITE: drill-resource accepted" in cluster.run("top", "--once")


def test_only_a_second_run_for_the_same_key_is_a_repeat(cluster):
    mishaps.crash_run(cluster, "mail", "2027-01")
    # The last `02:30` is that of another day, and the second `2027-01` is skipped.
    runs = ["2027-02 false", "2027-02 true", "02:30 false", "2027-01 true", "2027-01 true", "02:30 true"]
    for run in runs:
        with contextlib.suppress(RuntimeError):
            cluster.run("lock", "mail", "--once", *run.split())
    metrics = cluster.scrape()
    assert [metrics[f'palisade_job_runs_repeated_total{{previous="{end}"}}'] for end in ("lost", "failed")] == [1, 1]
    assert cluster.run("incidents").partition("ran twice")[2].splitlines()[2].split()[:2] == ["mail", "2027-01"]
    assert metrics["palisade_holder_pause_losses_total"] == 0, "a crash isn't a pause"
    assert_filtered(cluster, "repeated_runs")


def test_command_reports_its_pause_before_it_exits(cluster):
    mishaps.pause_holder(cluster, "paused")
    metrics = cluster.scrape()
    assert metrics["palisade_holder_pause_ttl_ratio_sum"] > 0.6 and metrics["palisade_holder_pause_losses_total"] == 1
    assert "PAUSED FOR" in cluster.run("incidents")
    assert_filtered(cluster, "pauses")


def test_repeated_pause_report_counts_once_and_renews_nothing(cluster):
    key = secrets.token_hex(16)
    cluster.call("lock", key=key, lock="paused", ttl_ms=4000)

    def has_expired():
        return cluster.request(0, "/v1/poll", {"key": key, "wait_ms": 1, "remaining_ms": 0, "pause_ms": 3000})[0] == 410

    wait_until(has_expired, "the session expires")
    metrics = cluster.scrape()
    assert [metrics[f"palisade_holder_pause_{name}"] for name in ("losses_total", "seconds_sum", "ttl_ratio_sum")] == [1, 3, 0.75]


def test_renewal_after_the_expiry_counts_as_lateness(cluster):
    key = secrets.token_hex(16)
    cluster.call("lock", key=key, lock="script", ttl_ms=3000)
    mishaps.wait_for_expiry(cluster, "script")
    for _ in range(2):
        with pytest.raises(CallFailed):
            cluster.call("renew", key=key)
    metrics = cluster.scrape()
    assert metrics["palisade_holder_pause_ttl_ratio_count"] == 1 and metrics["palisade_holder_pause_ttl_ratio_sum"] > 0.6


def test_series_of_failed_jobs_are_bounded(cluster):
    key = secrets.token_hex(16)
    names = [f"invoices/{number}" for number in range(510)] + ["nightly"]
    runs = [{"number": number, "lock": name, "metadata": "\npalisade-once: may"} for number, name in enumerate(names, 1)]
    for first in range(0, len(runs), 100):
        cluster.call("batch", key=key, ttl_ms=60_000, acquire=runs[first : first + 100])
    cluster.call("close_session", key=key)
    metrics = cluster.scrape()
    named = [series for series in metrics if series.startswith("palisade_job_failed{")]
    assert (metrics["palisade_jobs_failed"], len(named), named[:1]) == (511, 500, ['palisade_job_failed{lock="nightly"}'])


def test_grant_latency_leaves_out_the_time_in_the_queue(cluster):
    first, second = secrets.token_hex(16), secrets.token_hex(16)
    cluster.call("lock", key=first, lock="busy", ttl_ms=60_000)
    with ThreadPoolExecutor() as pool:
        waiter = pool.submit(cluster.call, "lock", key=second, lock="busy", ttl_ms=60_000, wait=True)
        wait_until(lambda: cluster.lock("busy")["queue"], "the second request waits")
        queued = cluster.scrape()
        time.sleep(0.2)
        cluster.call("unlock", key=first)
        waiter.result()
    assert queued["palisade_grant_latency_seconds_count"] == 2
    assert cluster.scrape()["palisade_grant_latency_seconds_sum"] == queued["palisade_grant_latency_seconds_sum"] > 0


def test_why_starts_with_a_late_write_and_names_its_writer(cluster):
    tokens = []
    for client in ["slow-worker", "successor"]:
        tokens.append(cluster.call("lock", key=secrets.token_hex(16), lock="orders", ttl_ms=60_000, client=client)["token"])
        cluster.call("break_lock", lock="orders", token=tokens[-1], lock_delay_ms=0)
    for token in reversed(tokens):
        cluster.call("report_rejections", resource="db", accepted=[{"lock": "orders", "token": token, "count": 1}])
    # `why` succeeds only for a held lock.
    for lock in ["orders", "order"]:
        cluster.call("lock", key=secrets.token_hex(16), lock=lock, ttl_ms=60_000)
    title, _, row, *_ = cluster.run("why", "orders").splitlines()
    assert title.startswith("ACCEPTED LATE WRITES") and "slow-worker" in row
    assert "ACCEPTED" not in cluster.run("why", "order")
