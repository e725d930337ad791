"""Checks a client behind a load balancer or a proxy, which has one address for all nodes and answers in their place."""

import contextlib
import json
import socket
import subprocess
import sys
import threading
import time
from http.client import HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from cluster import PROGRAM, free_port, wait_until
from relay import Relay
from scenario import LONG_TTL, MEDIUM_TTL, Skipped, scenario


class Proxy(ThreadingHTTPServer):
    """Passes plain HTTP on to the cluster, as root. `refusal(connection)` can return a status and a body to send instead."""

    request_queue_size = 128

    def __init__(self, cluster, handler=None):
        super().__init__(("127.0.0.1", 0), handler or Handler)
        self.cluster, self.connections, self.refusal = cluster, set(), lambda connection: None
        # Fields that the proxy replaces in each response.
        self.changes = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, request, client_address):
        # Clients drop connections whose responses they no longer need.
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self):
        self.server.connections.add(self)
        fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.fields = fields
        if not (answer := self.server.refusal(self)):
            answer = self.forward(fields)
        self.respond(answer)

    def forward(self, fields, failed=()):
        """Returns the status and the body of the cluster's response. `failed` are more failures of single requests."""
        status, document = self._request(fields)
        if failed and status == 200:
            document["failed"] += failed
        return status, json.dumps(document | self.server.changes)

    def _request(self, fields):
        """Keeps its connection to the node, because a handshake for each call would take most of the time."""
        try:
            self._node.request("POST", self.path, json.dumps(fields), self.server.cluster.headers())
            response = self._node.getresponse()
            return response.status, json.load(response)
        except (OSError, HTTPException) as error:
            self._node.close()
            return 503, {"detail": str(error)}

    def handle(self):
        self._node = self.server.cluster.connect(0)
        with contextlib.closing(self._node):
            super().handle()

    def respond(self, answer):
        with contextlib.suppress(OSError):
            self.send_response(answer[0])
            self.send_header("Content-Length", str(len(answer[1].encode())))
            self.end_headers()
            self.wfile.write(answer[1].encode())

    def log_message(self, *_):
        pass


def actor_behind_a_proxy(test, ttl=MEDIUM_TTL, handler=None):
    proxy = test.enter_context(Proxy(test.cluster, handler))
    test.callback(proxy.shutdown)
    plain = {"authority": None, "server_name": None, "token": None}
    actor = test.actor(test.cluster.write_context(endpoints=[f"127.0.0.1:{proxy.server_port}"], **plain), ttl)
    if actor.uses_grpc():
        raise Skipped("the proxy speaks only HTTP/1.1")
    return proxy, actor


@scenario
def retry_leaves_a_node_that_is_cut_off_behind_a_balancer(test):
    proxy, actor = actor_behind_a_proxy(test)
    held = actor.hold(test.name)
    cut_off, problem = set(proxy.connections), json.dumps({"title": "NO_QUORUM", "detail": "this node is cut off"})
    proxy.refusal = lambda connection: (503, problem) if connection in cut_off else None
    actor.assert_keeps(held, MEDIUM_TTL)


@scenario
def error_page_of_a_proxy_does_not_end_a_wait(test):
    proxy, actor = actor_behind_a_proxy(test)
    proxy.refusal = lambda connection: (504, "<html>gateway timeout</html>")
    waiting = actor.lock(test.name)
    # A client gives up after 3 s if it knows that no node has its request.
    time.sleep(5)
    proxy.refusal = lambda connection: None
    assert waiting.token == test.state()["token"]


@scenario
def earlier_refusal_of_a_token_does_not_end_a_wait(test):
    """All nodes refuse a poll while its access token is replaced. Its later copies are accepted, but fail after a while."""
    denial = (401, json.dumps({"title": "UNAUTHENTICATED", "detail": "the access token was replaced"}))
    outage = (502, "<html>bad gateway</html>")
    # Each step has the seconds for which a copy stays open. A client gives up after 3 s of refusals.
    steps = [(0, denial), (0, denial), (0, denial), (1.2, denial), (1.9, outage), (3.1, denial)]

    def refuse(connection):
        if not (connection.fields.get("wait_ms") and steps):
            return None
        seconds, answer = steps.pop(0)
        time.sleep(seconds)
        refused.append(answer)
        return answer

    refused, count = [], len(steps)
    proxies = [test.enter_context(Proxy(test.cluster)) for _ in range(3)]
    for proxy in proxies:
        test.callback(proxy.shutdown)
        proxy.refusal, proxy.changes = refuse, {"addresses": None}
    endpoints = [f"127.0.0.1:{proxy.server_port}" for proxy in proxies]
    actor = test.actor(test.cluster.write_context(endpoints=endpoints, authority=None, server_name=None, token=None))
    if actor.uses_grpc():
        raise Skipped("the proxy speaks only HTTP/1.1")
    holder = test.actor()
    held = holder.hold(test.name)
    waiting = actor.lock(test.name)
    wait_until(lambda: len(refused) == count or waiting.answer.done(), "the poll has had all its failures")
    holder.unlock(held).result()
    assert waiting.token == test.state()["token"]


@scenario
def silent_addresses_of_the_members_cost_no_lock(test):
    """The balancer fails for a moment, and a firewall drops everything that goes to the nodes directly."""
    proxy, actor = actor_behind_a_proxy(test)
    silent = [f"127.0.0.1:{test.enter_context(socket.create_server(('127.0.0.1', 0))).getsockname()[1]}" for _ in range(7)]
    proxy.changes = {"addresses": {"leader": silent[0], "members": silent, "token_base": 1}}
    held = actor.hold(test.name)
    refusals = [(502, "<html>bad gateway</html>")]
    proxy.refusal = lambda connection: refusals and refusals.pop()
    actor.assert_keeps(held, MEDIUM_TTL)
    assert not refusals


@scenario
def address_of_a_member_that_leads_to_another_cluster_is_refused(test):
    proxy, actor = actor_behind_a_proxy(test)
    port, peer = free_port(), f"127.0.0.1:{free_port()}"
    options = ["--name", "x", "--members", f"x={peer}", "--peer-listen", peer, "--listen", f"127.0.0.1:{port}", "--insecure"]
    command = [PROGRAM, "serve", *options, "--data-dir", test.cluster.data / test.name]
    other = test.enter_context(subprocess.Popen(command, env=test.cluster.environment, stderr=subprocess.DEVNULL))
    test.callback(other.kill)
    subprocess.run([PROGRAM, "init", "--endpoints", f"127.0.0.1:{port}"], env={}, stdout=subprocess.DEVNULL, check=True)
    proxy.changes = {"addresses": {"leader": "", "members": [f"127.0.0.1:{port}"], "token_base": test.state()["token_base"]}}
    actor.unlock(actor.hold(test.name)).result()
    refusals = [(502, "<html>bad gateway</html>")] * 3
    proxy.refusal = lambda connection: refusals and refusals.pop()
    assert actor.hold(test.name).token == test.state()["token"]


@scenario
def release_that_failed_is_sent_again(test):
    """The session continues for another lock, so the first one would never expire."""
    proxy, actor = actor_behind_a_proxy(test, LONG_TTL)
    held = actor.hold(test.name)
    actor.hold(f"{test.name}/other")
    denial = json.dumps({"title": "PERMISSION_DENIED", "detail": "not now"})
    proxy.refusal = lambda connection: (403, denial) if connection.fields.get("release") else None
    actor.unlock(held).answer.result(40)
    assert test.state()["held"]
    proxy.refusal = lambda connection: None
    wait_until(lambda: not test.state()["held"], "the lock is released", 15)


@scenario
def holder_and_waiter_survive_dropped_connections(test):
    relay = Relay(test.cluster.endpoints[:1])
    context = test.cluster.write_context(endpoints=relay.endpoints)
    a, b = test.actor(context, MEDIUM_TTL), test.actor(context, MEDIUM_TTL)
    held = a.hold(test.name)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    relay.drop_connections()
    a.assert_keeps(held, MEDIUM_TTL)
    relay.drop_connections()
    a.unlock(held).result()
    assert waiting.token > held.token


@scenario
def next_address_of_a_name_is_tried(test):
    """The resolver decides the order of the addresses, so each of them is the one that works once."""
    addresses, hosts = ["127.0.7.1", "127.0.7.2"], test.cluster.folder / "hosts"
    # A node on loopback accepts only a few host names.
    hosts.write_text("".join(f"{address} palisade\n" for address in addresses))
    wrapper = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', hosts]
    for address in addresses:
        port = Relay(test.cluster.endpoints[:1], address).endpoints[0].rpartition(":")[2]
        test.actor(test.cluster.write_context(endpoints=[f"palisade:{port}"]), wrapper=wrapper).hold(f"{test.name}/{address}")
