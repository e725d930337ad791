"""Waits up to 30 s for the lock, and skips the job if the lock is still unavailable then."""

import palisade_locks

client = palisade_locks.connect()

try:
    with client.lock("cleanup", timeout=30):
        print("cleaning up")
except palisade_locks.LockTimeout as busy:
    print("skipped:", busy)
