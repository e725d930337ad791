"""Runs HAProxy with the configuration of docs/use/kubernetes-controllers.md."""

import contextlib
import http.client
import json
import os
import shutil
from pathlib import Path

from cluster import free_port, wait_until
from test_requests import LEASES, lease, send

PAGE = Path(__file__).parents[3] / "docs/use/kubernetes-controllers.md"
HAPROXY = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")


def configuration(cluster, address):
    text = PAGE.read_text().split("```haproxy\n")[1].split("```")[0].replace("bind :7170", f"bind {address}")
    for number, endpoint in enumerate(cluster.endpoints, 1):
        text = text.replace(f"10.0.0.{number}:7170", endpoint)
    assert "10.0.0." not in text
    return "global\n    maxconn 100\n" + text


def test_leader_leaves_a_silent_node(cluster, start, tmp_path):
    address = f"127.0.0.1:{free_port()}"
    (tmp_path / "haproxy.cfg").write_text(configuration(cluster, address))
    start(HAPROXY, "-db", "-f", tmp_path / "haproxy.cfg")
    token = send(cluster, "POST", LEASES, lease("balanced", "a", seconds=600))[2]["Palisade-Token"]

    def renews(connection):
        """Like client-go with HTTP/2, it replaces a connection only if that is closed. So a timeout fails the test."""
        try:
            connection.request("PUT", f"{LEASES}/balanced", json.dumps(lease("balanced", "a", token)), cluster.headers())
            response = connection.getresponse()
            response.read()
        except TimeoutError:
            raise
        except (OSError, http.client.HTTPException):
            connection.close()
            return False
        return response.status == 200

    with contextlib.ExitStack() as stack:
        connections = [http.client.HTTPSConnection(address, context=cluster.tls, timeout=30) for _ in range(6)]
        for connection in connections:
            stack.callback(connection.close)
            wait_until(lambda each=connection: renews(each), "a renewal succeeds")
        with cluster.frozen((cluster.leader() + 1) % 3):
            assert not all([renews(connection) for connection in connections])
            wait_until(lambda: all(renews(connection) for connection in connections), "each connection has a working node")
    cluster.wait_ready()
