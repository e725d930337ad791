"""Checks that a client gets through a failover without a TLS handshake, which may take seconds if thousands connect at once."""

import threading
import time

from cluster import NODES, free_port, wait_until
from concurrent_checks import resource_behind_a_relay, wait_until_queued
from proxies import actor_behind_a_proxy
from scenario import MEDIUM_TTL, Skipped, scenario


def holder_with_a_standby(test):
    """Returns the relay, the leader, an actor and its lock, once the actor is also connected to a follower."""
    relay, _ = test.use_relay()
    leader = test.cluster.leader()
    actor = test.actor(test.cluster.write_context(endpoints=relay.endpoints[leader:] + relay.endpoints[:leader]), MEDIUM_TTL)
    held = actor.hold(test.name)
    wait_until(lambda: len(relay.settled_targets()) >= 2, "the client has a standby connection", 30)
    return relay, leader, actor, held


@scenario
def standby_carries_a_lock_past_a_killed_leader(test):
    relay, leader, actor, held = holder_with_a_standby(test)
    with relay.handshakes_held_back():
        test.cluster.kill(leader)
        actor.assert_keeps(held, MEDIUM_TTL)
    survivors = set(NODES) - {leader}
    wait_until(lambda: relay.settled_targets() >= survivors, "the client is ready for the next failover", 90)
    actor.unlock(held).result()


@scenario
def standby_carries_a_lock_past_a_frozen_leader(test):
    relay, leader, actor, held = holder_with_a_standby(test)
    with relay.handshakes_held_back(), test.cluster.frozen(leader):
        actor.assert_keeps(held, MEDIUM_TTL)


@scenario
def standby_stays_open_during_an_election(test):
    relay, leader, actor, _ = holder_with_a_standby(test)
    if actor.uses_grpc():
        raise Skipped("a stream names the next leader, so this client gets no error")
    third = min(set(NODES) - {leader}, key=lambda node: node in relay.settled_targets())
    with relay.handshakes_held_back():
        with test.cluster.frozen(third):
            test.cluster.kill(leader)
            waiting = actor.lock(f"{test.name}/other")
            time.sleep(1.5)
        waiting.result()


@scenario
def call_with_a_stalled_handshake_uses_a_connection_that_has_become_idle(test):
    """After a failover, a renewal and another call can need the only standby connection at the same moment."""
    relay, actor = resource_behind_a_relay(test)
    actor.send("holder", name=test.name).result()
    with relay.handshakes_held_back():
        with relay.responses_held_back():
            calls = [actor.send("holder", name=test.name) for _ in range(2)]
            wait_until_queued()
        assert [call.result()["holder"] for call in calls] == [None, None]


@scenario
def balancer_is_asked_again_while_its_copies_hang(test):
    """The balancer passes two copies in a row to a frozen node, and the nodes' own addresses refuse connections."""
    proxy, actor = actor_behind_a_proxy(test)
    closed = [f"127.0.0.1:{free_port()}" for _ in NODES]
    proxy.changes = {"addresses": {"leader": closed[0], "members": closed, "token_base": 1}}
    held = actor.hold(test.name)
    thawed = threading.Event()
    test.callback(thawed.set)
    stuck = [thawed, thawed]
    proxy.refusal = lambda _: stuck and stuck.pop().wait() and (504, "")
    actor.assert_keeps(held, MEDIUM_TTL)
    assert not stuck
