"""Checks a client behind a load balancer or a proxy, which has one address for all nodes and answers in their place."""

import contextlib
import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from scenario import MEDIUM_TTL, Skipped, scenario


class Proxy(ThreadingHTTPServer):
    """Passes plain HTTP on to the cluster, as root. `refusal(connection)` can return a status and a body to send instead."""

    def __init__(self, cluster):
        super().__init__(("127.0.0.1", 0), Handler)
        self.cluster, self.connections, self.refusal = cluster, set(), lambda connection: None
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        self.server.connections.add(self)
        fields = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if not (answer := self.server.refusal(self)):
            status, document = self.server.cluster.request(0, self.path, fields)
            answer = status, json.dumps(document)
        with contextlib.suppress(OSError):
            self.send_response(answer[0])
            self.send_header("Content-Length", str(len(answer[1].encode())))
            self.end_headers()
            self.wfile.write(answer[1].encode())

    def log_message(self, *_):
        pass


def actor_behind_a_proxy(test):
    proxy = test.enter_context(Proxy(test.cluster))
    test.callback(proxy.shutdown)
    plain = {"authority": None, "server_name": None, "token": None}
    actor = test.actor(test.cluster.write_context(endpoints=[f"127.0.0.1:{proxy.server_port}"], **plain), MEDIUM_TTL)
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
