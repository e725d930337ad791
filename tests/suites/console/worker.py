"""Acquires a lock and then writes without checking whether it still holds the lock.

Usage: worker.py LOCK CLIENT TTL_MS DATABASE

For each line on stdin, the worker writes to a SQLite database that keeps the highest token (the high-water mark). It reports to
the cluster whether the write was accepted or rejected, and prints the same.
"""

import contextlib
import http.client
import json
import os
import secrets
import sqlite3
import ssl
import sys
import threading
import time
from pathlib import Path

lock, client, ttl_ms, path = sys.argv[1:]
context = json.loads(Path(os.environ["PALISADE_CONTEXT"]).read_text())
tls = ssl.create_default_context(cadata=context["authority"])
key = secrets.token_hex(16)


def call(operation, **fields):
    """Calls the HTTP API. Repeats the call while the node is unreachable, unavailable or overloaded."""
    headers = {"Authorization": f"Bearer {context['token']}", "Content-Type": "application/json"}
    for _ in range(300):
        connection = http.client.HTTPSConnection(context["endpoints"][0], context=tls, timeout=120)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("POST", f"/v1/{operation}", json.dumps(fields), headers)
            response = connection.getresponse()
            if response.status < 500 and response.status != 429:
                return json.load(response)
        time.sleep(0.2)
    raise RuntimeError(f"the cluster gave no answer to {operation}")


def renew():
    """Renews the lease until the cluster returns an error. Only a successful response has `safe_ms`."""
    while "safe_ms" in call("renew", key=key):
        time.sleep(0.5)


token = call("lock", key=key, lock=lock, client=client, ttl_ms=int(ttl_ms), lock_delay_ms=3000, wait=True)["token"]
threading.Thread(target=renew, daemon=True).start()
database = sqlite3.connect(path, isolation_level=None)
database.execute("CREATE TABLE IF NOT EXISTS fence AS SELECT 0 AS mark")
for _ in sys.stdin:
    [(mark,)] = database.execute("UPDATE fence SET mark = max(mark, ?) RETURNING mark", [token]).fetchall()
    write = {"lock": lock, "token": token, "client": client, "count": 1}
    report = {"accepted": [write]} if mark == token else {"stale": [write | {"lowest_accepted": mark}]}
    assert call("report_rejections", resource=Path(path).name, **report) == {}
    print("accepted" if mark == token else "rejected", flush=True)
