#!/usr/bin/env python3
"""Runs a command of any length under a lock, and kills it if the lock is lost: lock.py COMMAND...

It acquires the lock "nightly" over HTTP (docs/use/http.md), and passes the fencing token to the command as $TOKEN. The response to
each `lock` and `renew` call has two times, which count from when the request was sent: renew the lease after `renew_ms`, and
stop working after `safe_ms` unless a renewal has succeeded.

It calls the first node in the context file that PALISADE_CONTEXT names. The default is ~/.config/palisade/current.json.
"""

import json, os, signal, ssl, subprocess, sys, threading, time, urllib.error, urllib.request, uuid

CONFIG = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
with open(os.environ.get("PALISADE_CONTEXT") or f"{CONFIG}/palisade/current.json") as file:
    CONTEXT = json.load(file)
URL = f"https://{CONTEXT['endpoints'][0]}"
TLS = ssl.create_default_context(cadata=CONTEXT["authority"])
HEADERS = {"Authorization": f"Bearer {CONTEXT['token']}", "Content-Type": "application/json"}
KEY = str(uuid.uuid4())  # the secret session key; retries use the same key, but each run of this script needs a new one
TTL_MS = 30_000


def call(operation, retry_seconds, **fields):
    """Calls the API, and retries after network errors, 429 and 5xx. Returns the response and when its request was sent."""
    body = json.dumps({"key": KEY, **fields}).encode()
    request = urllib.request.Request(f"{URL}/v1/{operation}", body, HEADERS)
    deadline = time.monotonic() + retry_seconds
    while True:
        sent = time.monotonic()
        try:
            with urllib.request.urlopen(request, timeout=max(0.1, deadline - sent), context=TLS) as response:
                return json.load(response), sent
        except OSError as error:
            if isinstance(getattr(error, "reason", None), ssl.SSLCertVerificationError):
                sys.exit(f"the context doesn't belong to this cluster: {error.reason}")
            status = getattr(error, "code", 503)  # treat a missing response like status 503
            if time.monotonic() > deadline or (status < 500 and status != 429):
                raise
            time.sleep(0.2)


def kill():
    """Kills the command and all processes that it started."""
    try:
        os.killpg(command.pid, signal.SIGKILL)
    except ProcessLookupError:
        pass


def kill_after(lease, sent):
    """Starts a timer that kills the command after `safe_ms`. It also fires while a renewal is waiting for a node."""
    timer = threading.Timer(sent + lease["safe_ms"] / 1000 - time.monotonic(), kill)
    timer.daemon = True
    timer.start()
    return timer


try:
    lease, sent = call("lock", 70, lock="nightly", wait_ms=60_000, ttl_ms=TTL_MS)
except urllib.error.HTTPError as error:
    sys.exit(error.read().decode())
# By default, these signals would end the script without the `finally` below, and the command would outlive the lease.
for number in (signal.SIGTERM, signal.SIGHUP):
    signal.signal(number, lambda received, _: sys.exit(128 + received))
environment = {**os.environ, "TOKEN": str(lease["token"])}
command = subprocess.Popen(sys.argv[1:], env=environment, start_new_session=True)
timer = kill_after(lease, sent)
try:
    while command.poll() is None:
        try:
            command.wait(max(0, sent + lease["renew_ms"] / 1000 - time.monotonic()))
        except subprocess.TimeoutExpired:
            lease, sent = call("renew", lease["safe_ms"] / 1000)
            timer.cancel()
            timer = kill_after(lease, sent)
    kill()  # stop processes that the command left behind, before the lock is released
    call("unlock", 10)
except OSError as error:
    sys.exit(f"the lock was lost, or no node responded: {error}")
finally:
    kill()
sys.exit(command.returncode)
