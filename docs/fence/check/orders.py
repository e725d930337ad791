"""An HTTP service that stores orders for the holder of a lock. with_client.py and with_grpc.py start it."""

import json
import logging
import re
import sqlite3
from collections.abc import Callable
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from urllib.parse import urlsplit

LOCK = "orders"
DATABASE = "orders.db"
SCHEMA = """
CREATE TABLE IF NOT EXISTS orders (line TEXT);
CREATE TABLE IF NOT EXISTS mark (id INTEGER PRIMARY KEY, token INTEGER);
INSERT OR IGNORE INTO mark VALUES (1, 0);
"""
# The service reads a whole order into memory.
ORDER_BYTES_MAX = 1 << 20
# A sequencer is a JWT of at most 4,096 bytes. The cluster doesn't distinguish other texts from forged sequencers.
SEQUENCER = re.compile(r"(?=.{,4096}$)[\w-]+\.[\w-]+\.[\w-]{86}", re.ASCII)
# The responses for the states in which the cluster doesn't recognize the sequencer as one of this lock.
INVALID_STATES = {
    "invalid_signature": (401, "INVALID_SIGNATURE"),
    "unknown_key": (401, "UNKNOWN_KEY"),
    "wrong_lock": (403, "WRONG_LOCK"),
    "never_granted": (412, "NOT_HOLDING"),
}


class Hold(NamedTuple):
    """The cluster's result for a sequencer."""

    state: str
    message: str
    token: int
    slot: int
    is_exclusive: bool


class Problem(Exception):
    """An error response (RFC 9457). A title in capitals is the name of an error in the manual."""

    def __init__(self, status: int, title: str, detail: str, **fields: object) -> None:
        self.status, self.detail = status, detail
        kind = f"urn:palisade:{title.lower().replace('_', '-')}" if title.isupper() else "about:blank"
        self.document = {"type": kind, "title": title, "status": status, "detail": detail, **fields}


def verify(sequencers: list[str], check: Callable[[str], Hold]) -> Hold:
    """Returns the hold of a genuine sequencer for slot 0 of the lock. The hold may have ended."""
    if not sequencers:
        raise Problem(428, "SEQUENCER_REQUIRED", "the sequencer is empty; reject the request")
    if len(sequencers) > 1 or not SEQUENCER.fullmatch(sequencers[0].strip()):
        raise Problem(400, "MALFORMED", "the text is not a sequencer; send one sequencer, unchanged")
    try:
        hold = check(sequencers[0].strip())
        if hold.state not in ("current", "superseded", "ended", *INVALID_STATES):
            raise ValueError(f"the cluster returned the unknown state {hold.state}")
    except Exception as error:
        # A failed call says nothing about the sender, even if the cluster has refused the credential of this service.
        logging.error("could not check a sequencer: %s", error)
        raise Problem(500, "CANNOT_DECIDE", "could not check the sequencer; repeat the request later") from error
    if hold.state in INVALID_STATES:
        raise Problem(*INVALID_STATES[hold.state], hold.message)
    if hold.slot != 0:
        raise Problem(403, "WRONG_SLOT", f"the sequencer is for slot {hold.slot}, not for slot 0; reject the request")
    return hold


def store(hold: Hold, line: str | None) -> None:
    """Raises the high-water mark and stores the order. A claim has no order, and shared holders may claim too."""
    if line is not None and not hold.is_exclusive:
        raise Problem(403, "WRONG_MODE", "the sequencer is for shared mode, not for exclusive mode; reject the request")
    sender = {"lock": LOCK, "slot": hold.slot, "presented": hold.token}
    with closing(sqlite3.connect(DATABASE)) as database, database:
        # A newer holder may have claimed since the check. So compare and write in one transaction, which excludes all others.
        database.execute("BEGIN IMMEDIATE")
        [mark] = database.execute("SELECT token FROM mark").fetchone()
        if hold.token < mark:
            raise Problem(412, "STALE", f"token {hold.token} is below {mark}; stop the work", **sender, lowest_accepted=mark)
        if hold.state != "current":
            raise Problem(412, "STALE", hold.message, **sender)
        database.execute("UPDATE mark SET token = ?", [hold.token])
        if line is not None:
            database.execute("INSERT INTO orders VALUES (?)", [line])


class Handler(BaseHTTPRequestHandler):
    server: "Server"
    # The seconds after which a silent sender loses its thread.
    timeout = 10

    def do_GET(self) -> None:
        self.respond(self.list_orders)

    def do_POST(self) -> None:
        self.respond(self.claim_or_write)

    def list_orders(self) -> str:
        if urlsplit(self.path).path != "/orders":
            raise Problem(404, "Not Found", "there is no such path; use GET /orders")
        with closing(sqlite3.connect(DATABASE)) as database:
            return "\n".join(line for [line] in database.execute("SELECT line FROM orders ORDER BY rowid"))

    def claim_or_write(self) -> str:
        path = urlsplit(self.path).path
        if path not in ("/", "/orders", "/claim"):
            raise Problem(404, "Not Found", "there is no such path; use POST /orders or POST /claim")
        line = None if path == "/claim" else self.read_order()
        store(verify(self.headers.get_all("Palisade-Sequencer", []), self.server.check), line)
        return "claimed" if line is None else "stored"

    def read_order(self) -> str:
        length = ",".join(self.headers.get_all("Content-Length", [])).strip()
        if not length or "Transfer-Encoding" in self.headers:
            raise Problem(411, "Length Required", "send the order with Content-Length, and without Transfer-Encoding")
        if not re.fullmatch("[0-9]{1,30}", length):
            raise Problem(400, "Bad Request", "Content-Length must be one number of at most 30 digits")
        if int(length) > ORDER_BYTES_MAX:
            raise Problem(413, "Content Too Large", f"an order must have at most {ORDER_BYTES_MAX} bytes, but has {length}")
        try:
            body = self.rfile.read(int(length))
            if len(body) < int(length):
                raise Problem(400, "Bad Request", f"the order ended after {len(body)} of {length} bytes; send it again")
            return body.decode()
        except UnicodeDecodeError:
            raise Problem(400, "Bad Request", "the order must be text in UTF-8") from None
        except OSError:
            raise Problem(408, "Request Timeout", f"the order didn't arrive within {self.timeout} s; send it again") from None

    def respond(self, action: Callable[[], str]) -> None:
        try:
            text = action()
        except Problem as problem:
            return self.reject(problem)
        except Exception as error:
            logging.exception("could not use %s", DATABASE)
            if getattr(error, "sqlite_errorcode", None) == sqlite3.SQLITE_BUSY:
                return self.reject(Problem(503, "BUSY", "the database is locked; repeat the request later"))
            return self.reject(Problem(500, "OUTCOME_UNKNOWN", "the database failed; read the orders before you repeat a write"))
        self.send(200, text)

    def reject(self, problem: Problem) -> None:
        # This is a request by hand, such as with curl, so a sentence is more useful than a document.
        if self.path == "/" and self.headers["Accept"] == "*/*":
            return self.send(problem.status, problem.detail)
        self.send(problem.status, json.dumps(problem.document), "application/problem+json")

    def send(self, status: int, text: str, content_type: str = "text/plain; charset=utf-8") -> None:
        body = f"{text}\n".encode()
        self.send_response_only(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(body)))
        if status == 401:
            self.send_header("WWW-Authenticate", "Palisade-Sequencer")
        self.end_headers()
        self.wfile.write(body)


class Server(ThreadingHTTPServer):
    check: Callable[[str], Hold]
    # With the default of 5, concurrent writers would lose their connections.
    request_queue_size = 1024


def serve(port: int, check: Callable[[str], Hold]) -> None:
    """Serves forever. `check` asks the cluster about a sequencer for `LOCK`, and raises any error if it gets no result."""
    with closing(sqlite3.connect(DATABASE)) as database:
        database.executescript(SCHEMA)
    server = Server(("127.0.0.1", port), Handler)
    server.check = check
    print("listening", flush=True)
    server.serve_forever()
