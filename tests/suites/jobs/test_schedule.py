"""Tests that a scheduled job runs once for each tick, and that the list says what has become of it."""

import contextlib
import re
import shlex
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest
from clocked import finish
from cluster import REPOSITORY, Cluster, wait_until

PAGE = (REPOSITORY / "docs/use/cron.md").read_text()
SHOW_KEY = ["--", "printenv", "PALISADE_IDEMPOTENCY_KEY"]
ONLY_WALL_CLOCK = {"FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"}
# faketime fails if a killed process with the same ID has left its semaphore behind, as the nodes of other suites do.
FAKETIME = ["sh", "-c", 'rm -f /dev/shm/sem.faketime_sem_$$ /dev/shm/faketime_shm_$$; exec faketime "$@"', "sh"]


def run_at(shell, when, *command, **variables):
    return shell.run(*FAKETIME, when, *command, **ONLY_WALL_CLOCK, **variables)


def rows(shell):
    header, *lines = (re.split(r"  +", line) for line in shell.cluster.run("jobs", shell.lock).splitlines())
    return [dict(zip(header, line, strict=True)) for line in lines]


@pytest.mark.parametrize("zone", ["EET-2EEST,M3.5.0/3,M10.5.0/4", "Europe/Athens"])
def test_crontab_line_runs_daily_when_the_clocks_change(site, zone):
    minute, hour, line = re.search(r"^(\d+) (\d+) \* \* \* palisade (.*) -- ", PAGE, re.MULTILINE).groups()
    for day in ((3, 27), (3, 28), (10, 30), (10, 31)):
        site.at(datetime(2027, *day, int(hour), int(minute), tzinfo=ZoneInfo("Europe/Athens")))
        results = [finish(site.launch(*shlex.split(line), "--", "echo", "ran", TZ=zone)) for _ in range(2)]
        assert results == [("ran", ""), ("", "")], day


def test_zone_of_the_expression_wins_and_an_unknown_one_is_refused(shell):
    start = ["palisade", "lock", shell.lock, "--schedule"]
    assert run_at(shell, "2027-07-01 12:00 UTC", *start, "CRON_TZ=Europe/Berlin 30 4 * * *", *SHOW_KEY, TZ="Asia/Tokyo") == 0
    assert shell.read("stdout") == f"{shell.lock}:2027-07-01T02:30:00Z\n"
    assert shell.run(*start, "@daily", *SHOW_KEY, TZ="Europe/Berlim") == 125
    assert shell.read("stdout") == "" and "Europe/Berlim" in shell.read("stderr")


def test_start_keeps_its_key_while_it_waits_for_the_lock(shell):
    key = shell.lock.ljust(32, ".")
    shell.cluster.call("lock", key=key, lock=shell.lock, ttl_ms=60_000)
    clock = shell.folder / "clock"
    clock.write_text("@2027-07-01 12:00:00")
    # Without the variable FAKETIME, the library reads the file.
    moving = [*FAKETIME, "now", "env", "-u", "FAKETIME", f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_NO_CACHE=1"]
    command = ["palisade", "lock", shell.lock, "--schedule", "TZ=UTC @hourly", "-c", "echo $PALISADE_IDEMPOTENCY_KEY; date -u +%H"]
    job = shell.start(*moving, *command, TZ="UTC", **ONLY_WALL_CLOCK)
    wait_until(lambda: shell.cluster.lock(shell.lock)["queue"], "the job waits")
    clock.with_suffix(".new").write_text("@2027-07-01 15:00:00")
    clock.with_suffix(".new").replace(clock)
    shell.cluster.call("unlock", key=key)
    assert (job.wait(60), shell.read("stdout")) == (0, f"{shell.lock}:2027-07-01T12:00:00Z\n15\n")


def test_job_is_late_until_it_starts_or_is_deleted(shell):
    def late_in_metrics():
        with contextlib.closing(cluster.connect(0)) as connection:
            connection.request("GET", "/metrics", headers=cluster.headers(cluster.root["token"]))
            return re.search(r"^palisade_jobs_late (\d+)", connection.getresponse().read().decode(), re.M)[1]

    def start(when, name, *options, command="true"):
        run_at(shell, when, "palisade", "lock", name, "--context", cluster.context, "--schedule", "@daily", *options, command)

    with Cluster(size=1) as cluster:
        start("2 days ago", "patient", "--grace", "3d")
        start("3 days ago", "stopped")
        start("2 days ago", "removed")
        start("now", "z-failed", command="false")
        listed = [re.split(r"  +", line)[:2] for line in cluster.run("jobs").splitlines()[1:]]
        assert listed == [["z-failed", "failed (exit code 1)"], ["removed", "late"], ["stopped", "late"], ["patient", "done"]]
        second = cluster.call("list_jobs", limit=2)
        assert cluster.call("list_jobs", cursor=second["next"])["jobs"][0]["lock"] == "stopped"
        assert (second["late"], late_in_metrics()) == (2, "2")
        shell.run("palisade", "why", "stopped", "--context", cluster.context)
        assert "The job is late" in shell.read("stdout")

        start("now", "stopped")
        shell.run("palisade", "why", "stopped", "--context", cluster.context)
        assert "missed an earlier run at" in shell.read("stdout")
        cluster.run("jobs", "--delete", "removed")
        assert (cluster.call("list_jobs")["total"], late_in_metrics()) == (3, "0")


def test_list_shows_the_run_that_hangs_and_the_skipped_starts(shell):
    def command(key, client):
        return ["palisade", "lock", shell.lock, "--once", key, "--client-name", client, "--keep-keys", "--metadata", "own", "-c"]

    for key, script in [("a", "true"), ("b", "false"), ("a", "true"), ("a", "true")]:
        shell.run(*command(key, "web-1"), script)
    shell.start(*command("c", "web-2"), "touch started; sleep 60")
    shell.wait_for("started")
    [row] = rows(shell)
    assert re.fullmatch(r"running for [\d.]+s; before: failed \(exit code 1\)", row["RESULT"])
    assert [row[name] for name in ("KEY", "CLIENT", "RECENT", "SKIPPED")] == ["c", "web-2", "✓✗", "2"]
    assert shell.cluster.lock(shell.lock)["slots"][0]["held"]["holders"][0]["metadata"] == "own"
    assert shell.run("palisade", "jobs", "--delete", shell.lock) == 1 and rows(shell)


def test_list_has_the_reason_of_a_failure_without_secrets(shell):
    url = "postgresql://app:hunter2@127.0.0.1:9/shop"
    start = ["palisade", "lock", shell.lock, "--once", "a"]
    assert shell.run(*start, "--", "./missing") == 127
    assert rows(shell)[0]["RESULT"] == "failed (could not execute the command, exit code 127)"
    assert shell.run(*start, "--fence", "postgres", "--", "true", DATABASE_URL=url) == 125
    assert rows(shell)[0]["RESULT"] == "failed (the database is unreachable or busy)"
    assert shell.run(*start, "--hold-max", "4s", "--", "sleep", "60") == 123
    assert re.fullmatch(r"failed \(it has reached --hold-max.*|lost the lock", rows(shell)[0]["RESULT"])


def test_restored_job_is_listed_and_can_be_deleted(shell):
    with Cluster(size=1) as old:
        old.run("lock", "nightly", "--once", "2027-01-01", "true")
        old.run("lock", "cursor", "--checkpoint", "-c", "echo 17 > $PALISADE_CHECKPOINT_FILE")
        old.run("backup", shell.folder / "backup")
    with Cluster(size=1) as new:
        new.run("restore", shell.folder / "backup", "--yes")
        assert [line.split()[:3] for line in new.run("jobs").splitlines()[1:]] == [["nightly", "unknown", "2027-01-01"]]
        assert shell.run("palisade", "jobs", "--context", new.context, "--delete", "cursor") != 0
        assert "there is no job" in shell.read("stderr")
        new.run("jobs", "--delete", "nightly")
        assert new.call("list_jobs")["total"] == 0


def test_program_says_when_it_records_a_key_that_can_recur(shell):
    def says(*options):
        assert shell.run("palisade", "lock", shell.lock, *options, "--", "true") == 0
        return "--keep-keys" in shell.read("stderr")

    assert not says("--once", "shop7-202701")
    assert says("--once", "a.csv") and says("--once", "193000")
    assert says("--once", "193100") and says("--once", "202701")
    assert not says("--once", "2027-01-01") and not says("--once", "b.csv", "--quiet")
    assert not says("--once", "c.csv", "--keep-keys") and not says("--once", "d.csv")


def test_metadata_that_leaves_no_room_for_the_schedule_is_refused(shell):
    start = ["palisade", "lock", shell.lock, "--metadata", "x" * 4090]
    assert shell.run(*start, "--schedule", "@daily", "true") == 125
    assert shell.run(*start, "--once", "2027-01-01", "true") == 0 and "warning: --metadata" in shell.read("stderr")
