"""Puts a test cluster under a typical load, so that optimize.sh learns which code of the program runs most.

train.py PROGRAM FOLDER      the cluster has its data below FOLDER for that time
"""

import contextlib
import http.client
import json
import os
import secrets
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

NODES = 3
START_SECONDS = 60
# The system takes the ports of outgoing connections from a higher range, so none of them takes a port before its node starts.
PORTS = range(19_000, 20_000)
# The arguments of `palisade bench`.
BENCHMARKS = ["grant --tasks 1,16,64,256 --duration 3s", "contend --tasks 32 --duration 1s", "check --tasks 64 --duration 1s"]
# Each size of a batch is sent to each node for this time.
BATCH_SECONDS = 1
BATCH_SIZES = [1, 64]
COMMANDS = 50


def run(*command: str) -> None:
    subprocess.run(command, check=True, timeout=300)


def free_addresses(count: int) -> list[str]:
    found: list[str] = []
    for port in PORTS:
        with contextlib.suppress(OSError), socket.create_server(("127.0.0.1", port)):
            found.append(f"127.0.0.1:{port}")
        if len(found) == count:
            return found
    sys.exit(f"could not find {count} free ports from {PORTS[0]} to {PORTS[-1]}")


@contextlib.contextmanager
def cluster(program: str, folder: str) -> Iterator[dict[str, Any]]:
    """Starts the nodes, selects their context for this process, and yields it."""
    addresses = free_addresses(2 * NODES)
    endpoints = addresses[:NODES]
    peers = addresses[NODES:]
    members = ",".join(f"n{node}={peer}" for node, peer in enumerate(peers))
    key = f"{folder}/cluster.key"
    context = f"{folder}/root.json"
    run(program, "key", "new", key)
    run(program, "context", "new", context, "--key", key, "--endpoints", ",".join(endpoints))
    os.environ["PALISADE_CONTEXT"] = context
    with contextlib.ExitStack() as stack:
        for node in range(NODES):
            command = [program, "serve", "--name", f"n{node}", "--members", members, "--key", key]
            command += ["--listen", endpoints[node], "--peer-listen", peers[node], "--data-dir", f"{folder}/n{node}"]
            process = stack.enter_context(subprocess.Popen(command))
            # A node writes its counts when it exits, which it couldn't do after SIGKILL.
            stack.callback(process.terminate)
        run(program, "init")
        wait_until_ready(program)
        yield json.loads(Path(context).read_text())


def wait_until_ready(program: str) -> None:
    deadline = time.monotonic() + START_SECONDS
    while (attempt := subprocess.run([program, "lock", "ready", "--", "true"], capture_output=True, text=True)).returncode:
        if time.monotonic() > deadline:
            sys.exit(f"the cluster did not start within {START_SECONDS} s: {attempt.stderr}")
        time.sleep(0.2)


def send_batches(context: dict[str, Any], endpoint: str, size: int) -> None:
    """Acquires and releases locks as the HTTP clients do."""
    connection = http.client.HTTPSConnection(endpoint, context=ssl.create_default_context(cadata=context["authority"]), timeout=30)
    headers = {"Authorization": f"Bearer {context['token']}", "Content-Type": "application/json"}
    key = secrets.token_hex(16)

    def call(operation: str, **fields: object) -> Any:
        # An election makes a call fail for a moment.
        for _ in range(10):
            connection.request("POST", f"/v1/{operation}", json.dumps({"key": key} | fields), headers)
            response = connection.getresponse()
            document = json.load(response)
            if response.status == 200:
                return document
            time.sleep(1)
        sys.exit(f"{operation} has failed: {document}")

    call("batch", ttl_ms=30_000)
    deadline = time.monotonic() + BATCH_SECONDS
    first = 1
    while time.monotonic() < deadline:
        acquire = [{"number": first + task, "lock": f"batches/{task}", "wait": True} for task in range(size)]
        granted = call("batch", acquire=acquire, first_incomplete=first)["granted"]
        first += size
        call("batch", release=[{"number": grant["number"], "token": grant["token"]} for grant in granted], first_incomplete=first)
        call("poll", after=0)
    call("batch", close=True)
    connection.close()


def main(program: str, parent: str) -> None:
    # The user's settings could lead to a real cluster.
    for name in [name for name in os.environ if name.startswith("PALISADE_")]:
        del os.environ[name]
    with tempfile.TemporaryDirectory(dir=parent) as folder, cluster(program, folder) as context:
        for arguments in BENCHMARKS:
            run(program, "bench", *arguments.split())
        for endpoint in context["endpoints"]:
            for size in BATCH_SIZES:
                send_batches(context, endpoint, size)
        for _ in range(COMMANDS):
            run(program, "--quiet", "lock", "command", "--", "true")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
