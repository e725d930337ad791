"""Three real nodes on loopback, and two ordinary clients that work while they are attacked."""

import collections
import json
import os
import secrets
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import api
import lab
from lab import Disturbed, assert_safe

NODES = range(3)
MIB_MAX = 200  # the most memory that a node may use during an attack
ATTACKERS = "stranger", "worker"  # one has no access token, and the other one may only acquire orders/*


def require(condition, message):
    """Checks that an attack works as intended, for example that it is refused for the expected reason.

    Otherwise the attack proves nothing, and its result is ERROR. (The result BROKEN means that the attack harmed the cluster.)
    """
    if not condition:
        raise RuntimeError(message)


class Cluster:
    """Three nodes. `open_files` is their limit of open files, `options` are more options of `palisade serve`.

    During the `with` block, an ordinary client works at the leader and another at a follower. The result is BROKEN if
    one of them loses its session, a node exits, or a node needs too much memory.

    A `caller` is "root", one of `ATTACKERS`, or "honest", the principal of the ordinary clients. `peaks` has the highest
    memory use of each node so far, in MiB.
    """

    def __init__(self, open_files=None, **options):
        self.dir = lab.DIR / "data"
        shutil.rmtree(self.dir, ignore_errors=True)
        self.dir.mkdir()
        self.key_file = self.dir / "cluster.key"
        self.options = {"key": self.key_file, **options}
        # The nodes get a higher priority, because real attackers wouldn't share their CPUs. Without root, `nice` only
        # prints a warning.
        self.launcher = ["nice", "-n", "-10", *(["prlimit", f"--nofile={open_files}"] if open_files else [])]
        self.addresses = [f"127.0.0.1:{28000 + 10 * node}" for node in NODES]
        self.peers = [f"127.0.0.1:{28001 + 10 * node}" for node in NODES]
        self.metrics = [f"127.0.0.1:{28002 + 10 * node}" for node in NODES]
        self.nodes, self.authority, self.access_tokens = [], None, {}

    def __enter__(self):
        try:
            self.set_up()
        except BaseException:
            self.kill()
            raise
        self.peaks, self.stopped = [0] * 3, threading.Event()
        self.threads = [threading.Thread(target=work) for work in (self.measure, *(c.work for c in self.clients))]
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, _kind, error, _traceback):
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        try:
            also = f"; {error}" if error else ""
            assert_safe(self.all_running(), f"nodes ended: {self.last_lines()}{also}")
            assert_safe(max(self.peaks) < MIB_MAX, f"the nodes needed {self.peaks} MiB{also}")
            assert_safe(all(client.has_session() for client in self.clients), f"an ordinary client lost its session{also}")
        finally:
            self.kill()

    def set_up(self):
        self.cli(api.new_key(self.key_file))
        if not self.options.get("insecure"):
            self.cli(api.new_root_context(self.dir / "root.json", self.key_file, self.addresses))
            root = json.loads((self.dir / "root.json").read_text())
            self.authority, self.access_tokens["root"] = root["authority"], root["token"]
        self.start()
        require(self.is_ready(30), f"the cluster does not start: {self.last_lines()}")
        if self.authority:
            for name, right in {"worker": "acquire orders/*", "honest": "acquire *"}.items():
                context = self.cli(api.add_principal(name, right), "root")
                (self.dir / f"{name}.json").write_bytes(context)
                (self.dir / f"{name}.json").chmod(0o600)
                self.access_tokens[name] = json.loads(context)["token"]
        status = self.call("status", caller="root")
        self.leader, self.first_term = int(status["leader"][1:]) - 1, status["term"]
        self.ids = [node["id"] for node in status["nodes"]]
        self.follower = (self.leader + 1) % 3
        self.clients = [OrdinaryClient(self, node) for node in (self.leader, self.follower)]

    def kill(self):
        while self.nodes:
            node = self.nodes.pop()
            node.kill()
            node.wait()

    def start(self):
        members = {f"n{node + 1}": peer for node, peer in enumerate(self.peers)}
        for node, (name, peer) in enumerate(members.items()):
            options = {**self.options, "metrics_listen": self.metrics[node]}
            arguments = api.serve(name, members, self.addresses[node], peer, self.dir / name, options)
            with open(self.dir / f"{name}.log", "ab") as log:
                self.nodes.append(subprocess.Popen([*self.launcher, lab.BINARY, *arguments], stdout=log, stderr=log))

    def is_ready(self, seconds):
        """Waits until all nodes are ready."""
        end = time.time() + seconds
        while time.time() < end:
            if all(self.call("ready", node, timeout=1).code == 200 for node in NODES):
                return True
            time.sleep(0.1)
        return False

    def all_running(self):
        return all(node.poll() is None for node in self.nodes)

    def log(self, node):
        return self.dir / f"n{node + 1}.log"

    def last_lines(self):
        return [self.log(node).read_text().strip().splitlines()[-1:] for node in NODES]

    def mib(self, node):
        """Returns the memory that a node uses now, in MiB and without mapped files. Returns 0 if the node has exited."""
        try:
            with open(f"/proc/{self.nodes[node].pid}/status") as status:
                return next(int(line.split()[1]) >> 10 for line in status if line.startswith("RssAnon"))
        except (OSError, IndexError, StopIteration):
            return 0

    def measure(self):
        while not self.stopped.wait(0.03):
            self.peaks = [max(peak, self.mib(node)) for node, peak in enumerate(self.peaks)]

    def port(self, node, caller):
        """Returns a node's client port for a caller. Attackers connect from their own IP address, as in a real network."""
        source = "127.0.0.1" if caller in ATTACKERS else "127.0.0.2"
        return api.Port(self.addresses[node], self.authority, self.access_tokens.get(caller), source)

    def attack(self, function, nodes=None):
        """Calls `function(port)` for both attackers at the same time, with the port of each of `nodes`.

        The default is the leader. Returns the results as one text.
        """
        runs = [(caller, node) for caller in ATTACKERS for node in nodes or [self.leader]]
        pool = ThreadPoolExecutor(len(runs))
        results = [(caller, pool.submit(function, self.port(node, caller))) for caller, node in runs]
        pool.shutdown(wait=False)
        for _, result in results:
            result.exception()  # waits for every attacker, so that none continues into the next case
        return "; ".join(dict.fromkeys(f"{caller}: {result.result()}" for caller, result in results))

    def call(self, call, node=0, caller="honest", **fields):
        return api.request(self.port(node, caller), call, **fields)

    def term(self):
        return self.call("status", caller="root").get("term")

    def session(self, caller="honest", **fields):
        """Opens a session. Returns what identifies it in other calls."""
        fields = {"ttl_ms": 60000, "client": caller, "secret": secrets.token_hex(32), **fields}
        opened = self.call("open", self.leader, caller, **fields)
        require(opened.code == 200, f"the session was not opened: {opened}")
        return {"session": opened["session"], "secret": fields["secret"], "caller": caller}

    def acquire(self, session, lock, number=1, **fields):
        grant = self.call("acquire", self.leader, **session, number=number, lock=lock, **fields)
        require(grant.code == 200, f"{lock} was not granted: {grant}")
        return grant

    def held(self, lock):
        return self.call("who", self.leader, name=lock)["held"]

    def cli(self, arguments, caller=None):
        """Runs the CLI and returns its output."""
        env = os.environ | ({"PALISADE_CONTEXT": str(self.dir / f"{caller}.json")} if caller else {})
        result = subprocess.run([lab.BINARY, *arguments], env=env, capture_output=True, timeout=30)
        require(result.stdout or not result.returncode, f"{arguments} failed: {result.stderr}")
        return result.stdout

    def assert_no_harm(self, summary):
        """Fails if a call of an ordinary client failed, or if there was an election.

        Returns `summary`, followed by the clients' failures and slowest call, the Raft terms and the nodes' memory use.
        """
        failures = sum((client.failures for client in self.clients), collections.Counter())
        slowest, term = max(client.slowest for client in self.clients), self.term()
        evidence = f"{summary}; ordinary clients: {dict(failures) or 'no failures'}, slowest call {slowest:.2f} s"
        evidence += f"; term {self.first_term}, then {term}; at most {self.peaks} MiB"
        if failures or term != self.first_term:
            raise Disturbed(evidence)
        return evidence


class OrdinaryClient:
    """Keeps a session alive and uses a lock, twice a second. Each call opens a new connection."""

    def __init__(self, cluster, node):
        self.cluster, self.node = cluster, node
        self.session = cluster.session(ttl_ms=10000)
        self.failures = collections.Counter()
        self.slowest = 0

    def call(self, call, **fields):
        start = time.time()
        answer = self.cluster.call(call, self.node, timeout=3.3, **self.session, **fields)
        if answer.code == 200:
            self.slowest = max(self.slowest, time.time() - start)
        else:
            self.failures += collections.Counter([f"{call} {str(answer)[:60]}"])
        return answer

    def work(self):
        number, lock = 1, f"ordinary/{self.node}"
        while not self.cluster.stopped.wait(0.5):
            self.call("keepalive")
            grant = self.call("acquire", number=number, lock=lock, lock_delay_ms=0, sequencer=False)
            if grant.code == 200:
                released = self.call("release", number=number, lock=lock, token=grant["token"])
                number += released.code == 200  # otherwise the same request is repeated

    def has_session(self):
        for _ in range(20):
            if self.call("keepalive").code == 200:
                return True
            time.sleep(0.25)
        return False
