"""Checks what `palisade bucket clean` removes."""

import re
from concurrent.futures import ThreadPoolExecutor

import pytest
import store
from cluster import IS_FULL_SCALE
from store import Relay, refusal

NAMES = ["a b+c", "%2F&<é>'\"", " blank ", "line\nend\r", "bell\a", "folder/", "folder/file"]


def run_and_fail(lake):
    return int(lake.publish(f"{lake.JOB}; echo $PALISADE_TOKEN; exit 1", code=1).split()[0])


def run_and_publish(lake):
    lake.publish()
    return lake.current()


def states(runs):
    return [(int(run["path"].split("/")[-1]), run["abandoned"]) for run in runs]


def test_abandoned_runs_go_and_published_ones_only_on_request(lake):
    steps = [run_and_fail, run_and_publish, run_and_fail, run_and_publish, run_and_publish, run_and_fail]
    failed, oldest, failed_too, older, current, running = (step(lake) for step in steps)
    foreign = {"runs/notes", "runs/007/part", f"runs/{oldest}.csv"}
    for key in foreign:
        lake.write(key)
    keys = lake.keys()
    assert states(lake.clean("--keep", "2", "--dry-run")) == [(failed, True), (oldest, False), (failed_too, True)]
    assert lake.keys() == keys
    assert states(lake.clean()) == [(failed, True), (failed_too, True)]
    assert lake.clean("--keep", "4") == []
    assert states(lake.clean("--keep", "1")) == [(oldest, False), (older, False)]
    assert lake.keys() == {f"runs/{current}/part", f"runs/{running}/part"} | foreign


def test_keys_stay_text(lake):
    lake.prefix += "/a b+%41?#&é"
    old = int(lake.publish("echo $PALISADE_TOKEN; exit 1", code=1).split()[0])
    for name in NAMES:
        lake.write(f"runs/{old}/{name}")
    lake.publish('touch empty; aws s3 cp empty "$PALISADE_OUTPUT"')
    assert states(lake.clean()) == [(old, True)]
    assert lake.keys() == {f"runs/{lake.current()}"}


@pytest.mark.parametrize(
    "response",
    [(200, {}, b"<DeleteResult><Error><Code>AccessDenied</Code></Error></DeleteResult>"), refusal(200, "InternalError")],
)
def test_failure_in_a_successful_response_is_an_error(lake, response):
    run_and_fail(lake)
    lake.publish()
    with Relay(lambda request: response if request.command == "POST" else request.forward()) as relay:
        process = lake.start("palisade", "bucket", "clean", lake.url, AWS_ENDPOINT_URL=relay.url)
        assert re.search("could not clean .*(AccessDenied|InternalError)", process.communicate()[1])
        assert process.returncode != 0


def test_nothing_is_removed_without_a_whole_pointer(empty_lake):
    lake = empty_lake
    lake.write("runs/1/part")
    lake.run("palisade", "bucket", "clean", lake.url, "--keep", "1", code=5)
    lake.write("current", "runs/2\n")
    assert "damaged" in lake.run("palisade", "bucket", "clean", lake.url, "--keep", "1", code=1)
    lake.write("current", 'palisade-object 1 {"writes":1,"marks":[]}\nruns/2\n')
    assert "has no objects" in lake.run("palisade", "bucket", "clean", lake.url, "--keep", "1", code=1)
    assert lake.keys() == {"runs/1/part"}


def test_many_objects_are_removed_in_little_memory(lake):
    count, old = 100_000 if IS_FULL_SCALE else 1_200, run_and_publish(lake)
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda half: upload(lake, f"runs/{old}/{half}", count // 2), "ab"))
    lake.publish()
    output = lake.run("time", "--format", "%M kB", "palisade", "bucket", "clean", lake.url, "--keep", "1")
    print(output)
    assert f"removed {count + 1} of {count + 2} objects" in output
    assert int(output.split()[-2]) < 100_000
    assert "so far" in output or not IS_FULL_SCALE
    assert lake.keys() == {f"runs/{lake.current()}/part"}


def upload(lake, folder, count):
    """One curl writes all objects, because boto3 would need minutes."""
    (lake.folder / "empty").touch()
    keys = ["--aws-sigv4", "aws:amz:us-east-1:s3", "--user", f"{store.KEY}:{store.SECRET}"]
    url = f"http://{store.ADDRESS}/{store.BUCKET}/{lake.prefix}/{folder}/[1-{count}]"
    lake.run("curl", "-sSf", *keys, "-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-T", "empty", url)
