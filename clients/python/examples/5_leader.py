"""Elects one of several schedulers, and tells the others who leads. Start each with its own address as the argument."""

import sys
import threading
import time

import palisade_locks

ELECTION = "scheduler/leader"
address = sys.argv[1] if len(sys.argv) > 1 else "10.0.0.7:8080"
client = palisade_locks.connect()


def follow() -> None:
    for leader in client.observe(ELECTION):
        if leader and leader.metadata != address:
            print("following", leader.metadata, flush=True)


def lead() -> None:
    with client.lock(ELECTION, metadata=address) as leadership:
        print("leading under token", leadership.token, flush=True)
        while True:
            leadership.check()  # Check before each effect.
            print("running what is due", flush=True)
            time.sleep(1)


threading.Thread(target=follow, daemon=True).start()
while True:
    try:
        lead()
    except palisade_locks.LockLost as lost:
        print("stopped leading:", lost, flush=True)
    except palisade_locks.PalisadeError as error:
        # Outlast an outage, but not a mistake such as a missing permission.
        if error.name != "UNAVAILABLE":
            raise
        print("trying again:", error, flush=True)
