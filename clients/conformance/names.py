"""Checks a client whose name server is slow, goes silent or changes its answers."""

import contextlib
import json
import os
import socket
import subprocess
import threading
import time

from cluster import NODES, PROGRAM, Cluster, free_port, wait_until
from relay import Relay
from scenario import MEDIUM_TTL, Skipped, scenario


class NameServer:
    """Answers each question with `address` after `delay` seconds. It stays silent while `address` is `None`."""

    def __init__(self, test, timeout):
        self.address, self.delay = "127.0.0.1", 0
        self._socket = test.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        # Several suites can run at once, and a resolver only asks port 53.
        own = socket.inet_ntoa((0x7F40_0000 + os.getpid()).to_bytes(4, "big"))
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            self._socket.bind((own, 53))
        except PermissionError:
            raise Skipped("a name server needs root, or the network namespace that .ci/run creates") from None
        settings = test.cluster.folder / "resolv.conf"
        settings.write_text(f"nameserver {own}\nsearch .\noptions timeout:{timeout} attempts:1\n")
        mount = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        # Starts an actor that asks this server.
        self.wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", mount, settings]
        self.asked = set()
        self._socket.settimeout(0.1)
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self):
        while self._socket.fileno() >= 0:
            with contextlib.suppress(OSError):
                message, sender = self._socket.recvfrom(512)
                if address := self.address:
                    timer = threading.Timer(self.delay, self._answer, [message, sender, address])
                    timer.daemon = True
                    timer.start()

    def _answer(self, message, sender, address):
        question = message[12 : message.index(0, 12) + 5]
        is_ipv4 = question[-3] == 1
        record = bytes.fromhex("c00c 0001 0001 0000001e 0004") + socket.inet_aton(address) if is_ipv4 else b""
        with contextlib.suppress(OSError):
            self._socket.sendto(message[:2] + bytes([0x81, 0x80, 0, 1, 0, is_ipv4, 0, 0, 0, 0]) + question + record, sender)
        if is_ipv4:
            self.asked.add(question.lower())


def use_named_cluster(test):
    """Starts a cluster that clients only know by host names. Returns a context that starts at the leader."""
    hosts = [f"n{node + 1}.locks.test" for node in NODES]
    cluster = Cluster("--tls-names", ",".join(hosts), has_fast_timers=True)
    names = [cluster.endpoints[node].replace("127.0.0.1", hosts[node]) for node in NODES]
    for node in NODES:
        cluster.options[node] += ["--advertise", names[node]]
    test.use(cluster)
    leader = cluster.leader()
    return cluster.write_context(endpoints=names[leader:] + names[:leader])


@scenario
def late_dns_answer_is_used(test):
    context, server = use_named_cluster(test), NameServer(test, timeout=15)
    server.delay = 5.5
    assert test.actor(context, MEDIUM_TTL, server.wrapper).hold(test.name).token == test.state()["token"]


@scenario
def lock_survives_a_failover_without_dns(test):
    context, server = use_named_cluster(test), NameServer(test, timeout=15)
    actor = test.actor(context, MEDIUM_TTL, server.wrapper)
    held = actor.hold(test.name)
    wait_until(lambda: len(server.asked) >= len(NODES), "the client has looked up all nodes", 15)
    actor.assert_keeps(held, 0.5)
    server.address = None
    test.cluster.kill(test.cluster.leader())
    newcomer = test.actor(context, MEDIUM_TTL, server.wrapper).lock(f"{test.name}/other", timeout_ms=3000)
    actor.assert_keeps(held, MEDIUM_TTL)
    message = newcomer.fails_with()
    assert "DNS" in message, message


def status_of(endpoint):
    result = subprocess.run([PROGRAM, "status", "-o", "json", "--endpoints", endpoint], env={}, capture_output=True, check=False)
    return result.returncode == 0 and json.loads(result.stdout)


def start_insecure_node(test, name, advertised):
    endpoint, peer = (f"127.0.0.1:{free_port()}" for _ in range(2))
    options = ["--name", name, "--members", f"{name}={peer}", "--peer-listen", peer, "--listen", endpoint, "--insecure"]
    options += ["--key", test.cluster.key]
    command = [PROGRAM, "serve", *options, "--advertise", advertised, "--data-dir", test.cluster.data / f"{test.name}-{name}"]
    node = test.enter_context(subprocess.Popen(command, env=test.cluster.environment, stderr=subprocess.DEVNULL))
    test.callback(node.kill)
    subprocess.run([PROGRAM, "init", "--endpoints", endpoint], env={}, stdout=subprocess.DEVNULL, check=True)
    wait_until(lambda: status_of(endpoint), f"{name} serves")
    return endpoint


@scenario
def remembered_address_is_verified_and_a_new_one_is_followed(test):
    """Without TLS, only the token base shows that another cluster has taken over the address."""
    server, port = NameServer(test, timeout=1), free_port()
    ours, theirs = (start_insecure_node(test, name, f"locks.test:{port}") for name in ("ours", "theirs"))
    old = Relay([ours], "127.0.0.1", port)
    context = test.cluster.write_context(endpoints=[f"locks.test:{port}"], authority=None, server_name=None, token=None)
    actor = test.actor(context, wrapper=server.wrapper)
    actor.unlock(actor.hold(test.name)).result()
    server.address = None
    old.close_connections()
    held = actor.hold(test.name)
    actor.assert_keeps(held, 2)
    actor.unlock(held).result()

    old.targets[0] = theirs
    old.close_connections()
    actor.lock(f"{test.name}/elsewhere", timeout_ms=1000).fails_with()
    assert status_of(theirs)["sessions"] == 0

    Relay([ours], "127.0.7.3", port)
    server.address = "127.0.7.3"
    actor.hold(test.name)
    assert status_of(ours)["slots_held"] >= 1


@scenario
def new_cluster_is_accepted_although_dns_is_slow(test):
    """No answer is prompt, and a round over five endpoints takes seconds. So each answer is old by the time that it is needed."""
    server, ports = NameServer(test, timeout=15), [free_port() for _ in range(5)]
    names = [f"locks.test:{port}" for port in ports]
    old, new = (start_insecure_node(test, name, names[0]) for name in ("old", "new"))
    relays = [Relay([old], "127.0.0.1", port) for port in ports]
    context = test.cluster.write_context(endpoints=names, authority=None, server_name=None, token=None)
    actor = test.actor(context, wrapper=server.wrapper)
    actor.unlock(actor.hold(test.name)).result()
    server.delay = 0.15
    for relay in relays:
        relay.targets[0] = f"127.0.0.1:{free_port()}"
        relay.close_connections()
    # The pauses between the client's attempts grow during an outage.
    actor.lock(f"{test.name}/outage", timeout_ms=4000).fails_with()
    for relay in relays:
        relay.targets[0] = new
    actor.hold(test.name)
    assert status_of(new)["slots_held"] == 1


@scenario
def frozen_node_behind_a_name_is_skipped(test):
    """The resolver decides the order of the addresses, so each of them is the frozen one once."""
    addresses, hosts = ["127.0.7.1", "127.0.7.2"], test.cluster.folder / "hosts"
    hosts.write_text("".join(f"{address} palisade\n" for address in addresses))
    wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
    for frozen, working in (addresses, addresses[::-1]):
        port = free_port()
        test.enter_context(socket.create_server((frozen, port)))
        Relay(test.cluster.endpoints[:1], working, port)
        context = test.cluster.write_context(endpoints=[f"palisade:{port}"])
        test.actor(context, MEDIUM_TTL, wrapper).hold(f"{test.name}/{frozen}")
        subprocess.run([*wrapper, PROGRAM, "--context", context, "status"], stdout=subprocess.DEVNULL, check=True)


@scenario
def brief_dns_failure_is_retried(test):
    server = NameServer(test, timeout=1)
    server.address = None
    context = test.cluster.write_context(endpoints=[test.cluster.endpoints[0].replace("127.0.0.1", "palisade")])
    waiting = test.actor(context, MEDIUM_TTL, server.wrapper).lock(test.name)
    with subprocess.Popen([*server.wrapper, PROGRAM, "--context", context, "status"], stdout=subprocess.DEVNULL) as command:
        time.sleep(1.2)
        server.address = "127.0.0.1"
    assert command.returncode == 0
    waiting.result()
