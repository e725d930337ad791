"""The application that test_hosts.py runs in web servers and in Celery. It uses the client while it is loaded."""

import ctypes
import os
import time

import palisade_locks

TTL = 4
client = palisade_locks.connect(ttl=TTL)
client.cluster_id()
with client.lock(f"migration/{os.getpid()}"):
    pass


def work(name, seconds):
    """Waits at most 1 s for a lock, and then calls a C library. Returns the result, and the seconds of the wait."""
    began = time.monotonic()
    try:
        with client.lock(name, timeout=1, lock_delay=0):
            waited = time.monotonic() - began
            ctypes.CDLL(None).sleep(seconds)
    except palisade_locks.PalisadeError as error:
        return f"{error.name} {time.monotonic() - began}"
    return f"done {waited}"


def application(environment, respond):
    respond("200 OK", [])
    return [work(environment["PATH_INFO"][1:], int(environment["QUERY_STRING"])).encode()]
