"""Checks which runs become current."""

import signal
import socket
import threading

import databases
import pytest
from cluster import freeze, wait_until
from store import ADDRESS, Relay, refusal


def test_each_run_reads_the_last_one_and_becomes_current(empty_lake):
    lake = empty_lake
    assert "there is no pointer" in lake.run("palisade", "bucket", "current", lake.url, code=5)
    assert lake.publish(f'test -z "$PALISADE_INPUT"; {lake.JOB}', PALISADE_INPUT="of another lock") == ""
    first = lake.current()
    assert lake.publish(f's3 get "$PALISADE_INPUT/part"; {lake.JOB}') == str(first)
    assert lake.current() > first
    without_cluster = {"PALISADE_CONTEXT": "missing"}
    assert lake.run("palisade", "bucket", "current", lake.url + "/", **without_cluster) == f"{lake.url}/runs/{lake.current()}\n"


@pytest.mark.parametrize(
    ("ending", "code"),
    [
        ("exit 7", 7),
        ("kill -KILL $$", 137),
        ("sleep 600 &", 125),
        ("setsid sleep 600 < /dev/null > /dev/null 2>&1 &", 125),
        ("trap 'exit 0' TERM; kill $PPID; sleep 600 & wait", 125),
    ],
)
def test_run_that_is_not_whole_is_neither_published_nor_recorded(lake, ending, code):
    lake.publish()
    before, options = lake.current(), ["--once", "today", "--kill-after", "300ms"]
    assert "isn't published" in lake.publish(f"{lake.JOB}; {ending}", *options, code=code)
    assert lake.current() == before
    lake.publish(lake.JOB, *options)
    done = lake.current()
    lake.publish(lake.JOB, *options)
    assert before < done == lake.current()


def test_publication_waits_for_a_detached_process(lake):
    lake.publish(f"setsid sh -c 'sleep 0.5; {lake.JOB}' < /dev/null > /dev/null 2>&1 &", "--kill-after", "60s")
    assert lake.read(f"runs/{lake.current()}/part") == str(lake.current())


def test_run_without_output_changes_nothing(lake):
    assert "as one object" in lake.publish('echo data | s3 put "$PALISADE_OUTPUT"')
    before = lake.current()
    assert "wrote nothing" in lake.publish('echo 1 > "$PALISADE_CHECKPOINT_FILE"', "--checkpoint")
    lake.publish('test ! -s "$PALISADE_CHECKPOINT_FILE"', "--checkpoint")
    assert "doesn't count as done" in lake.publish("true", "--once", "today", code=125)
    assert before and lake.current() == before
    lake.publish(lake.JOB, "--once", "today")
    assert lake.current() > before


def test_one_object_replaces_only_an_object(lake):
    one_object = 'echo data | s3 put "$PALISADE_OUTPUT"'
    for script in (one_object, one_object, lake.JOB):
        lake.publish(script)
    before = lake.current()
    assert "the current run is a folder" in lake.publish(one_object, "--once", "today", code=125)
    assert lake.current() == before
    lake.publish(lake.JOB, "--once", "today")
    assert lake.current() > before


def test_checkpoint_and_key_are_saved_only_after_the_publication(lake):
    def deny_publication(request):
        return refusal(403, "AccessDenied") if request.is_write_of_pointer() and b"\nruns/" in request.body else request.forward()

    with Relay(deny_publication) as relay:
        saving = f'echo 1 > "$PALISADE_CHECKPOINT_FILE"; {lake.JOB}'
        assert "AccessDenied" in lake.publish(saving, "--checkpoint", code=125, AWS_ENDPOINT_URL=relay.url)
        lake.publish('test ! -s "$PALISADE_CHECKPOINT_FILE"', "--checkpoint")
        lake.publish(lake.JOB, "--once", "today", code=125, AWS_ENDPOINT_URL=relay.url)
    lake.publish(lake.JOB, "--once", "today")
    assert lake.current()


@pytest.mark.parametrize("is_applied", [False, True], ids=["request is late", "response is late"])
def test_holder_that_freezes_in_its_publication_learns_the_truth(lake, is_applied):
    arrived, continued = threading.Event(), threading.Event()

    def hold_publication(request):
        if arrived.is_set() or not (request.is_write_of_pointer() and b"\nruns/" in request.body):
            return request.forward()
        if is_applied:
            request.forward()
        arrived.set()
        continued.wait()
        return None if is_applied else request.forward()

    with Relay(hold_publication) as relay:
        late = lake.start(*lake.locked(lake.JOB, "--ttl", "3s", "--lock-delay", "0s"), AWS_ENDPOINT_URL=relay.url)
        assert arrived.wait(60)
        freeze(late)
        has_input = lake.publish(f'printf %s "$PALISADE_INPUT"; {lake.JOB}') != ""
        newer = lake.current()
        continued.set()
        late.send_signal(signal.SIGCONT)
        assert ("rejected token" in lake.finish(late, 123)) != is_applied
    assert (has_input, lake.current()) == (is_applied, newer)
    if not is_applied:
        wait_until(lambda: "bucket" in lake.cluster.run("incidents", lake.lock, "-o", "json"), "the rejection is reported")


def test_lost_responses_and_server_errors_publish_a_run_once(lake):
    def fail_twice(request):
        count = relay.requests.count(f"{request.command} {request.path}")
        if count % 3 == 1:
            return refusal(503, "SlowDown")
        response = request.forward()
        return None if count % 3 == 2 else response

    with Relay(fail_twice) as relay:
        lake.publish(AWS_ENDPOINT_URL=relay.url)
    assert lake.current() and '"earlier":[]' in lake.read("current")


def test_store_is_probed_once_and_a_later_run_needs_few_requests(empty_lake):
    lake = empty_lake
    with Relay() as relay:
        lake.publish(AWS_ENDPOINT_URL=relay.url)
        assert any(".probe-" in request for request in relay.requests)
        relay.requests.clear()
        lake.publish('for part in 1 2 3; do echo | s3 put "$PALISADE_OUTPUT/$part"; done', AWS_ENDPOINT_URL=relay.url)
        assert len(relay.requests) <= 9, relay.requests


@pytest.mark.parametrize("share", [0, 0.5])
def test_writer_that_dies_in_a_request_leaves_the_pointer_whole(lake, share):
    def cut(request):
        if not request.is_write_of_pointer():
            return request.forward()
        head = f"PUT {request.path} HTTP/1.1\r\n" + "".join(f"{name}: {value}\r\n" for name, value in request.headers.items())
        with socket.create_connection(ADDRESS.split(":")) as connection:
            connection.sendall(f"{head}\r\n".encode() + request.body[: int(len(request.body) * share)])
            connection.shutdown(socket.SHUT_WR)
            connection.recv(1)
        return refusal(403, "AccessDenied")

    lake.publish()
    before = lake.read("current")
    with Relay(cut) as relay:
        lake.refused(AWS_ENDPOINT_URL=relay.url)
    assert lake.read("current") == before


def test_publication_beside_a_fenced_database(lake):
    with databases.postgres() as folder:
        lake.environment |= {"PGHOST": folder, "PGUSER": "postgres"}
        lake.run("psql", "-c", "CREATE TABLE exports (path text)")
        lake.run("palisade", "fence", "protect", "exports", "--lock", lake.lock)
        lake.publish(f"""{lake.JOB}; psql -c "INSERT INTO exports VALUES ('$PALISADE_OUTPUT')" """, "--fence", "postgres")
        assert lake.run("psql", "-Atc", "TABLE exports") == lake.run("palisade", "bucket", "current", lake.url)
