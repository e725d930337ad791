#!/usr/bin/env python3
"""Measures how fast commands start and stop, and how fast 10,000 jobs are listed. Two programs take turns at starting.

    benches/jobs.py PROGRAM [EARLIER_PROGRAM]

It starts its own node with the first program, and needs bash and about 4 GB of memory.
"""

import http.client
import json
import os
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

ADDRESS, PEER_ADDRESS = "127.0.0.1:9170", "127.0.0.1:9171"
SHARDS, JOBS = 1_000, 10_000
WORKER = "trap 'echo $EPOCHREALTIME >> stopped; exit' TERM; sleep 1000 & echo >> started; wait"


def call(operation: str, **fields: object) -> dict[str, Any]:
    with closing(http.client.HTTPConnection(ADDRESS, timeout=60)) as connection:
        connection.request("POST", f"/v1/{operation}", json.dumps(fields), {"Content-Type": "application/json"})
        response = connection.getresponse()
        document: dict[str, Any] = json.load(response)
    assert response.status < 300, document
    return document


def run(program: str, *arguments: str) -> float:
    began = time.perf_counter()
    subprocess.run([program, "--endpoints", ADDRESS, *arguments], check=True, stdout=subprocess.DEVNULL)
    return time.perf_counter() - began


def wait_for_all(file: Path) -> list[str]:
    deadline = time.monotonic() + 300
    while not file.exists() or len(lines := file.read_text().splitlines()) < SHARDS:
        assert time.monotonic() < deadline, f"not all commands have {file.name}"
        time.sleep(0.5)
    return lines


def lose_shards(program: str) -> float:
    """Returns the time from the request that ends a member's session until the last of its commands handles SIGTERM."""
    folder = Path(tempfile.mkdtemp(dir="."))
    member = [program, "--endpoints", ADDRESS, "shards", folder.name, "--count", str(SHARDS), "--ttl", "60s"]
    with subprocess.Popen([*member, "--", "bash", "-c", WORKER], cwd=folder, stderr=subprocess.DEVNULL) as process:
        try:
            wait_for_all(folder / "started")
            session = call("get_lock", lock=f"{folder.name}/shards")["lock"]["slots"][0]["held"]["holders"][0]["session"]
            began = time.time()
            call("end_session", session=session, lock_delay_ms=60_000)
            return max(map(float, wait_for_all(folder / "stopped"))) - began
        finally:
            process.terminate()


def add_job(number: int) -> None:
    """Each hundredth job fails."""
    key, lock = f"{number:032}", f"invoices/{number}"
    token = call("lock", key=key, lock=lock, metadata="\npalisade-once: 2027-01")["token"]
    record = json.dumps(["2027-01"] if number % 100 else [])
    call("set_checkpoint", key=key, number=1, token=token, lock=lock, checkpoint=record, revision=1)
    call("unlock", key=key)


def compare(title: str, programs: list[str], rounds: int, measure: Callable[[str], float]) -> None:
    columns = list(zip(*([measure(program) for program in programs] for _ in range(rounds)), strict=True))
    cells = [f"{statistics.median(times):.4f} s ({min(times):.4f} to {max(times):.4f})" for times in columns]
    cells += [f"ratio {statistics.median(columns[0]) / statistics.median(times):.3f}" for times in columns[1:]]
    print(f"{title}: {', '.join(cells)}", flush=True)


def measure_all(programs: list[str]) -> None:
    # The node of 0.5.0, which has no `init`, creates its cluster itself.
    if subprocess.run([programs[0], "init", "--help"], capture_output=True, check=False).returncode == 0:
        run(programs[0], "init")
    run(programs[0], "status", "--wait-ready")
    compare("lock NAME -- true", programs, 200, lambda program: run(program, "lock", "a", "--", "true"))
    compare(f"{SHARDS} lost shards", programs[:1], 3, lose_shards)
    with ThreadPoolExecutor(16) as pool:
        list(pool.map(add_job, range(JOBS)))
    compare(f"first page of {JOBS} jobs", programs[:1], 20, lambda program: run(program, "jobs"))
    compare(f"all {JOBS} jobs", programs[:1], 3, lambda program: run(program, "jobs", "--limit", str(JOBS)))


def main(programs: list[str]) -> None:
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    os.environ.pop("PALISADE_CONTEXT", None)
    os.environ["LC_ALL"] = "C"
    serve = [programs[0], "serve", "--insecure", "--name", "n1", "--members", f"n1={PEER_ADDRESS}", "--data-dir", "data"]
    # A flush to a disk would hide the cost of starting a command.
    with tempfile.TemporaryDirectory(dir="/dev/shm") as folder:
        os.chdir(folder)
        with subprocess.Popen([*serve, "--listen", ADDRESS, "--peer-listen", PEER_ADDRESS], stderr=subprocess.DEVNULL) as node:
            try:
                measure_all(programs)
            finally:
                node.kill()


if __name__ == "__main__":
    if len(sys.argv) not in (2, 3):
        sys.exit(__doc__)
    main([os.path.abspath(program) for program in sys.argv[1:]])
