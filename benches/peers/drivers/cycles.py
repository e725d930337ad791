"""Runs the workload W1 with a thread for each task. ../src/work/driver.rs describes the protocol.

cycles.py palisade|etcd|redis ENDPOINTS TASKS
"""

import importlib
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

TTL = 10


def connect(service: str, endpoints: list[str]) -> Callable[[str], Any]:
    """Returns a function that makes the context manager of a lock. Only the library of this service must be installed."""
    host, _, port = endpoints[0].rpartition(":")
    library = importlib.import_module({"palisade": "palisade_locks", "etcd": "etcd3", "redis": "redis"}[service])
    if service == "palisade":
        client = library.connect(endpoints, ttl=TTL)
        return lambda name: client.lock(name)
    if service == "etcd":
        client = library.client(host, int(port))
        return lambda name: client.lock(name, ttl=TTL)
    client = library.Redis(host, int(port))
    return lambda name: client.lock(name, timeout=TTL)


def run(task: int) -> None:
    name = f"w1/{os.getpid()}/{task}"
    try:
        while True:
            with lock(name):
                pass
            cycles[task] += 1
    except Exception as error:
        print(repr(error), file=sys.stderr)
        os._exit(1)


lock = connect(sys.argv[1], sys.argv[2].split(","))
cycles = [0] * int(sys.argv[3])
for number in range(len(cycles)):
    threading.Thread(target=run, args=(number,), daemon=True).start()
time.sleep(1)
for _ in sys.stdin:
    print(sum(cycles), flush=True)
