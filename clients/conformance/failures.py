"""Checks what a client does when nodes, the network or the client itself fail."""

import contextlib
import json
import re
import secrets
import signal
import socket
import time

from cluster import NODES, CallFailed, free_port, freeze, wait_until
from scenario import MEDIUM_TTL, SHORT_TTL, scenario


def assert_lock_survives(test, fault):
    """Applies `fault` to the leader, to which a holder and a waiter are connected. Both must continue at another node."""
    leader = test.cluster.leader()
    context = test.context_that_starts_at(leader)
    a, b = test.actor(context, MEDIUM_TTL), test.actor(context, MEDIUM_TTL)
    held = a.hold(test.name)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    with fault(leader):
        a.assert_keeps(held, MEDIUM_TTL)
        a.unlock(held).result()
        assert waiting.token > held.token


@scenario
def lock_survives_a_killed_leader(test):
    assert_lock_survives(test, test.cluster.killed)


@scenario
def lock_survives_a_frozen_leader(test):
    assert_lock_survives(test, test.cluster.frozen)


@scenario
def holder_and_waiter_survive_a_restart_of_all_nodes(test):
    a, b = test.actor(), test.actor(ttl=MEDIUM_TTL)
    held = a.hold(test.name)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    # Wait until `b` knows that it is in the queue.
    a.assert_keeps(held, 2)
    with test.cluster.killed(*NODES):
        a.assert_keeps(held, 1)
    a.unlock(held).result()
    assert waiting.token > held.token


@scenario
def holder_stops_within_its_lease_without_a_cluster(test):
    actor = test.actor(ttl=SHORT_TTL)
    held = actor.hold(test.name)
    with test.cluster.frozen(*NODES):
        began = time.monotonic()
        # The local lease is 89% of the TTL, so it has ended after this time.
        time.sleep(SHORT_TTL * 0.95)
        actor.check(held).fails_with("lost")
        # `check` reads the clock, so it is exact. The notification needs a timer, which is late on a busy machine.
        assert held.lost_at() - began < SHORT_TTL + 3
    # The nodes continue, and answer the renewals that were sent during the freeze. These must not bring the lock back.
    test.cluster.wait_ready()
    actor.check(held).fails_with("lost")
    actor.unlock(held).fails_with("lost")


@scenario
def loss_and_timeout_are_reported_while_all_nodes_hang(test):
    a, b = test.actor(ttl=SHORT_TTL), test.actor(ttl=SHORT_TTL)
    b.hold(f"{test.name}/other")
    held = a.hold(test.name)
    with test.cluster.frozen(*NODES):
        began = time.monotonic()
        b.lock(test.name, timeout_ms=1000).fails_with()
        assert time.monotonic() - began < 10
        assert held.lost_at() - began < SHORT_TTL + 3


@scenario
def outage_is_not_reported_as_a_busy_lock(test):
    leader = test.cluster.leader()
    actor = test.actor(test.context_that_starts_at(leader))
    actor.hold(f"{test.name}/other")
    with test.cluster.frozen(*(node for node in NODES if node != leader)):
        waiting = actor.lock(test.name, timeout_ms=1000)
        message = waiting.fails_with()
    assert waiting.answer.result()["error"] != "timeout", message


@scenario
def frozen_holder_detects_the_loss_when_it_resumes(test):
    a, b = test.actor(ttl=SHORT_TTL), test.actor()
    held = a.hold(test.name, lock_delay_ms=0)
    freeze(a.process)
    following = b.hold(test.name)
    # `a` is still frozen, so this request waits until `a` continues.
    check = a.check(held)
    a.process.send_signal(signal.SIGCONT)
    message = check.fails_with("lost")
    assert re.search(r"paused for about \d.*the TTL is 4 s", message), message
    a.unlock(held).fails_with("lost")
    state = test.state()
    assert state["held"] and state["token"] == following.token > held.token


@scenario
def frozen_waiter_queues_again(test):
    a, b = test.actor(), test.actor(ttl=SHORT_TTL)
    held = a.hold(test.name)
    waiting = b.lock(test.name)
    test.wait_for_queue(1)
    freeze(b.process)
    test.wait_for_queue(0, seconds=60)
    b.process.send_signal(signal.SIGCONT)
    test.wait_for_queue(1)
    a.unlock(held).result()
    assert waiting.token > held.token


@scenario
def grant_that_expired_during_a_freeze_is_not_returned(test):
    a, b = test.actor(), test.actor(ttl=SHORT_TTL)
    held = a.hold(test.name)
    waiting = b.lock(test.name, lock_delay_ms=0)
    test.wait_for_queue(1)
    freeze(b.process)
    a.unlock(held).result()
    # The frozen `b` is granted the lock, and the response stays unread in its socket. `a` gets the lock again when the lease of
    # `b` has expired. `b` must then ignore the old response and ask again.
    held = a.hold(test.name)
    b.process.send_signal(signal.SIGCONT)
    wait_until(lambda: waiting.answer.done() or test.state()["queue"], "the waiter queues again")
    a.unlock(held).result()
    assert waiting.token > held.token


@scenario
def lost_lock_is_not_released_while_the_work_runs(test):
    relay, context = test.use_relay()
    actor = test.actor(context, SHORT_TTL)
    held = actor.hold(test.name)
    # The cluster receives the renewals, but the client gets no responses. So the client considers the lock lost while its session
    # is still open, and a release would succeed. The client must not send one, because the work may still be running.
    with relay.responses_held_back():
        held.lost_at()
    test.wait_for_expiry()
    actor.check(held).fails_with("lost")
    assert test.state()["previous"]["ended"] == "expired", "a release would skip the lock-delay"


@scenario
def unlock_after_a_loss_keeps_the_lock_delay(test):
    """The client considers its lock lost while the session is still open. `unlock` must let the lease expire, not release."""
    relay, context = test.use_relay()
    actor = test.actor(context, SHORT_TTL)
    held = actor.hold(test.name)
    with relay.responses_held_back():
        held.lost_at()
    actor.unlock(held).fails_with("lost")
    test.wait_for_expiry()
    assert test.state()["previous"]["ended"] == "expired", "a write that the loss interrupted may still be on its way"


@scenario
def broken_lock_is_reported_as_lost(test):
    actor = test.actor(ttl=MEDIUM_TTL)
    held = actor.hold(test.name)
    # `cluster.call` repeats the call after a change of leader. The repeat fails if the first attempt has already broken the lock.
    with contextlib.suppress(CallFailed):
        test.cluster.call("break_lock", lock=test.name, token=held.token)
    assert not test.state()["held"]
    held.lost_at()
    actor.check(held).fails_with("lost")


@scenario
def unresponsive_node_is_skipped(test):
    silent = test.enter_context(socket.create_server(("127.0.0.1", 0)))
    endpoints = [f"127.0.0.1:{silent.getsockname()[1]}", *test.cluster.endpoints]
    actor = test.actor(test.cluster.write_context(endpoints=endpoints), MEDIUM_TTL)
    held = actor.hold(test.name)
    actor.assert_keeps(held, MEDIUM_TTL)
    actor.unlock(held).result()


@scenario
def client_learns_the_other_members(test):
    node = (test.cluster.leader() + 1) % len(NODES)
    actor = test.actor(test.cluster.write_context(endpoints=[test.cluster.endpoints[node]]), MEDIUM_TTL)
    held = actor.hold(test.name)
    with test.cluster.killed(node):
        actor.assert_keeps(held, MEDIUM_TTL)
        actor.unlock(held).result()


@scenario
def missing_cluster_is_an_error_with_the_address(test):
    endpoint = f"127.0.0.1:{free_port()}"
    message = test.actor(test.cluster.write_context(endpoints=[endpoint]), SHORT_TTL).lock(test.name).fails_with()
    assert endpoint in message, message


@scenario
def connections_are_reused_and_replaced(test):
    """Many calls share a few connections. After these are closed, `unlock` must still arrive, or the lock stays unavailable."""
    relay, context = test.use_relay()
    actor = test.actor(context)
    for _ in range(30):
        actor.unlock(actor.hold(test.name)).result()
    assert 0 < len(relay.connections) < 15, f"60 calls needed {len(relay.connections)} connections"
    held = actor.hold(test.name, lock_delay_ms=60_000)
    relay.close_connections()
    actor.unlock(held).result()
    actor.hold(test.name)


@scenario
def delayed_lock_request_acquires_nothing_after_unlock(test):
    """A `lock` call waits unread at a frozen node, while the caller sends `unlock` with the same session key to another node.

    When the node continues, the `lock` call must fail. This tests the cluster, because scripts rely on it.
    """
    cluster, key = test.cluster, secrets.token_hex(16)
    node = (cluster.leader() + 1) % len(NODES)
    late = test.enter_context(contextlib.closing(cluster.connect(node)))
    late.connect()
    with cluster.frozen(node):
        late.request("POST", "/v1/lock", json.dumps({"key": key, "lock": test.name}), cluster.headers())
        cluster.call("unlock", key=key)
    assert late.getresponse().status >= 400
    test.actor().hold(test.name, timeout_ms=0)
