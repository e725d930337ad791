"""Three real nodes on loopback, and two ordinary clients that work while they are attacked."""

import collections
import json
import secrets
import shutil
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import api
import cluster
import lab
from cluster import NODES
from lab import Disturbed, assert_safe

MIB_MAX = 200  # the most memory that a node may use during an attack
ATTACKERS = "stranger", "worker"  # one has no access token, and the other one may only acquire orders/*


def require(condition, message):
    """Checks that an attack works as intended, for example that it is refused for the expected reason.

    Otherwise the attack proves nothing, and its result is ERROR. (The result BROKEN means that the attack harmed the cluster.)
    """
    if not condition:
        raise RuntimeError(message)


class Nodes(cluster.Cluster):
    """The processes of the nodes. Their data is on a real disk, and their logs stay in the directory of the run."""

    def __init__(self, open_files, *options):
        super().__init__(*options, is_on_disk=True)
        # The nodes keep their higher priority, because real attackers wouldn't share their CPUs.
        self.launcher = [*self.launcher, *(["prlimit", f"--nofile={open_files}"] if open_files else [])]

    def init(self):
        if "--insecure" in self.options[0]:
            self.run("--context", self.write_context(authority=None, server_name=None, token=None), "init")
        else:
            super().init()

    def wait_ready(self):
        """Does nothing. The attacked cluster asks the nodes itself, also if they run with --insecure."""

    def __exit__(self, *_):
        for log in self.folder.glob("n?.log"):
            shutil.copy(log, lab.DIR)
        super().__exit__()
        cluster.release_ports()


class Cluster:
    """Three nodes. `open_files` is their limit of open files, `options` are more options of `palisade serve`.

    During the `with` block, an ordinary client works at the leader and another at a follower. The result is BROKEN if
    one of them loses its session, a node exits, or a node needs too much memory.

    A `caller` is "root", one of `ATTACKERS`, or "honest", the principal of the ordinary clients. `peaks` has the highest
    memory use of each node so far, in MiB.
    """

    def __init__(self, open_files=None, **options):
        flags = [f"--{option.replace('_', '-')}={value}".removesuffix("=True") for option, value in options.items()]
        self.nodes = Nodes(open_files, "--audit", *flags)
        self.is_insecure = "insecure" in options
        self.key_file, self.addresses = self.nodes.key, self.nodes.endpoints
        self.peers, self.metrics = self.nodes.peers, self.nodes.metrics
        self.authority, self.access_tokens, self.contexts = None, {}, {}

    def __enter__(self):
        self.nodes.__enter__()
        try:
            self.set_up()
        except BaseException:
            self.nodes.__exit__()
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
            assert_safe(self.all_running(), f"nodes ended: {self.nodes.logs()}{also}")
            assert_safe(max(self.peaks) < MIB_MAX, f"the nodes needed {self.peaks} MiB{also}")
            assert_safe(all(client.has_session() for client in self.clients), f"an ordinary client lost its session{also}")
        finally:
            self.nodes.__exit__()

    def set_up(self):
        if not self.is_insecure:
            self.authority, self.access_tokens["root"] = self.nodes.root["authority"], self.nodes.root["token"]
            self.contexts["root"] = self.nodes.context
        require(self.is_ready(30), f"the cluster does not start: {self.nodes.logs()}")
        if not self.is_insecure:
            for name, right in {"worker": "acquire orders/*", "honest": "acquire *"}.items():
                self.contexts[name] = self.nodes.add_principal(name, right)
                self.access_tokens[name] = json.loads(self.contexts[name].read_text())["token"]
        status = self.call("status", caller="root")
        self.leader, self.first_term = int(status["leader"][1:]) - 1, status["term"]
        self.ids = [node["id"] for node in status["nodes"]]
        self.follower = (self.leader + 1) % 3
        self.clients = [OrdinaryClient(self, node) for node in (self.leader, self.follower)]

    def restart(self):
        """Kills all nodes, and starts them again."""
        with self.nodes.killed(*NODES):
            pass

    def is_ready(self, seconds):
        """Waits until all nodes are ready."""
        end = time.time() + seconds
        while time.time() < end:
            if all(self.call("ready", node, timeout=1).code == 200 for node in NODES):
                return True
            time.sleep(0.1)
        return False

    def all_running(self):
        return all(self.nodes.process(node).poll() is None for node in NODES)

    def log(self, node):
        return self.nodes.folder / f"n{node + 1}.log"

    def mib(self, node):
        """Returns the memory that a node uses now, in MiB and without mapped files. Returns 0 if the node has exited."""
        try:
            with open(f"/proc/{self.nodes.process(node).pid}/status") as status:
                return next(int(line.split()[1]) >> 10 for line in status if line.startswith("RssAnon"))
        except (OSError, KeyError, StopIteration):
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

    def cli(self, arguments, caller):
        """Runs the CLI and returns its output."""
        env = self.nodes.environment | {"PALISADE_CONTEXT": str(self.contexts[caller])}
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
