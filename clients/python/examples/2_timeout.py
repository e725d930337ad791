"""Skips a job if another machine is running it."""

import palisade_locks

client = palisade_locks.connect()

try:
    with client.lock("cleanup", timeout=30):
        print("cleaning up")
except palisade_locks.LockTimeout as busy:
    print("skipped:", busy)
