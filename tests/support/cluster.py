"""Starts three real nodes with TLS for a test, and kills, freezes and restarts them.

Tests in Python use `Cluster`. For other tests, this script starts a cluster of `FEW_NODES` and runs a command, which finds the
cluster through PALISADE_CONTEXT:

    python3 tests/support/cluster.py COMMAND...

PALISADE_BIN names the program `palisade`. The default is the debug build.
"""

import collections
import contextlib
import http.client
import itertools
import json
import os
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target"))
PROGRAM = Path(os.environ.get("PALISADE_BIN", TARGET / "debug/palisade")).resolve()
NODES = range(3)
IS_FULL_SCALE = bool(os.environ.get("PALISADE_FULL_SCALE"))
# The size of a cluster for tests in which no node fails. The heartbeats of three debug builds need a tenth of a core.
FEW_NODES = 3 if IS_FULL_SCALE else 1

# With the production timers, a node that gets no CPU time for half a second starts an election. These tolerate 2.5 s.
SLOW_TIMERS = ["--heartbeat=200ms", "--election-min=1s", "--election-max=1500ms"]

_reservations = []


def free_port():
    """Returns a port that no other test takes while this process runs, even if nothing listens there for a while."""
    # The kernel takes the ports of outgoing connections from a higher range, so these don't collide with them.
    for port in range(9200, 10000):
        # An abstract Unix socket serves as a lock on the port. Only one process can bind its name, until that process exits.
        reservation = socket.socket(socket.AF_UNIX)
        try:
            reservation.bind(f"\0palisade-test-port-{port}")
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            reservation.close()
            continue
        _reservations.append(reservation)
        return port
    raise RuntimeError("all ports for tests are in use")


def release_ports():
    """Makes all ports of this process free again. Call it between clusters if you start many."""
    while _reservations:
        _reservations.pop().close()


def memory_folder():
    """Returns /dev/shm if it has 2 GiB free, and otherwise `None`. With less than 1 GiB, nodes would warn about disk space."""
    folder = "/dev/shm"
    return folder if os.access(folder, os.W_OK) and shutil.disk_usage(folder).free > 2 << 30 else None


def wait_until(condition, what, seconds=60):
    """Calls `condition` until its result is true, and returns that result."""
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {seconds} s for this, but it didn't happen: {what}")
        time.sleep(0.1)
    return result


def freeze(process):
    """Stops a child process, and waits until all its threads have stopped. On a busy machine, some run on after the signal."""
    process.send_signal(signal.SIGSTOP)
    if process.returncode is None:
        os.waitid(os.P_PID, process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)


class CallFailed(Exception):
    """A node has answered with an error. `problem` is the JSON body of that response."""

    def __init__(self, problem):
        super().__init__(problem)
        self.problem = problem


class Cluster:
    """`size` nodes that run during a `with` block. Nodes 0 to 2 have the names n1 to n3.

    `options` are more arguments of `palisade serve`. Add arguments for a single node to `self.options[node]` before it starts.
    `self.programs[node]` is the program that a node starts with, and commands use that of the first node.
    `self.launcher` is a command that runs each node. `self.advertised` can list relays in front of the peer ports.
    `authority` is the file with the authority of your own certificates, if the nodes have `--tls`.
    Nodes with peers get slow election timers. For a test of failovers, or with timers in `options`, set `has_fast_timers`.
    """

    def __init__(self, *options, authority=None, is_on_disk=False, size=3, has_fast_timers=False):
        if not PROGRAM.is_file():
            raise RuntimeError(f"there is no {PROGRAM}; run `cargo build`, or set PALISADE_BIN")
        self._temporary = tempfile.TemporaryDirectory(prefix="palisade-")
        # Keep the data in memory, because on a busy disk one fsync can outlast a short lease. The tests in Rust cover real disks.
        self._data = tempfile.TemporaryDirectory(prefix="palisade-data-", dir=None if is_on_disk else memory_folder())
        self._authority = ["--authority", authority] if authority else []
        self._processes, self._frozen, self._numbers = {}, set(), itertools.count()
        self._nodes = range(size)
        self._idle_connections = collections.defaultdict(list)
        timers = [] if has_fast_timers or size == 1 else SLOW_TIMERS
        self.options = [[*timers, *options] for _ in self._nodes]
        self.programs = [PROGRAM for _ in self._nodes]
        self.launcher = []
        self.folder, self.data = Path(self._temporary.name), Path(self._data.name)
        self.key = self.folder / "cluster.key"
        self.context = self.folder / "root.json"
        self.endpoints, self.peers, self.metrics = ([f"127.0.0.1:{free_port()}" for _ in self._nodes] for _ in range(3))
        self.advertised = None
        self.environment = {name: value for name, value in os.environ.items() if name == "PALISADE_IO_THREADS" or not name.startswith("PALISADE_")}
        self.environment |= {"PALISADE_BIN": str(PROGRAM), "XDG_CONFIG_HOME": str(self.folder / "config")}

    def __enter__(self):
        try:
            self.create_credentials()
            self.environment["PALISADE_CONTEXT"] = str(self.context)
            self.root = json.loads(self.context.read_text())
            self.tls = ssl.create_default_context(cadata=self.root["authority"])
            has_data = any((self.data / f"n{node + 1}").exists() for node in self._nodes)
            for node in self._nodes:
                self.start(node)
            if not has_data:
                self.init()
            self.wait_ready()
        except BaseException:
            print(self.logs(), file=sys.stderr)
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in list(self._processes):
            self.kill(node)
        self._data.cleanup()
        self._temporary.cleanup()

    def create_credentials(self):
        self.run("key", "new", self.key)
        self.run("context", "new", self.context, "--key", self.key, "--endpoints", ",".join(self.endpoints), *self._authority)

    def start(self, node):
        """Starts a node. It doesn't wait until the node is ready."""
        name = f"n{node + 1}"
        members = ",".join(f"n{other + 1}={(self.advertised or self.peers)[other]}" for other in self._nodes)
        command = [*self.launcher, self.programs[node], "serve", "--name", name, "--members", members, "--key", self.key]
        command += ["--listen", self.endpoints[node], "--peer-listen", self.peers[node]]
        command += ["--metrics-listen", self.metrics[node], "--data-dir", self.data / name, *self.options[node]]
        with open(self.folder / f"{name}.log", "ab") as log:
            self._processes[node] = subprocess.Popen(command, stdout=log, stderr=log, env=self.environment)

    def init(self):
        """Creates the cluster from its started nodes, as `palisade init` does, but without the cost of another process."""

        def is_done():
            status, response = self.request(0, "/v1/init", {"request_id": 1})
            if status == 404:
                # Releases up to 0.5.0 lack this operation, and their nodes create the cluster themselves.
                return True
            if status >= 500 or status == 429 or response.get("state") == "waiting":
                return False
            if response.get("state") != "ready":
                raise CallFailed(response)
            return True

        wait_until(is_done, "the cluster is created")

    def process(self, node):
        return self._processes[node]

    def stop(self, node):
        """Stops a node with SIGTERM, as an admin does."""
        self._close_connections(node)
        self._processes[node].terminate()
        self._processes[node].wait(60)
        del self._processes[node]

    def kill(self, node):
        self._close_connections(node)
        process = self._processes.pop(node)
        process.kill()
        process.wait()

    @contextlib.contextmanager
    def killed(self, *nodes):
        """Kills nodes, and starts them again after the block."""
        for node in nodes:
            self.kill(node)
        try:
            yield
        finally:
            for node in nodes:
                self.start(node)
        self.wait_ready()

    @contextlib.contextmanager
    def frozen(self, *nodes):
        """Stops nodes with SIGSTOP until the block ends."""
        self._frozen.update(nodes)
        for node in nodes:
            freeze(self._processes[node])
        try:
            yield
        finally:
            self._frozen.difference_update(nodes)
            for node in nodes:
                self._processes[node].send_signal(signal.SIGCONT)

    def wait_ready(self):
        """Waits until all running nodes have a leader and have caught up."""
        wait_until(lambda: all(self.request(node, "/health")[0] == 200 for node in self._running()), "the nodes are ready")

    def leader(self):
        """Waits until there is a leader, and returns its number, 0 to 2."""
        return int(wait_until(lambda: self.call("get_status")["leader"], "there is a leader")[1:]) - 1

    def connect(self, node):
        return http.client.HTTPSConnection(self.endpoints[node], context=self.tls, timeout=10)

    def headers(self, token=None):
        return {"Authorization": f"Bearer {token or self.root['token']}", "Content-Type": "application/json"}

    def request(self, node, path, fields=None, token=None, method="POST"):
        """Sends one request to one node, and returns status and document. The status is 503 if the node doesn't answer."""
        method, body = ("GET", None) if fields is None else (method, json.dumps(fields))
        try:
            with contextlib.closing(self.connect(node)) as connection:
                connection.request(method, path, body, self.headers(token))
                response = connection.getresponse()
                return response.status, json.load(response)
        except (OSError, http.client.HTTPException) as error:
            return 503, {"detail": str(error)}

    def call(self, operation, /, **fields):
        """Calls an operation as root, and repeats it after temporary errors. Raises `CallFailed` for other errors."""
        deadline = time.monotonic() + 60
        for node in itertools.cycle(self._running()):
            send = self._read if operation.startswith(("get_", "list_", "check")) else self.request
            status, document = send(node, f"/v1/{operation}", fields)
            if status < 300:
                return document
            if (status < 500 and status != 429) or time.monotonic() > deadline:
                raise CallFailed(document)
            time.sleep(0.1)
        raise RuntimeError("no node is running")

    def scrape(self, node=0):
        """Returns the value of each series in a node's metrics, as root sees them."""
        with contextlib.closing(self.connect(node)) as connection:
            connection.request("GET", "/metrics", headers=self.headers())
            lines = connection.getresponse().read().decode().splitlines()
        return {series: float(value) for series, _, value in (line.rpartition(" ") for line in lines if not line.startswith("#"))}

    def lock(self, name):
        """Returns the state of a lock."""
        return self.call("get_lock", lock=name)["lock"]

    def run(self, *arguments):
        """Runs `palisade` as root, and returns its output."""
        command = [self.programs[0], *arguments]
        result = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=120)
        if result.returncode != 0:
            raise RuntimeError(f"palisade {' '.join(map(str, arguments))} failed: {result.stderr}")
        return result.stdout

    def write_context(self, **fields):
        """Writes a copy of root's context with other fields, and returns its path. `None` removes a field."""
        path = self.folder / f"context-{next(self._numbers)}.json"
        path.touch(0o600)
        path.write_text(json.dumps({name: value for name, value in (self.root | fields).items() if value is not None}))
        return path

    def add_principal(self, name, *rights):
        """Adds a principal, waits until all running nodes know it, and returns the path of its context."""
        token = json.loads(self.run("access", "add", name, *rights))["token"]
        wait_until(lambda: all(self.accepted_by(token)), f"all nodes know {name}")
        return self.write_context(token=token)

    def accepted_by(self, token):
        """Returns for each running node whether it accepts an access token."""
        return [self.request(node, "/v1/get_status", token=token)[0] != 401 for node in self._running()]

    def logs(self):
        """Returns the last lines of each node's log."""
        logs = sorted(self.folder.glob("n?.log"))
        return "\n".join(f"{log.stem}: {line}" for log in logs for line in log.read_text().splitlines()[-8:])

    def _read(self, node, path, fields):
        """Like `request`, but reuses connections. Tests poll a lot, and a TLS handshake costs more than a read."""
        try:
            connection = self._idle_connections[node].pop()
        except IndexError:
            connection = self.connect(node)
        try:
            connection.request("POST", path, json.dumps(fields), self.headers())
            response = connection.getresponse()
            result = response.status, json.load(response)
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return 503, {"detail": str(error)}
        self._idle_connections[node].append(connection)
        return result

    def _close_connections(self, node):
        for connection in self._idle_connections.pop(node, []):
            connection.close()

    def _running(self):
        return sorted(self._processes.keys() - self._frozen)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Cluster(size=FEW_NODES) as cluster:
        sys.exit(subprocess.run(sys.argv[1:], env=cluster.environment).returncode)
