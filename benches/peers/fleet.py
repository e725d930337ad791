#!/usr/bin/env python3
"""Counts the locks that a fleet of Go clients loses in a failover. Each client has its own connections and holds one lock.

It prints one JSON object per run, and exits with 1 if Palisade has lost a lock. README.md describes the method.
"""

import argparse
import contextlib
import itertools
import json
import os
import resource
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

HERE = Path(__file__).resolve().parent
NODES = range(3)
ENDPOINTS = [f"127.0.0.1:{29100 + node}" for node in NODES]
PEERS = [f"127.0.0.1:{29110 + node}" for node in NODES]
# More would exceed the open file limit of many machines.
CLIENTS_PER_PROCESS = 2_500
# Every client has renewed its lease by then.
SETTLE_SECONDS = 4
# Covers a whole TTL, and the time in which the clients move to the new leader.
AFTERMATH_SECONDS = 25


class Service(contextlib.ExitStack):
    """Three nodes with default settings. They and their clients end with the `with` block."""

    def __init__(self, program: str) -> None:
        super().__init__()
        self.program = program
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(dir=HERE / "data")))
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}
        self.nodes: dict[int, subprocess.Popen[bytes]] = {}

    def options(self, node: int) -> list[str]:
        raise NotImplementedError

    def leader(self) -> int:
        """Raises `CalledProcessError` unless all nodes are ready."""
        raise NotImplementedError

    def init(self) -> None:
        """Creates the cluster from its started nodes, unless they do that themselves."""

    def run(self, *command: str) -> bytes:
        return subprocess.run(command, env=self.environment, cwd=self.folder, capture_output=True, check=True).stdout

    def start(self, node: int) -> None:
        with open(HERE / f"data/fleet-n{node}.log", "ab") as log:
            process = subprocess.Popen([self.program, *self.options(node)], env=self.environment, cwd=self.folder, stderr=log)
        self.nodes[node] = self.enter_context(process)
        self.callback(process.kill)

    def wait_ready(self) -> int:
        """Returns the leader."""
        deadline = time.monotonic() + 60
        while time.monotonic() < deadline:
            with contextlib.suppress(subprocess.CalledProcessError, StopIteration):
                return self.leader()
            time.sleep(0.2)
        raise RuntimeError("the nodes weren't ready after 60 s")

    def cpu_seconds(self) -> float:
        rows = [Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in self.nodes.values()]
        return sum(int(row[11]) + int(row[12]) for row in rows) / os.sysconf("SC_CLK_TCK")

    def memory_kib(self) -> list[int]:
        pages = [int(Path(f"/proc/{node.pid}/statm").read_text().split()[1]) for node in self.nodes.values()]
        return [count * resource.getpagesize() // 1024 for count in pages]


class Palisade(Service):
    def __init__(self, program: str) -> None:
        super().__init__(program)
        self.run(program, "key", "new", "cluster.key")
        self.run(program, "context", "new", "./root.json", "--key", "cluster.key", "--endpoints", ",".join(ENDPOINTS))
        self.environment["PALISADE_CONTEXT"] = str(self.folder / "root.json")

    def options(self, node: int) -> list[str]:
        members = ",".join(f"n{other}={PEERS[other]}" for other in NODES)
        addresses = [f"--listen={ENDPOINTS[node]}", f"--peer-listen={PEERS[node]}"]
        return ["serve", f"--name=n{node}", f"--members={members}", f"--data-dir=n{node}", "--key=cluster.key", *addresses]

    def init(self) -> None:
        # 0.5.0 has no such command.
        if subprocess.run([self.program, "init", "--help"], capture_output=True, check=False).returncode == 0:
            self.run(self.program, "init")

    def leader(self) -> int:
        return int(json.loads(self.run(self.program, "status", "--wait-ready", "-o", "json"))["leader"][1:])


class Etcd(Service):
    def options(self, node: int) -> list[str]:
        members = ",".join(f"n{other}=http://{PEERS[other]}" for other in NODES)
        clients = [f"--{kind}-client-urls=http://{ENDPOINTS[node]}" for kind in ("listen", "advertise")]
        peers = [f"--{kind}-peer-urls=http://{PEERS[node]}" for kind in ("listen", "initial-advertise")]
        return [f"--name=n{node}", f"--initial-cluster={members}", *clients, *peers]

    def leader(self) -> int:
        control = [f"{self.program}ctl", "--endpoints", ",".join(ENDPOINTS), "endpoint"]
        self.run(*control, "health")
        rows = [row["Status"] for row in json.loads(self.run(*control, "status", "-w", "json"))]
        return next(node for node in NODES if rows[node].get("leader") == rows[node]["header"]["member_id"])


def restart_all(service: Service) -> None:
    """Stops each node as soon as the previous one is ready. The leader comes last, when the standby connections are gone."""
    leader = service.wait_ready()
    for node in sorted(NODES, key=lambda node: node == leader):
        service.nodes[node].terminate()
        service.nodes[node].wait()
        service.start(node)
        service.wait_ready()


FAULTS: dict[str, Callable[[Service], None]] = {
    "kill": lambda service: service.nodes[service.wait_ready()].kill(),
    "freeze": lambda service: service.nodes[service.wait_ready()].send_signal(signal.SIGSTOP),
    "restart": restart_all,
}


def start_clients(service: Service, driver: Path, count: int) -> list[subprocess.Popen[bytes]]:
    processes = []
    for first in range(0, count, CLIENTS_PER_PROCESS):
        command = [str(driver), ",".join(ENDPOINTS), str(min(CLIENTS_PER_PROCESS, count - first))]
        # Thousands of clients share one heap here, whose collections would otherwise take the cores from the nodes.
        environment = service.environment | {"GOGC": "400"}
        with open(HERE / "data/fleet-clients.log", "ab") as log:
            process = subprocess.Popen(command, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        processes.append(service.enter_context(process))
        service.callback(process.kill)
    if not all(process.stdout and process.stdout.readline() == b"holding\n" for process in processes):
        raise RuntimeError("not all clients got their lock; see data/fleet-clients.log")
    return processes


def measure(service: Service, driver: Path, count: int, fault: str, rest: float) -> dict[str, object]:
    for node in NODES:
        service.start(node)
    service.init()
    service.wait_ready()
    empty = service.memory_kib()
    clients = start_clients(service, driver, count)
    time.sleep(SETTLE_SECONDS)
    before = service.cpu_seconds()
    time.sleep(rest)
    cores = (service.cpu_seconds() - before) / rest
    memory = [round((full - base) / count) for full, base in zip(service.memory_kib(), empty, strict=True)]
    if fault != "none":
        FAULTS[fault](service)
        time.sleep(AFTERMATH_SECONDS)
    lost = sum(int(process.communicate(b"\n")[0]) for process in clients)
    return {"lost": lost, "cores_at_rest": round(cores, 3), "kib_per_client": sorted(memory)}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("pairs", nargs="+", metavar="CLIENT=SERVER", help="go, go-COMMIT or go-etcd, and the path of the server")
    parser.add_argument("--clients", type=int, nargs="+", default=[5_000])
    parser.add_argument("--faults", nargs="+", choices=[*FAULTS, "none"], default=list(FAULTS))
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--rest", type=float, default=4, help="seconds in which the CPU time at rest is measured")
    arguments = parser.parse_args()
    if not all(os.access(pair.partition("=")[2], os.X_OK) for pair in arguments.pairs):
        parser.error("each pair needs the path of a server, as in go=../../target/release/palisade")
    return arguments


def main() -> int:
    arguments = parse_arguments()
    pairs = [pair.split("=", 1) for pair in arguments.pairs]
    files_max = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    drivers = HERE / "data/fleet-drivers"
    build = [str(HERE / "drivers/build"), str(drivers), *{client for client, _ in pairs}]
    subprocess.run(build, env=os.environ | {"GO_DRIVER": "fleet"}, check=True)
    has_failed = False
    for count, _, fault, (client, server) in itertools.product(arguments.clients, range(arguments.rounds), arguments.faults, pairs):
        with (Etcd if client == "go-etcd" else Palisade)(os.path.abspath(server)) as service:
            try:
                result = measure(service, drivers / client, count, fault, arguments.rest)
            except RuntimeError as error:
                result = {"error": str(error)}
        has_failed |= client != "go-etcd" and result.get("lost") != 0
        print(json.dumps({"client": client, "server": server, "clients": count, "fault": fault} | result), flush=True)
    return has_failed


if __name__ == "__main__":
    sys.exit(main())
