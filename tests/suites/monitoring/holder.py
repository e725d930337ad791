"""A careless holder of the lock `orders`. It renews its lease over HTTP, but ignores the loss of the lock.

incident.py starts it with the path of a SQLite database. For each line on stdin, it writes to a row that checks tokens, and
prints "written" or "rejected". It reports each rejection to the cluster, as a fence would.
"""

import http.client
import itertools
import json
import os
import secrets
import sqlite3
import ssl
import sys
import threading
import time
from contextlib import closing, suppress
from pathlib import Path

context = json.loads(Path(os.environ["PALISADE_CONTEXT"]).read_text())
tls = ssl.create_default_context(cadata=context["authority"])
headers = {"Authorization": f"Bearer {context['token']}", "Content-Type": "application/json"}


def call(operation, **fields):
    for endpoint in itertools.islice(itertools.cycle(context["endpoints"]), 100):
        connection = http.client.HTTPSConnection(endpoint, context=tls, timeout=5)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("POST", f"/v1/{operation}", json.dumps(fields), headers)
            response = connection.getresponse()
            if response.status < 500 and response.status != 429:
                return json.load(response)
        time.sleep(0.5)
    raise TimeoutError(f"no node answered {operation}")


def renew():
    while True:
        time.sleep(1)
        call("renew", key=key)


key = secrets.token_hex(16)
token = call("lock", key=key, lock="orders", client="careless", ttl_ms=8000, lock_delay_ms=0)["token"]
threading.Thread(target=renew, daemon=True).start()
database = sqlite3.connect(sys.argv[1], isolation_level=None)
for _ in sys.stdin:
    if database.execute("UPDATE orders SET token = ? WHERE token <= ?", (token, token)).rowcount:
        print("written", flush=True)
        continue
    [(newer,)] = database.execute("SELECT token FROM orders")
    stale = {"lock": "orders", "client": "careless", "token": token, "lowest_accepted": newer, "count": 1}
    call("report_rejections", resource="orders-db", stale=[stale])
    print("rejected", flush=True)
