"""Checks that a client that only verifies sequencers leaves a slow node, and only a slow one (docs/internals/checks.md)."""

import json
import time

from cluster import Cluster, wait_until
from concurrent_checks import check, flood, resource_behind_a_relay
from relay import Relay
from scenario import Skipped, scenario

# The slow node's responses take longer than a caller waits, but not so long that a client asks a second node.
DELAY, DEADLINE = 0.3, 0.25


def resource_at(test, endpoints):
    """Returns an actor whose principal can only acquire one other lock, and a request that is current."""
    grant = test.cluster.call("lock", key=f"{test.name}-session-key", lock=test.name, ttl_ms=600_000)
    test.cluster.call("renew", key=f"{test.name}-session-key")
    token = json.loads(test.cluster.add_principal("resource", f"acquire {test.name}/own").read_text())["token"]
    resource = test.actor(test.cluster.write_context(endpoints=endpoints, token=token))
    request = {"sequencer": grant["sequencer"], "lock": test.name}
    wait_until(lambda: meets_deadline(resource, request), "the client is connected")
    return resource, request


def meets_deadline(resource, request):
    return check(resource, request, timeout_ms=int(DEADLINE * 1000)).answer.result(40).get("current")


def wait_for_recovery(resource, request, is_fast=meets_deadline):
    wait_until(lambda: all(is_fast(resource, request) for _ in range(10)), "the client has moved to a fast node", 20)


def resource_at_node(test, steps_from_leader):
    """Returns the relay, the address of the node that the client starts with, and the results of `resource_at`."""
    relay, _ = test.use_relay()
    node = (test.cluster.leader() + steps_from_leader) % 3
    return relay, test.cluster.endpoints[node], *resource_at(test, relay.endpoints[node:] + relay.endpoints[:node])


@scenario
def checks_leave_a_slow_follower(test):
    relay, follower, resource, request = resource_at_node(test, 1)
    relay.delays[follower] = DELAY
    wait_for_recovery(resource, request)


@scenario
def checks_leave_a_slow_link_to_the_leader(test):
    relay, leader, resource, request = resource_at_node(test, 0)
    relay.delays[leader] = DELAY
    wait_for_recovery(resource, request)
    # The responses about its own lock name the leader, and must not send the client back there.
    resource.hold(f"{test.name}/own")
    time.sleep(1)
    assert min(response_time(resource, request) for _ in range(2)) < DELAY


@scenario
def checks_without_a_deadline_leave_a_slow_node(test):
    relay, leader, resource, request = resource_at_node(test, 0)
    relay.delays[leader] = DELAY
    wait_for_recovery(resource, request, lambda *call: response_time(*call) < DELAY)


@scenario
def checks_leave_a_slow_node_behind_a_balancer(test):
    test.use(Cluster())
    leader = test.cluster.leader()
    balancer = Relay([test.cluster.endpoints[(leader + 1) % 3]])
    resource, request = resource_at(test, balancer.endpoints)
    balancer.delays[balancer.targets[0]] = DELAY
    balancer.targets[0] = test.cluster.endpoints[leader]
    wait_for_recovery(resource, request)


def response_time(resource, request):
    began = time.monotonic()
    check(resource, request).result()
    return time.monotonic() - began


def becomes_fast(resource, request, slow_since):
    """Checks until 25 in a row are fast. Returns false if the slow ones last nearly a second, after which a client may probe."""
    fast = 0
    while fast < 25:
        if response_time(resource, request) < 0.1:
            fast += 1
        elif time.monotonic() - slow_since < 0.7:
            fast = 0
        else:
            return False
    return True


@scenario
def checks_in_a_healthy_cluster_cause_no_reconnections(test):
    relay, _, resource, request = resource_at_node(test, 1)
    # This opens all connections that a client normally has.
    flood(test, resource, request, workers=4, seconds=3).result()

    def new_connections():
        """Returns their number for 3 s in which some callers give up, or `None` if the machine stalled meanwhile."""
        # This makes the client forget an earlier stall.
        if not becomes_fast(resource, request, time.monotonic()):
            return None
        time.sleep(0.5)
        before, until = len(relay.connections), time.monotonic() + 3
        while (began := time.monotonic()) < until:
            check(resource, request, timeout_ms=1).answer.result(40)
            if not becomes_fast(resource, request, began):
                return None
        return [len(relay.connections) - before]

    assert wait_until(new_connections, "the cluster responds quickly for 3 s") == [0]


@scenario
def checks_keep_their_stream_to_the_only_node(test):
    """Reconnecting can't help there, and would interrupt the renewals on the same stream."""
    relay, resource = resource_behind_a_relay(test)
    if not resource.uses_grpc():
        raise Skipped("check responses don't tell this client whether its endpoint is a node")
    relay.delays[relay.targets[0]] = DELAY
    before = len(relay.connections)
    for _ in range(12):
        meets_deadline(resource, {"sequencer": "", "lock": test.name})
    assert len(relay.connections) == before
