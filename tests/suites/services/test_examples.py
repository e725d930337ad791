"""Runs the example services in docs/reference/sequencers.md. The Python client's tests cover the Python ones."""

import contextlib
import http.client
import json
import os
import re
import secrets
import signal
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest
from cluster import PROGRAM, REPOSITORY, Cluster, free_port
from proxies import Proxy

EXAMPLES = (REPOSITORY / "docs/reference/sequencers.md").read_text()
PAGE = (REPOSITORY / "docs/fence/test-a-service.md").read_text()
COMMANDS = dict(re.findall(r"^\| \[(Go|Java|Node\.js)\]\(\S+\) \| `(.+) 8080` \|$", EXAMPLES, re.MULTILINE))
WORKER = re.search(r"<<'EOF'\n(.*?)EOF", PAGE, re.DOTALL)[1]
HTTP_CLIENTS = ["Go", "Java", "Node.js"]


@dataclass
class Service:
    address: str
    lock: str
    # Stands between the service and the cluster.
    proxy: Proxy

    def send(self, method, path, sequencer=None, body=None):
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=60)) as connection:
            connection.request(method, path, body, {"Palisade-Sequencer": sequencer} if sequencer else {})
            response = connection.getresponse()
            return response.status, response.read().decode()

    def rejection(self, sequencer):
        order = secrets.token_hex(8)
        status, text = self.send("POST", "/orders", sequencer, order)
        assert order not in self.send("GET", "/orders")[1]
        assert json.loads(text)["status"] == status
        return json.loads(text)


@pytest.fixture(scope="module")
def cluster():
    with Cluster(size=1) as cluster:
        yield cluster


@pytest.fixture(scope="module", params=[*HTTP_CLIENTS, "Rust"])
def service(request, cluster, tmp_path_factory):
    folder, port, proxy = tmp_path_factory.mktemp("checkout"), free_port(), Proxy(cluster)
    (folder / "clients").symlink_to(REPOSITORY / "clients")
    if request.param == "Rust":
        command, lock = [PROGRAM.parent / "examples/check_by_rpc", f"127.0.0.1:{port}"], "orders/shard-7"
        context = cluster.add_principal("resource")
    else:
        command, lock = ["bash", "-c", f"{COMMANDS[request.param]} {port}"], "orders"
        context = cluster.write_context(endpoints=[f"127.0.0.1:{proxy.server_port}"], authority=None, server_name=None, token=None)
    environment = cluster.environment | {"PALISADE_CONTEXT": str(context)}
    with proxy, subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, process_group=0) as process:
        try:
            assert process.stdout.readline().startswith(b"listening")
            yield Service(f"127.0.0.1:{port}", lock, proxy)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            proxy.shutdown()


@contextlib.contextmanager
def held(cluster, lock, **options):
    key = secrets.token_hex(16)
    try:
        yield cluster.call("lock", key=key, lock=lock, ttl_ms=60_000, wait=True, **options)
    finally:
        cluster.call("unlock", key=key)


def test_conform_passes(service, cluster):
    routes = ["--write", "POST /orders", "--claim", "POST /claim", "--read", "/orders"]
    assert " 0 failed, 1 skipped" in cluster.run("conform", f"http://{service.address}", "--lock", service.lock, *routes)


def test_drill_passes(service, cluster, monkeypatch):
    monkeypatch.setitem(cluster.environment, "URL", f"http://{service.address}")
    verify = re.search(r"verify='(.*)'", PAGE)[1]
    options = ["--after", "30s", "--rejected-output", "STALE", "--verify", verify]
    assert "REJECTED" in cluster.run("drill", service.lock, *options, "--", "sh", "-c", WORKER)


def test_ended_hold_is_stale_without_a_successor(service, cluster):
    with held(cluster, service.lock) as old:
        assert service.send("POST", "/orders", old["sequencer"], "apples")[0] == 200
    assert {"title": "STALE", "presented": old["token"]}.items() <= service.rejection(old["sequencer"]).items()


def test_other_slot_is_rejected(service, cluster):
    with held(cluster, service.lock, capacity=2) as first, held(cluster, service.lock, capacity=2) as second:
        other = max(first, second, key=lambda grant: grant["slot"])
        assert service.rejection(other["sequencer"])["title"] == "WRONG_SLOT"


# The proxy speaks only HTTP/1.1. tests/cluster/fences/by_rpc.rs has the following cases for Rust.
@pytest.mark.parametrize("service", HTTP_CLIENTS, indirect=True)
def test_write_checked_before_a_newer_claim_is_stale(service, cluster, monkeypatch):
    checked, claimed, answers = threading.Event(), threading.Event(), []

    def delay_the_old_holder(connection):
        if connection.fields["sequencer"] != old["sequencer"]:
            return None
        answers.append(connection.forward(connection.fields))
        checked.set()
        claimed.wait(60)
        return answers[0]

    monkeypatch.setattr(service.proxy, "refusal", delay_the_old_holder)
    with ThreadPoolExecutor() as pool:
        with held(cluster, service.lock) as old:
            late = pool.submit(service.rejection, old["sequencer"])
            assert checked.wait(60)
        with held(cluster, service.lock) as new:
            assert service.send("POST", "/claim", new["sequencer"])[0] == 200
        claimed.set()
        assert json.loads(answers[0][1])["result"]["state"] == "current"
        assert {"title": "STALE", "lowest_accepted": new["token"]}.items() <= late.result().items()


@pytest.mark.parametrize("service", HTTP_CLIENTS, indirect=True)
def test_failed_check_stores_nothing(service, cluster, monkeypatch):
    monkeypatch.setattr(service.proxy, "refusal", lambda _: (403, json.dumps({"title": "PERMISSION_DENIED", "detail": "no"})))
    with held(cluster, service.lock) as holder:
        assert service.rejection(holder["sequencer"])["title"] == "CANNOT_DECIDE"
