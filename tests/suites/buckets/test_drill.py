"""Checks that a drill runs a job as `palisade lock` does, and says of each resource only what it has seen."""

import json
import re

import databases
import pytest
from store import Relay, refusal

FREEZE = '[ "$PALISADE_DRILL" != first ] || kill -STOP 0'
UPLOAD = 'echo row | s3 put "$PALISADE_OUTPUT/part"'
FIXED_UPLOAD = "echo row | s3 put s3://lake/fixed"
NOTE = "psql -qc \"INSERT INTO exports VALUES ('done')\""
# These differ between any two holds.
OF_HOLD = "TOKEN|HELD|SEQUENCER|SEQUENCER_FILE|SESSION|SAFE_UNTIL_BOOTTIME_NS|LOST_FD|PREVIOUS_TOKEN"


@pytest.fixture(scope="module")
def postgres():
    with databases.postgres() as folder:
        yield folder


@pytest.fixture
def shop(lake, postgres):
    """Has a database with the protected table `exports`, and the table `notes`."""
    lake.environment |= {"PGHOST": postgres, "PGUSER": "postgres"}
    lake.run("createdb", lake.lock)
    lake.environment["PGDATABASE"] = lake.lock
    lake.run("psql", "-c", "CREATE TABLE exports (note text); CREATE TABLE notes (note text)")
    lake.run("palisade", "fence", "protect", "exports", "--lock", lake.lock)
    return lake


def drill(lake, script, *options, **variables):
    """Returns the exit code, and the report or the messages."""
    command = ["palisade", "drill", lake.lock, "--after", "60s", "-o", "json", *options, "--", "sh", "-ec", script]
    process = lake.start(*command, **variables)
    output, messages = process.communicate(timeout=600)
    print(output, messages)
    return process.returncode, json.loads(output) if output else messages


def verdicts(report):
    return " ".join(f"{entry['resource']}:{entry['verdict']}" for entry in report["resources"])


def current_files(lake):
    start = f"runs/{lake.current()}"
    keys = lake.keys()
    return {key.removeprefix(start): lake.read(key) for key in keys if key.startswith(start)}


def environment(lake):
    """Returns what the last job has saved, without the values that belong to one hold."""
    variables = dict(line.split("=", 1) for line in (lake.folder / "env").read_text().split("\0") if line)
    kept = {
        name: "" if re.search(f"_({OF_HOLD})$", name) else re.sub(r"\d{16}", "TOKEN", value) for name, value in variables.items()
    }
    return {name: value for name, value in kept.items() if not name.endswith(("_DRILL", "_PREVIOUS_ENDED"))}


@pytest.mark.parametrize(
    ("job", "patience", "files"),
    [
        (UPLOAD, "60s", {"/part": "row\n"}),
        (f'{UPLOAD}; (sleep 0.3; echo late | s3 put "$PALISADE_OUTPUT/rest") &', "60s", {"/part": "row\n", "/rest": "late\n"}),
        (f"setsid sh -c 'sleep 0.3; {UPLOAD}' &", "60s", {"/part": "row\n"}),
        (f"{UPLOAD}; sleep 600 &", "200ms", None),
        ('echo row | s3 put "$PALISADE_OUTPUT"', "60s", None),
    ],
    ids=["plain", "late upload", "detached upload", "cut short", "one object"],
)
def test_lock_and_drill_give_the_same_environment_and_publish_the_same(shop, job, patience, files):
    options = ["--fence", "postgres", "--kill-after", patience]
    script = f'{FREEZE}; [ "$PALISADE_DRILL" = first ] || env -0 > env; {NOTE}; {job}'
    results = []
    for command in ("lock", "drill"):
        shop.publish('echo earlier | s3 put "$PALISADE_OUTPUT/old"')
        if command == "lock":
            shop.publish(script, *options, code=0 if files else 125)
        else:
            assert drill(shop, script, "--publish", shop.url, *options)[0] == (0 if files else 2)
        results.append((environment(shop), current_files(shop)))
    # A drill also gives its runs the idempotency key that `lock` sets only with --once or --schedule.
    assert results[1][0].pop("PALISADE_IDEMPOTENCY_KEY") == f"{results[1][0]['PALISADE_LOCK']}:drill-TOKEN"
    assert results[0] == results[1]
    assert results[0][1] == (files or {"/old": "earlier\n"})


@pytest.mark.parametrize(
    ("steps", "code", "expected"),
    [
        ([FREEZE, UPLOAD, NOTE], 0, "database:refused bucket:refused"),
        ([FREEZE, FIXED_UPLOAD, NOTE], 1, "database:refused bucket:accepted"),
        ([NOTE, FREEZE, UPLOAD], 2, "database:not_shown bucket:refused"),
        ([FREEZE, UPLOAD, NOTE.replace("exports", "notes")], 2, "database:not_shown bucket:refused"),
    ],
)
def test_database_and_bucket_are_judged_each_by_itself(shop, steps, code, expected):
    status, report = drill(shop, "; ".join(steps), "--fence", "postgres", "--publish", shop.url)
    assert (status, verdicts(report)) == (code, expected)


@pytest.mark.parametrize(
    ("steps", "code", "reason"),
    [
        ([FREEZE, '[ "$PALISADE_DRILL" = second ]', NOTE], 2, "saw no rejection"),
        ([NOTE, FREEZE], 2, "wrote nothing"),
        ([FREEZE, f"{NOTE} || true"], 2, "but that run ended with 0"),
        ([FREEZE, NOTE.replace("exports", "notes")], 1, "isn't protected"),
        ([FREEZE, f"{NOTE} 2> /dev/null"], 0, "rejected a write"),
        ([f"psql -1 -c 'DELETE FROM exports' -c '\\! {FREEZE}' -c 'DELETE FROM exports'"], 0, "ended the session"),
    ],
)
def test_verdict_of_a_database_needs_a_trace_there(shop, steps, code, reason):
    status, report = drill(shop, "; ".join(steps), "--fence", "postgres")
    assert (status, reason in report["why"]) == (code, True)


@pytest.mark.parametrize(("late_write", "code", "verdict"), [("exit 22", 0, "refused"), ("true", 1, "accepted")])
def test_rule_for_a_further_resource_counts_beside_a_bucket(lake, late_write, code, verdict):
    script = f'{FREEZE}; {UPLOAD}; [ "$PALISADE_DRILL" = second ] || {late_write}'
    status, report = drill(lake, script, "--publish", lake.url, "--rejected-exit-code", "22")
    assert (status, verdicts(report)) == (code, f"command:{verdict} bucket:refused")


def test_output_that_a_cleaning_has_removed_is_no_accepted_write(lake):
    status, report = drill(lake, f"{UPLOAD}; {FREEZE}; palisade bucket clean {lake.url}", "--publish", lake.url)
    assert (status, "cleanup" in report["why"]) == (2, True)


def test_error_of_the_store_releases_the_lock(lake):
    with Relay(lambda request: refusal(403, "AccessDenied") if "list-type" in request.path else request.forward()) as relay:
        status, messages = drill(lake, UPLOAD, "--publish", lake.url, AWS_ENDPOINT_URL=relay.url)
    assert (status, "AccessDenied" in messages, "second holder" in messages) == (2, True, True)
    lake.run("palisade", "lock", "--nonblock", lake.lock, "true")
