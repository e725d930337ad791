"""Tests --skip-overtaken, and the warnings about a scheduler that disagrees with --schedule."""

import re
import shlex

import pytest
from clocked import SHOW_TIME, finish, offset
from cluster import REPOSITORY, wait_until

FREQUENT, DAILY = "*/5 * * * *", "30 4 * * *"
SILENT = ("", "")


def test_every_example_with_a_schedule_skips_overtaken_invocations():
    pages = [REPOSITORY / "README.md", *(REPOSITORY / "docs").rglob("*.md")]
    examples = [line for page in pages for line in re.findall(r"palisade.* lock.*--schedule,? ['\"@].*", page.read_text())]
    assert len(examples) >= 6
    assert [line for line in examples if "--skip-overtaken" not in line] == []


def test_invocations_do_not_pile_up_behind_a_slow_run(site):
    slow = site.at("2031-01-07 01:00").begin(FREQUENT, script="touch began; until [ -e end ]; do sleep 0.1; done")
    wait_until((site.folder / "began").exists, "the slow run has begun")
    site.at("2031-01-07 01:05")
    for next_time in ("01:10", "01:15"):
        waiter = site.begin(FREQUENT)
        wait_until(lambda: site.lock("job")["queue"], "an invocation waits")
        site.at(f"2031-01-07 {next_time}")
        assert finish(waiter) == SILENT
        assert site.lock("job")["queue"] == []
    last = site.begin(FREQUENT)
    (site.folder / "end").touch()
    assert (finish(slow), finish(last)) == (SILENT, ("01:15", ""))
    assert site.job()["successes"] == [True, True]
    assert re.search(r"skipped the scheduled times from .*01:05.* resumed with .*01:15", site.why())


def test_only_the_newest_time_runs_after_an_outage(site):
    with site.killed(0):
        old = site.at("2031-01-07 01:00").launch("lock", "job", "--schedule", FREQUENT, "--skip-overtaken", "--wait", "1h", "false")
        assert "waiting up to" in old.stderr.readline()
        new = site.at("2031-01-07 01:05").begin(FREQUENT)
        _, messages = finish(old)
        assert "its next scheduled time" in messages and "warning: job has missed a run" in messages
    assert finish(new) == ("01:05", "")


def test_an_older_time_runs_after_a_newer_one_only_by_default(site):
    assert site.at("2031-01-07 01:10").invoke(FREQUENT) == ("01:10", "")
    behind = {"FAKETIME": offset("2031-01-07 01:08:50")}
    assert site.invoke(FREQUENT, **behind)[0] == ""
    assert (site.job()["successes"], site.job()["skipped"]) == ([True], 1)
    assert re.search(r"01:05:00Z.*skipped \(overtaken", site.why())
    assert site.invoke(FREQUENT, options=(), FAKETIME=offset("2031-01-07 01:05"))[0] == "01:05"


def test_a_run_with_a_wrong_clock_suppresses_no_later_time(site):
    ran, warning = site.at("2031-01-07 01:00").invoke(FREQUENT, FAKETIME=offset("2031-01-07 01:10"))
    assert ran == "01:10" and "ahead of the cluster leader's" in warning
    assert site.at("2031-01-07 01:08").invoke(FREQUENT) == ("01:05", "")
    assert site.at("2031-01-07 01:10").begin(FREQUENT, script="exit 3").wait(60) == 3
    assert site.job()["last_run"]["outcome"] == "failed"
    assert [site.invoke(FREQUENT) for _ in range(2)] == [("01:10", ""), SILENT]


@pytest.mark.parametrize(
    ("now", "clock", "due"),
    [("2031-01-08 03:30", "2031-01-08 04:30", "2031-01-09"), ("2031-01-07 10:30", "2036-01-01 04:30", "2031-01-08")],
)
def test_a_wrong_clock_leaves_a_job_due_at_a_scheduled_time(site, now, clock, due):
    site.at("2031-01-07 04:30").invoke(DAILY)
    assert site.at(now).invoke(DAILY, FAKETIME=offset(clock))[0] == "04:30"
    assert [site.at(f"{due} {time}").job()["late"] for time in ("04:35", "04:45")] == [False, True]


@pytest.mark.parametrize("leader", ["2031-01-06 01:00", "2031-01-08 01:00"])
def test_a_job_runs_once_although_the_leader_has_a_wrong_clock(site, leader):
    results = [site.at(leader).invoke(FREQUENT, FAKETIME=offset("2031-01-07 01:00")) for _ in range(2)]
    assert [ran for ran, _ in results] == ["01:00", ""]
    assert all("synchronize both clocks" in warning for _, warning in results)


def test_a_warning_names_both_zones_and_their_sources(site):
    _, warning = site.at("2031-01-07 09:30").invoke(DAILY, TZ="Asia/Tokyo", CRON_TZ="America/New_York")
    assert "Asia/Tokyo (from the TZ variable)" in warning
    assert "America/New_York (from the CRON_TZ variable)" in warning


def test_a_second_machine_in_another_zone_warns(site):
    assert site.at("2031-01-07 03:30").invoke(DAILY, options=("--client-name", "web-1"), TZ="Europe/Berlin") == ("03:30", "")
    assert "has also run for 2031-01-07T03:30:00Z on web-1" in site.at("2031-01-07 04:30").invoke(DAILY)[1]


def test_a_skipped_invocation_says_how_to_run_it_again(site):
    site.at("2031-01-07 04:30").invoke(DAILY)
    ran, message = finish(site.launch("lock", "job", "--schedule", DAILY, "-c", SHOW_TIME))
    options = shlex.split(message.partition("such as")[2])
    assert ran == "" and options[0] == "--once"
    assert finish(site.launch("lock", "job", *options, "--", "echo", "ran")) == ("ran", "")
    assert site.job()["schedule"]["expression"] == DAILY
