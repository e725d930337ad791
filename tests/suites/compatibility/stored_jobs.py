"""Stores a job in each state that a cluster remembers, and checks what the reads in `facts.json` can't show.

Each stored field has a value other than its default in some job, so a field that is no longer read changes an answer. No answer
depends on the date: a job has either been late since 2020, or has a grace time of a century.
"""

import json
import subprocess
import uuid

DAY_MS = 86_400_000
SCHEDULE = ["--schedule", "CRON_TZ=Asia/Tokyo 30 4 2 1 *", "--grace", "36500d"]
# The key that has left the record of each job. The second one can recur, so only `--keep-keys` keeps it for more than 15 min.
OLDER_KEYS = {"backfill": "2020-01-01", "import": "orders-1.csv"}
# From cluster version 7 on, a job keeps this key although it could be a time of day.
MONTH_KEY = "shop7-202001"
# What a backup with whole jobs restores. The other fields of a job come from its runs.
RESTORED_FIELDS = ["schedule", "late", "last_key", "keeps_keys", "keeps_month_keys"]


def locks(part):
    return [f"{part}/jobs/{name}" for name in ("scheduled", "late", "cut", "running", "plain", "deleted", *OLDER_KEYS)]


def timeline_locks(part):
    """Returns the jobs that show what cluster version 7 has added."""
    return [f"{part}/jobs/{name}" for name in ("early", "times", "months")]


def midnight_us(day):
    """Returns the start of a day of January 2020, in microseconds."""
    return (1_577_836_800_000 + (day - 1) * DAY_MS) * 1000


def label(key, **options):
    """Returns the metadata with which the program starts a run. The command line can't choose the time of a start."""
    return (f"\npalisade-job: {json.dumps(options)}" if options else "") + f"\npalisade-once: {key}"


def label_of_day(day):
    schedule = {"expression": "@daily", "zone": "UTC", "tick": midnight_us(day), "due": midnight_us(day + 1), "grace": 60_000}
    return label(f"2020-01-{day:02}T00:00:00Z", schedule=schedule)


def hold(cluster, lock, metadata, *records):
    """Acquires a lock, and saves each list of keys as its checkpoint. Returns the key of the session, and the token."""
    key = uuid.uuid4().hex
    token = cluster.call("lock", key=key, lock=lock, metadata=metadata, ttl_ms=DAY_MS)["token"]
    for revision, keys in enumerate(records, 1):
        cluster.call("set_checkpoint", key=key, number=1, token=token, lock=lock, checkpoint=json.dumps(keys), revision=revision)
    return key, token


def run(cluster, lock, metadata, *records):
    cluster.call("unlock", key=hold(cluster, lock, metadata, *records)[0])


def job(cluster, lock):
    return cluster.call("list_runs", lock=lock)["job"]


def fill_scheduled(cluster, lock):
    """Stores a failure, a success and a skipped start."""
    for command, code in [("false", 1), ("true", 0), ("false", 0)]:
        start = [cluster.programs[0], "-q", "lock", lock, *SCHEDULE, command]
        assert subprocess.run(start, env=cluster.environment, check=False).returncode == code
    stored = job(cluster, lock)
    assert (stored["successes"], stored["skipped"], stored["late"]) == ([False, True], 1, False), stored


def fill_late(cluster, lock):
    """Stores a job that has missed January 2, and has lost its lock on January 5."""
    run(cluster, lock, label_of_day(1), ["2020-01-01T00:00:00Z"])
    _, token = hold(cluster, lock, label_of_day(5))
    cluster.call("break_lock", lock=lock, token=token, lock_delay_ms=0)
    stored = job(cluster, lock)
    assert (stored["late"], stored["schedule"]["missed_at_us"]) == (True, midnight_us(2)), stored
    assert stored["schedule"]["skipped_times"] == [{"first_at_us": midnight_us(2), "resumed_at_us": midnight_us(5)}]


def fill_timelines(cluster, part):
    """Stores a key that was recorded two centuries early, a job that once had times of day as keys, and an older month key."""
    early, times, months = timeline_locks(part)
    schedule = {
        "expression": "@daily",
        "zone": "UTC",
        "tick": midnight_us(73_049),
        "due": midnight_us(73_050),
        "grace": 36_500 * DAY_MS,
    }
    run(cluster, early, label("2220-01-01T00:00:00Z", schedule=schedule), ["2220-01-01T00:00:00Z"])
    assert job(cluster, early)["schedule"]["early_keys"] == ["2220-01-01T00:00:00Z"]
    run(cluster, times, label("2020-01-02"), ["193000", "194500"], ["2020-01-02"])
    run(cluster, months, label("shop7-202002"), [MONTH_KEY], ["shop7-202002"])
    assert [job(cluster, lock)["keeps_month_keys"] for lock in (times, months)] == [False, True]


def fill(cluster, part):
    """Returns what the checks need to know: the key of the scheduled run, and the session of the run that hasn't ended."""
    scheduled, late, cut, running, plain, deleted, backfill, imports = locks(part)
    fill_scheduled(cluster, scheduled)
    fill_late(cluster, late)
    cluster.run("lock", cut, "--once", "2020-01-01", "--kill-after", "100ms", "sh", "-c", "sleep 60 >/dev/null 2>&1 &")
    assert job(cluster, cut)["successes"] == [False]
    session, _ = hold(cluster, running, label("a.csv", keeps_keys=True))
    run(cluster, plain, "", ["a list", "of the user"])
    run(cluster, deleted, label_of_day(1), ["2020-01-01T00:00:00Z"])
    cluster.run("jobs", "--delete", deleted)
    cluster.run("lock", imports, "--once", OLDER_KEYS["import"], "--keep-keys", "true")
    run(cluster, imports, label("orders-2.csv"), ["orders-2.csv"])
    run(cluster, backfill, label("2020-01-02"), [OLDER_KEYS["backfill"]], ["2020-01-02"])
    fill_timelines(cluster, part)
    return {"scheduled": job(cluster, scheduled)["last_key"], "running": session, "month": MONTH_KEY}


def check_scheduled_key(cluster, part, known):
    """The program still makes the release's key from the schedule, so a run of this year isn't repeated."""
    lock = f"{part}/jobs/scheduled"
    assert job(cluster, lock)["last_key"] == known["scheduled"]
    output = cluster.run("lock", lock, *SCHEDULE, "echo", "ran")
    key = job(cluster, lock)["last_key"]
    assert key[4:] == known["scheduled"][4:], "only the year of the key may differ"
    assert output == ("" if key == known["scheduled"] else "ran\n")


def check_tick(cluster, lock):
    """No answer has the scheduled time of the last start. It only keeps a slow start for an earlier time from counting."""
    run(cluster, lock, label_of_day(4))
    assert job(cluster, lock)["schedule"]["due_at_us"] == midnight_us(6), "the job must remember the time of its last start"


def check_running(cluster, lock, key):
    """The options of a first run are only in the metadata of its hold, until the run saves its record."""
    token = cluster.lock(lock)["token"]
    cluster.call("set_checkpoint", key=key, number=1, token=token, lock=lock, checkpoint='["a.csv"]', revision=1)
    cluster.call("unlock", key=key)
    ended = job(cluster, lock)
    assert (ended["keeps_keys"], ended["successes"]) == (True, [True]), ended


def check_older_keys(cluster, part, known):
    keys = OLDER_KEYS | ({"months": known["month"]} if has_timelines(known) else {})
    for name, key in keys.items():
        assert cluster.run("lock", f"{part}/jobs/{name}", "--once", key, "echo", "ran") == "", f"the job must remember {key}"


def has_timelines(known):
    """Returns whether the release had cluster version 7, whose backups contain whole jobs."""
    return "month" in known


def restored_parts(reads, part):
    """Returns what a restore must bring back of each job that has recorded a key. `reads` are the answers of the release."""
    jobs = [answer["job"] for read, fields, answer in reads if read == "list_runs" and fields["lock"].startswith(f"{part}/")]
    return {job["lock"]: {name: job[name] for name in RESTORED_FIELDS} for job in jobs if job and job["last_key"]}


def check(cluster, part, known):
    check_scheduled_key(cluster, part, known)
    check_tick(cluster, f"{part}/jobs/late")
    check_running(cluster, f"{part}/jobs/running", known["running"])
    check_older_keys(cluster, part, known)
