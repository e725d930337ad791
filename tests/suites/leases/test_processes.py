"""Checks that only the process that holds a Lease can renew or release it."""

import contextlib
import json

import pytest
from test_requests import LEASES, lease, put, send, state


def lose(cluster, name):
    """Lets a first leader lose the Lease, and returns the version of the free one."""
    token = send(cluster, "POST", LEASES, lease(name, "woken"))[2]["Palisade-Token"]
    cluster.call("break_lock", lock=f"kube/default/{name}", token=int(token), lock_delay_ms=0)
    return state(cluster, name)[1]


def release_like_client_go(cluster, name, **options):
    return put(cluster, name, "", state(cluster, name)[1], 1, **options)


def test_other_process_with_the_same_identity_is_refused(cluster):
    mine = {"Palisade-Process": "mine"}
    token = send(cluster, "POST", LEASES, lease("twins", "a"), mine)[2]["Palisade-Token"]
    for other in ({"Palisade-Process": "other"}, {}):
        assert [put(cluster, "twins", identity, token, headers=other)[0] for identity in ("a", "")] == [409, 409]
        assert "Warning" in release_like_client_go(cluster, "twins", headers=other)[2]
        assert "Palisade-Own" not in send(cluster, "GET", f"{LEASES}/twins", headers=other)[2]
    assert put(cluster, "twins", "a", token, headers=mine)[2]["Palisade-Token"] == token


def test_hold_without_a_process_continues_only_with_its_token(cluster):
    token = send(cluster, "POST", LEASES, lease("upgraded", "a"))[2]["Palisade-Token"]
    assert put(cluster, "upgraded", "a", token, headers={"Palisade-Process": "new"})[0] == 409
    assert put(cluster, "upgraded", "a", token, headers={"Palisade-Process": "old", "Palisade-Token": token})[0] == 200


def test_woken_leader_cannot_release_a_later_hold(cluster):
    version = lose(cluster, "successors")
    for identity in ("second", "third"):
        token = put(cluster, "successors", identity, version)[2]["Palisade-Token"]
        status, _, headers = release_like_client_go(cluster, "successors")
        assert status == 200 and "Warning" in headers and "Palisade-Token" not in headers
        assert state(cluster, "successors") == (identity, token)
        free = release_like_client_go(cluster, "successors", headers={"Palisade-Token": token})[1]
        assert free["spec"]["holderIdentity"] == ""
        version = free["metadata"]["resourceVersion"]


def test_release_is_immediate_if_no_hold_was_lost(cluster):
    send(cluster, "POST", LEASES, lease("calm", "first"))
    version = release_like_client_go(cluster, "calm")[1]["metadata"]["resourceVersion"]
    assert put(cluster, "calm", "second", version)[0] == 200
    release_like_client_go(cluster, "calm")
    assert "holderIdentity" not in send(cluster, "GET", f"{LEASES}/calm")[1]["spec"]


@pytest.mark.parametrize(("name", "headers", "holder"), [("direct", {}, ""), ("proxied", {"Via": "1.1 proxy"}, "successor")])
def test_own_connection_shows_that_a_release_is_the_holders(cluster, name, headers, holder):
    version = lose(cluster, name)
    with contextlib.closing(cluster.connect(0)) as connection:
        for identity, seconds in [("successor", 60), ("", 1)]:
            connection.request(
                "PUT", f"{LEASES}/{name}", json.dumps(lease(name, identity, version, seconds)), cluster.headers() | headers
            )
            version = json.load(connection.getresponse())["metadata"]["resourceVersion"]
    assert state(cluster, name)[0] == holder
