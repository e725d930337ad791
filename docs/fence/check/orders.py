"""An HTTP service that stores orders for the holder of a lock. with_client.py and with_grpc.py start it."""

import sqlite3
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, HTTPServer

SCHEMA = """
CREATE TABLE IF NOT EXISTS orders (line TEXT);
CREATE TABLE IF NOT EXISTS mark (id INTEGER PRIMARY KEY, token INTEGER);
INSERT OR IGNORE INTO mark VALUES (1, 0);
"""


class Rejected(Exception):
    """The sender doesn't hold the lock."""


class Unavailable(Exception):
    """The cluster gave no result, so the sender should repeat its request."""


def store(database: sqlite3.Connection, token: int, line: str) -> None:
    """Compares the token and writes in one transaction, because a newer holder may have written since the check."""
    with database:
        if database.execute("UPDATE mark SET token = :token WHERE token <= :token", {"token": token}).rowcount == 0:
            raise Rejected("a newer holder has written")
        database.execute("INSERT INTO orders VALUES (?)", [line])


def serve(port: int, current_token: Callable[[str], int]) -> None:
    """Serves forever. `current_token` returns the token of a sequencer, or raises one of the errors above."""
    database = sqlite3.connect("orders.db")
    database.executescript(SCHEMA)

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            line = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
            try:
                store(database, current_token(self.headers.get("Palisade-Sequencer", "")), line)
            except Rejected as error:
                self.respond(412, str(error))
            except Unavailable as error:
                self.respond(503, str(error))
            else:
                self.respond(200, "stored")

        def respond(self, status: int, text: str) -> None:
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(f"{text}\n".encode())

    server = HTTPServer(("127.0.0.1", port), Handler)
    print("listening", flush=True)
    server.serve_forever()
