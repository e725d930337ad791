"""Checks a client that has many locks at once.

`one_process_keeps_many_locks` is small by default. With PALISADE_FULL_SCALE=1, it has 10,000 locks and 1,000 waiters for two
minutes.
"""

import contextlib
import json
import os
import signal
import time

from cluster import CallFailed, Cluster, freeze, wait_until
from scenario import MEDIUM_TTL, SHORT_TTL, Skipped, scenario


def call_for_each(start, items):
    """Makes a call for each item, 250 at a time. Python's actor has a thread for each lock, and thousands can't run at once."""
    calls = []
    for first in range(0, len(items), 250):
        calls += map(start, items[first : first + 250])
        for call in calls[first:]:
            call.result()
    return calls


def break_lock(test, name, token):
    # `cluster.call` repeats the call after a change of leader. The repeat fails if the first attempt has already broken the lock.
    with contextlib.suppress(CallFailed):
        test.cluster.call("break_lock", lock=name, token=token)


def sessions_of(test, state):
    """Returns a list with the session that holds a lock, as `palisade sessions` shows it, or an empty list."""
    wanted = state["slots"][0]["held"]["holders"][0]["session"]
    return [each for each in json.loads(test.cluster.run("sessions", "-o", "json"))["sessions"] if each["session"] == wanted]


@scenario
def one_process_keeps_many_locks(test):
    locks, waiters, seconds = (10_000, 1_000, 120) if os.environ.get("PALISADE_FULL_SCALE") else (300, 100, 12)
    a, b = test.actor(), test.actor(ttl=MEDIUM_TTL)
    busy = a.hold(test.name)
    held = call_for_each(b.lock, [f"{test.name}/{number}" for number in range(locks)])
    waiting = [b.lock(test.name, shared=True) for _ in range(waiters)]
    wait_until(lambda: test.state()["waiting"] == waiters, "all waiters are in the queue")
    queue, connections = test.state()["queue"], []

    def watch(duration):
        deadline = time.monotonic() + duration
        while time.monotonic() < deadline:
            connections.append(b.count_connections())
            time.sleep(0.02)

    for _ in range(2):
        with test.cluster.killed(test.cluster.leader()):
            watch(seconds / 4)
        watch(seconds / 4)
    assert 0 < max(connections) <= 10, f"the client had {max(connections)} connections"
    state = test.state()
    assert state["queue"] == queue, f"the queue has changed, and {state['waiting']} of {waiters} requests are waiting"
    a.unlock(busy).result()
    assert len({call.token for call in waiting}) == 1
    call_for_each(b.unlock, held + waiting)


@scenario
def more_grants_at_once_than_fit_in_a_response(test):
    a, b = test.actor(), test.actor()
    held = a.hold(test.name)
    waiting = [b.lock(test.name, shared=True) for _ in range(300)]
    wait_until(lambda: test.state()["waiting"] == len(waiting), "all waiters are in the queue")
    a.unlock(held).result()
    assert all(call.token > held.token and call.result()["sequencer"] for call in waiting)


@scenario
def waiters_leave_files_for_the_renewals(test):
    a, b = test.actor(), test.actor(ttl=MEDIUM_TTL, wrapper=["sh", "-c", 'ulimit -n 64 && exec "$@"', "sh"])
    a.hold(test.name)
    held = b.hold(f"{test.name}/other")
    for _ in range(100):
        b.lock(test.name)
        b.send("holder", name=test.name)
    test.wait_for_queue(100)
    b.assert_keeps(held, MEDIUM_TTL)


@scenario
def broken_lock_takes_no_other_with_it(test):
    actor, names = test.actor(ttl=MEDIUM_TTL), [f"{test.name}/{number}" for number in range(3)]
    unnoticed, broken, kept = (actor.hold(name) for name in names)
    break_lock(test, names[0], unnoticed.token)
    actor.unlock(unnoticed).fails_with("lost")
    break_lock(test, names[1], broken.token)
    broken.lost_at()
    actor.assert_keeps(kept, 1)
    actor.unlock(kept).result()


@scenario
def invalid_request_fails_no_other(test):
    actor = test.actor()
    if actor.uses_grpc():
        raise Skipped("the types of the Rust client rule these requests out")
    # The first request keeps the others waiting, so that they share a batch.
    first, *calls = [actor.lock(f"{test.name}/{number}") for number in range(3)]
    invalid = [actor.lock("x" * 300_000), actor.lock(test.name, lock_delay_ms=-1)]
    calls += [actor.lock(f"{test.name}/{number}") for number in range(3, 6)]
    for call in invalid:
        call.fails_with("BAD_ARGUMENT", "TOO_LARGE")
    assert len({call.token for call in [first, *calls]}) == 6


@scenario
def session_ends_with_its_last_lock(test):
    actor = test.actor()
    for _ in range(3):
        held = actor.hold(test.name)
        state = test.state()
        actor.unlock(held).result()
    wait_until(lambda: not sessions_of(test, state), "the session is closed", 15)


@scenario
def pause_is_reported_to_the_cluster(test):
    actor = test.actor(ttl=MEDIUM_TTL)
    held = actor.hold(test.name)
    freeze(actor.process)
    time.sleep(3)
    actor.process.send_signal(signal.SIGCONT)

    def longest_pause():
        return (sessions_of(test, test.state())[0]["health"] or {}).get("pause_longest_ms", 0)

    wait_until(lambda: longest_pause() >= 2_800, "the cluster shows the pause", 20)
    actor.check(held).result()


@scenario
def pause_that_costs_the_lock_is_reported_once(test):
    test.use(Cluster(size=1))
    actor = test.actor(ttl=SHORT_TTL)
    actor.hold(test.name)
    freeze(actor.process)
    time.sleep(SHORT_TTL + 1)
    test.wait_for_expiry()
    actor.process.send_signal(signal.SIGCONT)
    [pause] = wait_until(lambda: test.cluster.call("list_incident_details")["pauses"], "the cluster shows the pause")
    assert pause["lost"]["lock"] == test.name and pause["pause_ms"] > SHORT_TTL * 1000, pause
    actor.hold(f"{test.name}/next")
    metrics = test.cluster.scrape()
    beyond_ttl = metrics["palisade_holder_pause_ttl_ratio_count"] - metrics['palisade_holder_pause_ttl_ratio_bucket{le="1.0"}']
    assert (metrics["palisade_holder_pause_losses_total"], beyond_ttl) == (1, 1), metrics
