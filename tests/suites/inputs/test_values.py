"""Checks options and variables as people type them, and what the program says about mistakes that are hard to see."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
from cluster import PROGRAM, free_port, wait_until

# Runs its arguments in a network where the only DNS server never answers.
WITH_SILENT_DNS = """
import socket, subprocess, sys
subprocess.run("ip link set lo up && mount --bind resolv.conf /etc/resolv.conf", shell=True, check=True)
with socket.socket(type=socket.SOCK_DGRAM) as server:
    server.bind(("127.0.0.1", 53))
    sys.exit(subprocess.call(sys.argv[1:]))
"""


def test_node_refuses_a_url_as_member(palisade):
    serve = ["serve", "--name", "n1", "--insecure", "--data-dir", "data", "--members", "n1=https://127.0.0.1:1"]
    assert "remove https://" in palisade(*serve, code=2).stderr


@pytest.mark.parametrize("true", ["1", "TRUE"])
def test_nodes_start_with_blanks_between_members(cluster, true):
    clients, peers = ([f"127.0.0.1:{free_port()}" for _ in range(3)] for _ in range(2))
    members = "n0={}, n1={} ,n2={},\r\n".format(*peers)
    variables, nodes = {"PALISADE_INSECURE": true, "PALISADE_AUDIT": "0", "PALISADE_MEMBERS": members}, []
    try:
        for at in range(3):
            serve = [PROGRAM, "serve", "--name", f"n{at}", "--data-dir", cluster.data / true / str(at), "--listen", clients[at]]
            nodes.append(subprocess.Popen([*serve, "--peer-listen", peers[at]], env=variables))
        subprocess.run([PROGRAM, "init", "--endpoints", clients[0]], env={}, check=True)
        status = [PROGRAM, "status", "--endpoints", f"http://{clients[0]}/"]
        wait_until(lambda: "3 of 3" in subprocess.run(status, env={}, capture_output=True, text=True).stdout, "all nodes vote")
    finally:
        for node in nodes:
            node.kill()
            node.wait()


@pytest.mark.parametrize("form", ["{}, {}", "{} {}", "{},{},", "https://{}/,\n{}\n"])
def test_every_endpoint_of_a_list_is_used(palisade, cluster, form):
    endpoints = [f"127.0.0.1:{free_port()}", cluster.endpoints[0]]
    context = palisade("context", "new", "-", "--key", cluster.key, "--endpoints", form.format(*endpoints)).stdout
    assert json.loads(context)["endpoints"] == endpoints
    palisade("--endpoints", form.format(*endpoints), "lock", "listed", "true")


@pytest.mark.parametrize(("ttl", "lease"), [("1m 30s", "1m 30s"), ("2.5 s", "2.5s"), ("10S", "10.0s"), ("10sec", "10.0s")])
def test_duration_means_what_it_says(palisade, ttl, lease):
    assert f"lease {lease}" in palisade("lock", "--announce", "--ttl", ttl, "timed", "true").stderr


def test_rights_and_limits_mean_what_they_say(palisade):
    assert "blanks may acquire orders/*" in palisade("access", "add", "blanks", "acquire  orders/*").stderr
    assert "'acquire nightly' 'acquire weekly'" in palisade("access", "add", "comma", "acquire nightly,weekly").stderr
    palisade("access", "limit", "blanks", "--bytes", "32MiB")
    assert str(32 << 20) in palisade("-o", "json", "access").stdout


def test_date_without_a_time_is_accepted(palisade):
    assert palisade("incidents", "--since", "2026-01-01").stdout.startswith("LOCK")


def test_path_with_shell_syntax_creates_nothing(palisade):
    for path in ['"new.key"', "new.key # mine", "$NAME.key", "new.key\n"]:
        assert "invalid value for FILE" in palisade("key", "new", path, code=2).stderr
    assert not list(Path().iterdir())
    palisade("key", "new", "my key #2")


def test_misspelled_variable_gets_a_warning(palisade):
    assert "did you mean PALISADE_ENDPOINTS?" in palisade("status", PALISADE_ENDPOINT="127.0.0.1:1").stderr
    assert palisade("status", PALISADE_SERVICE_HOST="127.0.0.1").stderr == ""


def test_lock_without_a_cluster_does_not_wait_for_the_timeout(palisade):
    nowhere = ["--endpoints", f"127.0.0.1:{free_port()}", "--timeout", "1h"]
    assert palisade(*nowhere, "lock", "x", "true", code=125).stderr == palisade(*nowhere, "status", code=3).stderr


def test_silent_dns_server_is_named_and_not_waited_for(palisade):
    # glibc would ask for 150 s, and the fixture waits for 120 s.
    Path("resolv.conf").write_text("nameserver 127.0.0.1\noptions timeout:30 attempts:5\n")
    prefix = ["unshare", "-rmn", sys.executable, "-c", WITH_SILENT_DNS]
    result = palisade("--endpoints", "node.test:7170", "--timeout", "1s", "status", code=3, prefix=prefix)
    assert "node.test:7170: DNS didn't answer within 1" in result.stderr


def test_end_of_a_wait_names_the_holder(palisade, cluster):
    cluster.call("lock", key="a" * 32, lock="busy", client="the-holder", ttl_ms=600_000)
    assert "busy is held by the-holder" in palisade("lock", "--wait", "100ms", "busy", "true", code=124).stderr
    assert palisade("lock", "--wait", "100ms", "-E", "0", "busy", "true").stderr == ""
