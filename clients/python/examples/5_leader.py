"""Elects one of several schedulers. Another one takes over if the leader dies, and everybody can look up its address."""

import time

import palisade_locks

client = palisade_locks.connect()
election = client.lock("scheduler/leader", metadata="10.0.0.7:8080")

for _term in range(2):  # A real scheduler repeats this forever.
    try:
        with election as leadership:
            print(f"leading under token {leadership.token}")
            for _ in range(3):
                leadership.check()  # Check before each effect.
                print("running what is due")
                time.sleep(0.1)
            leader = client.holder("scheduler/leader")
            assert leader is not None
            print("the leader is at", leader.metadata)
    except palisade_locks.LockLost as lost:
        print("stopped leading:", lost)
