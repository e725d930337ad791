"""Tests the service in docs/fence/check with `palisade conform` and `palisade drill`, and for the faults that they don't cause."""

import contextlib
import http.client
import json
import os
import re
import socket
import sqlite3
from concurrent.futures import ThreadPoolExecutor

import pytest
from cluster import REPOSITORY, Cluster, free_port, wait_until
from support import HANG_SECONDS, ROOT, ended_hold, python, run

import palisade_locks

EXAMPLE = REPOSITORY / "docs/fence/check"
PROGRAMS = ["with_client.py", "with_grpc.py"]
# Runs a program of the example, but pauses its first request after the check, until a line arrives on stdin.
PAUSING = """
import itertools, orders, runpy, sys
serve, calls = orders.serve, itertools.count()
def pause(result):
    if next(calls) == 0:
        print("checked", flush=True)
        input()
    return result
orders.serve = lambda port, check: serve(port, lambda sequencer: pause(check(sequencer)))
del sys.argv[0]
runpy.run_path(sys.argv[0])
"""


class Service:
    def __init__(self, process, port, folder):
        self.process, self.port, self.database = process, port, folder / "orders.db"

    def send(self, head, body=b""):
        """Sends a request exactly as it is given. Returns the status, and the problem document or the text."""
        with socket.create_connection(("127.0.0.1", self.port), HANG_SECONDS) as connection:
            connection.sendall("\r\n".join([*head, "", ""]).encode("latin-1") + body)
            connection.shutdown(socket.SHUT_WR)
            with http.client.HTTPResponse(connection) as response:
                response.begin()
                is_problem = response.headers["Content-Type"] == "application/problem+json"
                return response.status, json.load(response) if is_problem else response.read().decode().strip()

    def post(self, path, sequencer, body=b"apples"):
        return self.send([f"POST {path} HTTP/1.1", f"Palisade-Sequencer: {sequencer}", f"Content-Length: {len(body)}"], body)

    def orders(self):
        with contextlib.closing(sqlite3.connect(self.database)) as database:
            return [line for [line] in database.execute("SELECT line FROM orders")]


def error_of(response):
    status, problem = response
    assert isinstance(problem, dict) and problem["status"] == status, response
    return status, problem["title"]


@pytest.fixture(scope="module")
def start(tmp_path_factory):
    """Returns a function that runs a program of the example during a `with` block, with a new database."""
    stubs, protos = tmp_path_factory.mktemp("stubs"), REPOSITORY / "proto"
    outputs = [f"--python_out={stubs}", f"--grpc_python_out={stubs}"]
    run("-m", "grpc_tools.protoc", f"-I{protos}", *outputs, *protos.glob("palisade/v1/*.proto"))

    @contextlib.contextmanager
    def start(script, context, launcher=()):
        port, folder = free_port(), tmp_path_factory.mktemp("service")
        environment = os.environ | {"PALISADE_CONTEXT": str(context), "PYTHONPATH": f"{ROOT}:{stubs}:{EXAMPLE}"}
        with python(*launcher, EXAMPLE / script, str(port), context, cwd=folder, env=environment, stderr=None) as process:
            assert process.stdout.readline() == "listening\n"
            yield Service(process, port, folder)

    return start


@pytest.fixture(params=PROGRAMS)
def service(request, start, cluster):
    with start(request.param, cluster.context) as service:
        yield service


def test_conform_passes(service, cluster):
    routes = ["--write", "POST /orders", "--claim", "POST /claim", "--read", "/orders"]
    assert " 0 failed, 1 skipped" in cluster.run("conform", f"http://127.0.0.1:{service.port}", "--lock", "orders", *routes)


def test_drill_of_the_manual_passes(service, cluster, monkeypatch):
    page = (REPOSITORY / "docs/fence/test-a-service.md").read_text()
    worker, verify = re.search(r"<<'EOF'\n(.*?)EOF", page, re.DOTALL)[1], re.search(r"verify='(.*)'", page)[1]
    monkeypatch.setitem(cluster.environment, "URL", f"http://127.0.0.1:{service.port}")
    options = ["--after", "30s", "--rejected-output", "STALE", "--verify", verify]
    assert "REJECTED" in cluster.run("drill", "orders", *options, "--", "sh", "-c", worker)


@pytest.mark.parametrize("script", PROGRAMS)
def test_write_checked_before_a_newer_claim_is_stale(start, cluster, client, script):
    with ThreadPoolExecutor() as pool, start(script, cluster.context, ["-c", PAUSING]) as service:
        with client.lock("orders") as old:
            late = pool.submit(service.post, "/orders", old.sequencer)
            assert service.process.stdout.readline() == "checked\n"
        with client.lock("orders") as new:
            assert service.post("/claim", new.sequencer) == (200, "claimed")
            print(file=service.process.stdin, flush=True)
            assert error_of(late.result()) == (412, "STALE")
        fields = {"type": "urn:palisade:stale", "lock": "orders", "slot": 0, "presented": old.token, "lowest_accepted": new.token}
        assert fields.items() <= late.result()[1].items()
        assert service.orders() == []


def test_each_wrong_sender_gets_its_own_error(service, client, name):
    assert error_of(service.send(["POST /claim HTTP/1.1"])) == (428, "SEQUENCER_REQUIRED")
    assert error_of(service.post("/orders", ended_hold(client, name).sequencer)) == (403, "WRONG_LOCK")
    ended = ended_hold(client, "orders").sequencer
    for path in ["/orders", "/claim"]:
        assert error_of(service.post(path, ended)) == (412, "STALE")
    for text in ["", "\xff" + ended, "a" * 4096 + ended, f"{ended}, {ended}"]:
        assert error_of(service.post("/orders", text)) == (400, "MALFORMED")
    assert error_of(service.post("/orders", ended[:-86] + "A" * 86)) == (401, "INVALID_SIGNATURE")
    with client.lock("orders", shared=True) as reader:
        assert error_of(service.post("/orders", reader.sequencer)) == (403, "WRONG_MODE")
    other = palisade_locks.connect(ttl=60)
    with client.lock("orders", capacity=2) as first, other.lock("orders", capacity=2) as second:
        sequencer = max(first, second, key=lambda held: held.slot).sequencer
        assert error_of(service.post("/claim", sequencer)) == (403, "WRONG_SLOT")
    assert service.orders() == []


def test_bad_body_gets_an_error_and_is_not_stored(service, client):
    with client.lock("orders") as held:
        for status, headers, body in [
            (411, [], b""),
            (411, ["Transfer-Encoding: chunked", "Content-Length: 11"], b"1\r\na\r\n0\r\n\r\n"),
            (400, ["Content-Length: -1"], b"a"),
            (400, ["Content-Length: \xb2"], b"aa"),
            (400, ["Content-Length: " + "9" * 5000], b""),
            (400, ["Content-Length: 1", "Content-Length: 2"], b"aa"),
            (413, [f"Content-Length: {1 << 70}"], b""),
            (400, ["Content-Length: 6"], b"app"),
            (400, ["Content-Length: 1"], b"\xff"),
        ]:
            response = service.send(["POST /orders HTTP/1.1", f"Palisade-Sequencer: {held.sequencer}", *headers], body)
            assert error_of(response)[0] == status, headers
        assert error_of(service.post("/claims", held.sequencer)) == (404, "Not Found")
        assert service.post("/", held.sequencer, "Äpfel".encode()) == (200, "stored")
    assert service.orders() == ["Äpfel"]


def test_failed_check_neither_accepts_nor_reports_stale(start):
    with Cluster(size=1) as cluster, contextlib.ExitStack() as stack, ThreadPoolExecutor() as pool:
        context = cluster.add_principal("resource")
        services = [stack.enter_context(start(script, context)) for script in PROGRAMS]
        sequencer = stack.enter_context(palisade_locks.connect(context=cluster.context, ttl=600).lock("orders")).sequencer

        def write_to_both(body):
            return list(pool.map(lambda service: service.post("/orders", sequencer, body), services))

        with cluster.killed(0):
            assert [error_of(response) for response in write_to_both(b"outage")] == [(500, "CANNOT_DECIDE")] * 2
        wait_until(lambda: write_to_both(b"repeat") == [(200, "stored")] * 2, "both services accept the holder again")
        cluster.run("access", "remove", "resource")
        assert [error_of(response) for response in write_to_both(b"refused")] == [(500, "CANNOT_DECIDE")] * 2
        assert [set(service.orders()) for service in services] == [{"repeat"}] * 2


def test_sequencer_as_bytes_gets_a_clear_error(client):
    with pytest.raises(TypeError, match="the sequencer must be a str"):
        client.check(b"raw header", "orders")
