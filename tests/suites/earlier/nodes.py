"""Runs three nodes without TLS, of the release 6f68d71 or of this checkout, and calls the routes of that release."""

import contextlib
import http.client
import json
import os
import subprocess
from urllib.parse import urlencode

from cluster import NODES, PROGRAM, wait_until
from releases import FORMATS

RELEASE = "6f68d71"
RECORDED = FORMATS / RELEASE
MIGRATE = PROGRAM.with_name("palisade-migrate")
# The stored directories name these addresses.
ENDPOINTS, PEERS = ([f"127.0.0.1:{port + 100 * node}" for node in NODES] for port in (27170, 27171))
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("PALISADE_")}
ENVIRONMENT["PALISADE_ENDPOINTS"] = ",".join(ENDPOINTS)
DAY = 86_400_000


def run(program, *arguments, **variables):
    environment = ENVIRONMENT | variables
    return subprocess.run([program, *arguments], env=environment, capture_output=True, text=True, timeout=120, check=False)


def serve_command(program, folder, node):
    members = ",".join(f"n{other + 1}={PEERS[other]}" for other in NODES)
    command = [program, "serve", "--insecure", "--name", f"n{node + 1}", "--members", members]
    return [*command, "--listen", ENDPOINTS[node], "--peer-listen", PEERS[node], "--data-dir", folder / f"n{node + 1}"]


@contextlib.contextmanager
def running(program, folder, *options, nodes=NODES):
    """Starts nodes on the directories n1 to n3 in `folder`, with the `cluster.key` that is there. It kills them at the end."""
    key = ["--key", folder / "cluster.key"] if (folder / "cluster.key").exists() else []
    commands = [[*serve_command(program, folder, node), *key, *options] for node in nodes]
    processes = [subprocess.Popen(command, env=ENVIRONMENT) for command in commands]
    try:
        # A read at each node succeeds only if a leader serves.
        wait_until(lambda: all(request("locks/who?name=-", node=node)[0] == 200 for node in nodes), "the nodes serve")
        yield processes
    finally:
        for process in processes:
            process.kill()
        for process in processes:
            process.wait()


def new_folder(folder):
    """Adds the key that today's nodes need for sequencers."""
    assert run(PROGRAM, "key", "new", folder / "cluster.key").returncode == 0
    return folder


def fetch(path, body=None, node=0, method=None):
    """Returns the status and the text of a response. The status is 0 if the node doesn't answer."""
    try:
        with contextlib.closing(http.client.HTTPConnection(ENDPOINTS[node], timeout=60)) as connection:
            connection.request(method or ("GET" if body is None else "POST"), path, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            return response.status, response.read().decode()
    except (OSError, http.client.HTTPException):
        return 0, "null"


def request(path, fields=None, node=0):
    status, text = fetch(f"/v1/{path}", None if fields is None else json.dumps(fields), node)
    return status, json.loads(text)


def post(path, /, *known, **fields):
    """Sends the fields of some dictionaries and further ones, and returns the result. It repeats after temporary errors."""
    fields = {name: value for part in (*known, fields) for name, value in part.items()}
    return _repeat(path, fields)


def get(path, /, **fields):
    return _repeat(f"{path}?{urlencode(fields)}", None)


def _repeat(path, fields):
    def attempt():
        result = request(path, fields)
        return result if result[0] not in (0, 421, 503, 504) else None

    status, document = wait_until(attempt, f"{path} has a result")
    assert status < 300, f"{path}: {document}"
    return document


def open_session(client, ttl_ms=DAY, **fields):
    """Returns the two fields with which a request names the session."""
    opened = post("sessions/open", client=client, ttl_ms=ttl_ms, **fields)
    return {"session": opened["session"], "secret": opened["secret"]}
