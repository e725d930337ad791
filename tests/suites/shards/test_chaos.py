"""Kills, freezes and adds members at random, and kills the leader of the cluster. PALISADE_CHAOS_SEED repeats the choices."""

import os
import random
import signal
import time

from members import KINDS

TTL = 4


def test_no_stale_write_is_accepted_and_all_shards_get_owners(new_group):
    seed = int(os.environ.get("PALISADE_CHAOS_SEED") or random.randrange(10**6))
    print("PALISADE_CHAOS_SEED", seed)
    choices, group = random.Random(seed), new_group(16, ttl=TTL, lock_delay=1)
    cluster, frozen, faults = group.cluster, {}, []
    for kind in KINDS:
        group.start(kind)
    group.settle()
    # Every run has one freeze that is long enough for a stale write.
    first, *others = group.members
    with group.frozen(first):
        group.settle(others)

    deadline = time.monotonic() + float(os.environ.get("PALISADE_CHAOS_SECONDS", 60))
    while time.monotonic() < deadline or frozen:
        time.sleep(choices.uniform(0.5, 3))
        for name in [name for name, until in frozen.items() if until < time.monotonic()]:
            group.members[name].send_signal(signal.SIGCONT)
            del frozen[name]
        awake = [name for name in group.members if name not in frozen]
        fault = choices.choice(["join", "join", "kill", "leave", "freeze", "freeze", "leader"]) if len(awake) > 2 else "join"
        if time.monotonic() > deadline or (fault == "join" and len(group.members) > 7):
            continue
        faults.append(fault)
        if fault == "join":
            group.start(choices.choice(KINDS))
        elif fault == "leader":
            with choices.choice([cluster.killed, cluster.frozen])(cluster.leader()):
                time.sleep(1.5)
        elif fault == "freeze":
            frozen[name := choices.choice(awake)] = time.monotonic() + choices.uniform(1, 3 * TTL)
            group.members[name].send_signal(signal.SIGSTOP)
        else:
            group.end(choices.choice(awake), signal.SIGKILL if fault == "kill" else signal.SIGTERM)

    assert [name for name, process in group.members.items() if process.poll() is not None] == []
    group.settle()
    store = group.store
    print({fault: faults.count(fault) for fault in sorted(set(faults))}, f"{store.writes()} writes, {store.rejected} rejected")
    print("stale writes:", store.stale_writes("fenced"), "with the fence,", store.stale_writes("unfenced"), "without it")
    assert store.stale_writes("fenced") == 0 < store.stale_writes("unfenced")
