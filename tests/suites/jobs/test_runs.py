"""Tests that no run is skipped or repeated, and that a failed one can be found."""

import contextlib
import json
import re
import signal

import pytest
from cluster import Cluster, freeze, wait_until


def once(shell, name, key, script):
    return shell.run("palisade", "-q", "lock", f"{shell.lock}/{name}", "--once", key, "-c", script)


def test_repeated_backfill_runs_each_key_once(shell):
    keys = [f"2027-W{week:02}" for week in range(1, 37)]
    for key in keys * 2:
        assert once(shell, "weekly", key, f"echo {key} >> ran") == 0
    assert shell.read("ran").split() == keys


@pytest.mark.parametrize("down", [(0, 1), (0, 1, 2)])
def test_wait_outlasts_an_outage(shell, down):
    with Cluster() as cluster:
        with cluster.killed(*down):
            options = ["--context", cluster.context, "--timeout", "2s", "--wait", "1h"]
            job = shell.start("palisade", "lock", "a", *options, "echo", "ran")
            wait_until(lambda: shell.read("stderr"), "an attempt has failed")
        assert (job.wait(60), shell.read("stdout")) == (0, "ran\n"), shell.read("stderr")


def test_wait_outlasts_the_session_of_the_waiter(shell):
    key = shell.lock.ljust(32, ".")
    shell.cluster.call("lock", key=key, lock=shell.lock, ttl_ms=60_000)
    job = shell.start("palisade", "lock", shell.lock, "--ttl", "2s", "--wait", "1h", "true")
    wait_until(lambda: shell.cluster.lock(shell.lock)["queue"], "the job waits")
    freeze(job)
    wait_until(lambda: not shell.cluster.lock(shell.lock)["queue"], "its session expires")
    job.send_signal(signal.SIGCONT)
    shell.cluster.call("unlock", key=key)
    assert job.wait(60) == 0, shell.read("stderr")


def test_quiet_job_says_that_it_has_waited_in_vain(shell):
    shell.cluster.call("lock", key=shell.lock.ljust(32, "."), lock=shell.lock, ttl_ms=60_000)
    assert shell.run("palisade", "--quiet", "lock", shell.lock, "--once", "a", "--wait", "200ms", "true") == 124
    assert shell.lock in shell.read("stderr")


def test_wrong_context_fails_despite_wait(shell):
    with Cluster(size=1) as other:
        wrong = [{"token": other.root["token"]}, {"authority": other.root["authority"]}, {"authority": None, "token": None}]
    for context in ["missing.json", *(shell.cluster.write_context(**fields) for fields in wrong)]:
        assert shell.run("palisade", "lock", "a", "--context", context, "--wait", "1h", "true") == 125


def test_list_of_files_is_no_record(shell):
    for files in (["a.csv"], ["a.csv", "b.csv"]):
        script = f"echo '{json.dumps(files)}' > $PALISADE_CHECKPOINT_FILE; exit 3"
        assert shell.run("palisade", "lock", shell.lock, "--checkpoint", "-c", script) == 3
    job = shell.cluster.call("list_runs", lock=shell.lock)
    assert (job["runs"], job["done_keys"]) == ([], [])


def test_failed_jobs_come_first_until_they_are_deleted(shell):
    for run in ["a 1 true", "b 1 true", "b 2 false", "b 1 true", "c 1 false", "c 1 true"]:
        once(shell, *run.split())
    rows = [re.split(r"  +", line) for line in shell.cluster.run("jobs", shell.lock.upper()).splitlines()[1:]]
    assert [(row[0][-1], *row[1:3]) for row in rows] == [("b", "failed (exit code 1)", "2"), ("a", "done", "1"), ("c", "done", "1")]

    first = shell.cluster.call("list_jobs", search=shell.lock, limit=1)
    assert (first["total"], first["failed"], first["jobs"][0]["last_success"]["key"]) == (3, 1, "1")
    rest = shell.cluster.call("list_jobs", search=shell.lock, cursor=first["next"])
    assert ([job["lock"][-1] for job in rest["jobs"]], rest["next"]) == (["a", "c"], "")

    # The manual of 0.2.0 deletes a job in this way.
    assert shell.run("palisade", "lock", f"{shell.lock}/b", "--checkpoint", "-c", ': > "$PALISADE_CHECKPOINT_FILE"') == 0
    assert shell.cluster.call("list_jobs", search=shell.lock)["jobs"] == rest["jobs"]


def test_run_that_is_cut_short_keeps_its_key_but_is_no_success(shell):
    def metrics():
        with contextlib.closing(cluster.connect(0)) as connection:
            connection.request("GET", "/metrics", headers=cluster.headers(cluster.root["token"]))
            return re.findall(
                r'^palisade_job(?:s_failed|_last_\w+{lock="b"}) (\d+)', connection.getresponse().read().decode(), re.M
            )

    def run(name, key, script):
        return shell.run(
            "palisade", "lock", name, "--context", cluster.context, "--once", key, "--kill-after", "50ms", "-c", script
        )

    with Cluster(size=1) as cluster:
        assert [run("a", "1", "true"), run("b", "1", "sleep 100 &")] == [0, 0]
        assert "cut short" in shell.read("stderr") and "raise --kill-after" in shell.read("stderr")
        assert metrics() == ["0", "1"]
        assert [run("b", "1", "false"), run("b", "2", "true"), run("b", "3", "sleep 100 &")] == [0, 0, 0]
        jobs = cluster.call("list_jobs")
        assert (jobs["failed"], jobs["jobs"][0]["lock"], jobs["jobs"][0]["last_success"]["key"]) == (1, "b", "2")
        assert "cut short" in cluster.run("jobs").splitlines()[1]


def test_list_and_metrics_have_only_jobs_that_the_caller_may_observe(shell):
    for name in ('own/"a\\', "other"):
        once(shell, name, "1", "false")
    token = json.loads(shell.cluster.add_principal("scraper", f"observe {shell.lock}/own/*").read_text())["token"]
    assert shell.cluster.request(0, "/v1/list_jobs", token=token)[1]["total"] == 1
    with contextlib.closing(shell.cluster.connect(0)) as connection:
        connection.request("GET", "/metrics", headers=shell.cluster.headers(token))
        series = re.findall(r"\{lock=.*", connection.getresponse().read().decode())
    assert series == [rf'{{lock="{shell.lock}/own/\"a\\"}} {value}' for value in (0, 1)], "no success, and failed"
