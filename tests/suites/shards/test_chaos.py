"""Runs a group with a poisoned shard under random faults of members and leader. PALISADE_CHAOS_SEED repeats the choices."""

import os
import random
import time

from chaos import LOCK_DELAY, TTL, Chaos
from cluster import wait_until
from members import KINDS

FAULTS = ["join", "join", "kill", "leave", "freeze", "freeze", "leader", "loop", "fail", "hang"]


def test_no_stale_write_is_accepted_and_all_good_shards_are_worked_on(new_group):
    seed = int(os.environ.get("PALISADE_CHAOS_SEED") or random.randrange(10**6))
    print("PALISADE_CHAOS_SEED", seed)
    group = new_group(16, ttl=TTL, lock_delay=LOCK_DELAY, poisoned=5)
    chaos = Chaos(group, random.Random(seed))
    for kind in KINDS:
        group.start(kind)
    group.settle()
    # The program stops its commands in time. But the member in Python always writes once more when it wakes up.
    command, python, *others = group.members
    began = time.time()
    with group.frozen(command), group.frozen(python):
        group.settle(others)
    for name in (command, python):
        chaos.troubles[name].append((began, time.time() + TTL))
    wait_until(lambda: group.store.stale_writes("unfenced"), "the woken member writes")

    deadline = time.monotonic() + float(os.environ.get("PALISADE_CHAOS_SECONDS", "45"))
    for fault in ("loop", "fail", "hang"):
        chaos.cause(fault)
    while time.monotonic() < deadline or not chaos.is_quiet():
        chaos.pass_time(chaos.choices.uniform(0.5, 3))
        if time.monotonic() < deadline:
            chaos.cause(chaos.choices.choice(FAULTS))

    group.restart_unjoined()
    assert [name for name, process in group.members.items() if process.poll() is not None] == []
    # A member whose only shard was the poisoned one may have left for a while, and can return at any time.
    group.settle(only_seated=True)
    chaos.note_disturbances()
    store = group.store
    handovers = list(chaos.handovers())
    idle_times = list(chaos.idle_times())
    print(dict(chaos.faults), f"{store.writes()} writes, {store.rejected} rejected, {len(handovers)} handovers")
    print("stale writes:", store.stale_writes("fenced"), "with the fence,", store.stale_writes("unfenced"), "without it")
    print("elections and pauses of the leader:", len(chaos.troubles["leader"]))
    print("longest idle time, its limit and its holders:", max(idle_times, default=None))
    assert store.stale_writes("fenced") == 0 < store.stale_writes("unfenced")
    wasted = [chaos.describe(hold, following) for hold, following, is_taken in handovers if not is_taken]
    assert not wasted, "\n".join(wasted)
    assert [(seconds, limit, where) for seconds, limit, where in idle_times if seconds > limit] == []
