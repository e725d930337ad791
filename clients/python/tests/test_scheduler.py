"""Runs the README's scheduled job in APScheduler, with a clock that the test sets."""

import json
import queue
import time
from datetime import datetime

import pytest
from apscheduler import events
from cluster import wait_until
from support import HANG_SECONDS, ROOT

ENDS = events.EVENT_JOB_EXECUTED | events.EVENT_JOB_ERROR | events.EVENT_JOB_MISSED
STARTS = events.EVENT_JOB_SUBMITTED | events.EVENT_JOB_MAX_INSTANCES


class Clock(datetime):
    @classmethod
    def set(cls, utc):
        cls.seconds = datetime.fromisoformat(f"2021-03-28T{utc}Z").timestamp()

    @classmethod
    def now(cls, tz=None):
        return datetime.fromtimestamp(cls.seconds, tz)


@pytest.fixture
def scheduler(client):
    section = (ROOT / "README.md").read_text().split("## Run a job once")[1]
    example = {"client": client}
    Clock.set("00:30")
    with pytest.MonkeyPatch.context() as patch:
        # The full hours of this zone differ from those of UTC.
        patch.setenv("TZ", "Asia/Kolkata")
        time.tzset()
        for module in ("schedulers", "executors"):
            patch.setattr(f"apscheduler.{module}.base.datetime", Clock)
        exec(section.split("```")[1].removeprefix("python"), example)
        example["datetime"] = Clock
        yield example["scheduler"]
        example["scheduler"].shutdown()
    time.tzset()


def test_early_and_late_ticks_keep_their_keys(cluster, client, scheduler):
    starts, ends = queue.Queue(), queue.Queue()
    scheduler.add_listener(starts.put, STARTS)
    scheduler.add_listener(ends.put, ENDS)

    def wake_at(utc):
        Clock.set(utc)
        scheduler.wakeup()
        assert starts.get(timeout=HANG_SECONDS).code == events.EVENT_JOB_SUBMITTED

    def expect(*codes):
        assert tuple(ends.get(timeout=HANG_SECONDS).code for _ in codes) == codes

    def hours():
        keys = json.loads(cluster.lock("invoices")["slots"][0]["checkpoint"])
        return sorted(int(key[-2:]) for key in keys if key.startswith("2021-03-28T"))

    # APScheduler is early only if the clock is set back after it has started the job.
    Clock.set("00:59:59.5")
    scheduler.get_jobs()[0].func()
    assert hours() == [1]
    for hour, utc in enumerate(["01:00", "02:00", "03:35", "04:00"], 1):
        wake_at(utc)
        expect(events.EVENT_JOB_EXECUTED)
        assert hours()[-1] == hour

    # A late run still waits for the lock at the next tick.
    with client.lock("invoices"):
        wake_at("05:55")
        wait_until(lambda: cluster.lock("invoices")["queue"], "the late run waits")
        wake_at("06:00")
    expect(events.EVENT_JOB_EXECUTED, events.EVENT_JOB_EXECUTED)

    # The tick of 07:00 is too late for its key, so the scheduler must report it.
    wake_at("08:10")
    expect(events.EVENT_JOB_MISSED, events.EVENT_JOB_EXECUTED)
    assert hours() == [1, 2, 3, 4, 5, 6, 8]
