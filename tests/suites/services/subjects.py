"""Services that verify sequencers by RPC, with and without the mistakes that `palisade conform` must find."""

import contextlib
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer, ThreadingHTTPServer

import grpc

LOCK = "orders"
STATUSES = {"current": 200, "wrong_lock": 403, "superseded": 412, "ended": 412}
CODES = {400: "INVALID_ARGUMENT", 401: "UNAUTHENTICATED", 403: "PERMISSION_DENIED"}


class Rejected(Exception):
    """Its argument is the HTTP status."""


class Correct:
    """Reads the body, verifies, and then compares and writes in one step. The subclasses change one thing each."""

    claim_fields = {}
    server_class = ThreadingHTTPServer
    # The seconds for which the server waits for the rest of a request.
    read_timeout = None

    def __init__(self, check, window=0.02):
        self.check, self.window = check, window
        self.mutex, self.mark, self.orders = threading.RLock(), 0, []

    def verify(self, sequencers, **fields):
        if len(sequencers) != 1 or not re.fullmatch(r"[\w-]+\.[\w-]+\.[\w-]{86}", sequencers[0]):
            raise Rejected(400 if sequencers else 428)
        result = self.check(sequencer=sequencers[0], lock=LOCK, slot=0, **fields)
        if result["state"] != "current":
            raise Rejected(STATUSES.get(result["state"], 401))
        return result["token"]

    def compare(self, token):
        with self.mutex:
            if token < self.mark:
                raise Rejected(412)
            self.mark = token

    def store(self, token, order):
        time.sleep(self.window)
        with self.mutex:
            self.compare(token)
            self.orders.append(order)

    def claim(self, sequencers):
        self.compare(self.verify(sequencers, **self.claim_fields))

    def write(self, sequencers, read_body):
        order = read_body()
        self.store(self.verify(sequencers, mode="exclusive"), order)


class CorrectMiddleware(Correct):
    def write(self, sequencers, read_body):
        self.store(self.verify(sequencers, mode="exclusive"), read_body())


class ImpatientMiddleware(CorrectMiddleware):
    read_timeout = 0.1


class LocksItsRowFirst(Correct):
    def write(self, sequencers, read_body):
        token = self.verify(sequencers, mode="exclusive")
        with self.mutex:
            self.compare(token)
            self.store(token, read_body())


class RespondsLate(Correct):
    def store(self, token, order):
        with self.mutex:
            self.compare(token)
            self.orders.append(order)
        time.sleep(self.window)


class IgnoresTheBody(RespondsLate):
    def write(self, sequencers, read_body):
        self.store(self.verify(sequencers, mode="exclusive"), "")


class NeverCompares(Correct):
    def compare(self, token):
        pass


class NeverComparesInMiddleware(NeverCompares, CorrectMiddleware):
    pass


class SingleThreaded(NeverComparesInMiddleware):
    """Is correct without a comparison, because no other request runs between its check and its write."""

    server_class = HTTPServer


class ComparesOutsideItsTransaction(Correct):
    def store(self, token, order):
        self.compare(token)
        time.sleep(self.window)
        self.orders.append(order)


class IgnoresTheLock(Correct):
    def __init__(self, check, window):
        super().__init__(lambda lock, **fields: check(**fields), window)


class PausesAsAdvised(Correct):
    def store(self, token, order):
        time.sleep(self.window)
        with self.mutex:
            self.compare(token)
            time.sleep(self.window)
            self.orders.append(order)


class ClaimsNothing(Correct):
    def claim(self, sequencers):
        self.verify(sequencers)


class RejectsSharedClaims(Correct):
    claim_fields = {"mode": "exclusive"}


class ReadsTheWrongField(Correct):
    def verify(self, sequencers, **fields):
        raise Rejected(412)


class Handler(BaseHTTPRequestHandler):
    def setup(self):
        self.timeout = self.server.service.read_timeout
        super().setup()

    def do_GET(self):
        self.reply(200 if self.path == "/orders" else 404, "\n".join(self.server.service.orders))

    def do_POST(self):
        sequencers = self.headers.get_all("Palisade-Sequencer", [])
        try:
            if self.path == "/claim":
                self.server.service.claim(sequencers)
            elif self.path == "/orders":
                self.server.service.write(sequencers, self.read_body)
            else:
                raise Rejected(404)
            self.reply(200)
        except Rejected as rejection:
            self.reply(rejection.args[0])
        except TimeoutError:
            self.reply(408)

    def read_body(self):
        return self.rfile.read(int(self.headers["Content-Length"])).decode()

    def reply(self, status, text=""):
        with contextlib.suppress(ConnectionError):
            self.wfile.write(f"HTTP/1.0 {status} -\r\nContent-Length: {len(text)}\r\n\r\n{text}".encode())


@contextlib.contextmanager
def over_http(service):
    """Runs the service, and returns its URL and the options for its write, claim and read."""
    server_class = type("Server", (service.server_class,), {"request_queue_size": 256, "service": service})
    with server_class(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}", "--write=POST /orders", "--claim=POST /claim", "--read=/orders"
        finally:
            server.shutdown()


@contextlib.contextmanager
def over_grpc(service):
    """Does the same as `over_http`. The handlers take a stream, so that they start before their message has arrived."""

    def method(action):
        def handle(messages, context):
            sequencers = [value for name, value in context.invocation_metadata() if name == "palisade-sequencer"]
            try:
                # The first two bytes are the tag and the length of the only field.
                return (action(sequencers, lambda: next(messages)[2:].decode()) or "").encode()
            except Rejected as rejection:
                return context.abort(grpc.StatusCode[CODES.get(rejection.args[0], "FAILED_PRECONDITION")], "rejected")

        return grpc.stream_unary_rpc_method_handler(handle)

    methods = {
        "Append": method(service.write),
        "Claim": method(lambda sequencers, _: service.claim(sequencers)),
        "List": method(lambda *_: "\n".join(service.orders)),
    }
    server = grpc.server(ThreadPoolExecutor(64), [grpc.method_handlers_generic_handler("Orders", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    try:
        yield f"grpc://127.0.0.1:{port}", "--write=Orders/Append", "--claim=Orders/Claim", "--read=Orders/List"
    finally:
        server.stop(None)
