"""Checks which node verifies a sequencer that a service has sent to a follower."""

import secrets

import pytest
from cluster import Cluster, wait_until

FORGERIES = 'palisade_sequencer_checks_total{result="invalid_signature"}'


@pytest.fixture
def cluster():
    with Cluster() as cluster:
        yield cluster


def genuine_and_forged(cluster):
    genuine = cluster.call("lock", key=secrets.token_hex(16), lock="orders", ttl_ms=60_000)["sequencer"]
    return genuine, f"{genuine.rpartition('.')[0]}.{'A' * 86}"


def check(cluster, node, sequencer, lock="orders"):
    status, document = cluster.request(node, "/v1/check_sequencer", {"sequencer": sequencer, "lock": lock})
    return document["result"]["state"] if status == 200 else status


def test_follower_leaves_the_verification_of_a_current_hold_to_the_leader(cluster):
    genuine, forged = genuine_and_forged(cluster)
    leader = cluster.leader()
    follower = (leader + 1) % 3
    wait_until(lambda: check(cluster, follower, genuine) == "current", "the follower reaches the leader")
    assert check(cluster, follower, forged) == "invalid_signature"
    assert [cluster.scrape(node)[FORGERIES] for node in (leader, follower)] == [1, 0]
    # A mismatch needs no leader, and the claims of a forgery must not be reported as one.
    assert check(cluster, follower, forged, "other") == "invalid_signature"
    assert [cluster.scrape(node)[FORGERIES] for node in (leader, follower)] == [1, 1]


def test_follower_refuses_a_forgery_while_it_waits_for_a_frozen_leader(cluster):
    genuine, forged = genuine_and_forged(cluster)
    leader = cluster.leader()
    follower, third = (leader + 1) % 3, (leader + 2) % 3
    with cluster.frozen(leader, third):
        assert check(cluster, follower, forged) == "invalid_signature"
        assert check(cluster, follower, genuine) == 503
