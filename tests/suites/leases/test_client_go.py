"""Runs client-go's elector with the transport of the Go client."""

import os
import signal
import time

import pytest
from test_clients import kubeconfig_for, scheduler

ELECTOR = os.environ.get("PALISADE_ELECTOR")


def holders(cluster, lease):
    lock = f"kube/default/{lease}"
    ended = [hold["client"] for hold in reversed(cluster.call("get_history", lock=lock)["holds"])]
    return ended + [slot["held"]["holders"][0]["client"] for slot in cluster.lock(lock)["slots"] if slot["held"]]


def test_leader_survives_failing_nodes_and_hands_over(cluster, start):
    first = start(ELECTOR, "first", "failover")
    first.wait_for("leads")
    first.wait_for(f"leads with token {cluster.lock('kube/default/failover')['token']}")
    second = start(ELECTOR, "second", "failover")
    # The transport begins at the first node, and continues at the next one.
    for fault, node in [(cluster.frozen, 0), (cluster.killed, 1), (cluster.frozen, 2)]:
        with fault(node):
            time.sleep(17)
    assert first.process.poll() is None and holders(cluster, "failover") == ["first"]
    first.process.terminate()
    began = time.monotonic()
    second.wait_for("leads")
    print(f"the next one led {time.monotonic() - began:.1f} s after SIGTERM")
    assert first.process.wait(60) == 0 and cluster.lock("kube/default/failover")["previous"]["ended"] == "released"


@pytest.mark.parametrize(("lease", "identity"), [("replaced", "successor"), ("resigned", "successor"), ("restarted", "frozen")])
def test_frozen_leader_stops_and_never_leads_again(cluster, start, lease, identity):
    frozen = start(ELECTOR, "frozen", lease)
    frozen.wait_for("leads")
    # Freeze it between two renewals. During one, it would notice the gap by its own deadline.
    time.sleep(0.7)
    frozen.process.send_signal(signal.SIGSTOP)
    successor = start(ELECTOR, identity, lease)
    successor.wait_for("leads")
    if lease == "resigned":
        successor.process.terminate()
        successor.process.wait(60)
    frozen.process.send_signal(signal.SIGCONT)
    began = time.monotonic()
    assert frozen.process.wait(60) == 1 and "LOCK_LOST" in frozen.output()
    print(f"it exited {time.monotonic() - began:.2f} s after waking up")
    assert holders(cluster, lease) == ["frozen", identity]


def test_woken_scheduler_leaves_its_successors_lease_alone(cluster, context, start):
    """kube-scheduler has a newer client-go, which releases with the version of a new read."""
    node = (cluster.leader() + 1) % 3
    frozen = start(*scheduler(kubeconfig_for(cluster, context, node)))
    frozen.wait_for("uccessfully acquired lease")
    successor = start(*scheduler(kubeconfig_for(cluster, context, (node + 1) % 3)))
    # Its deadline must pass during a renewal. Otherwise it would first notice its successor.
    with cluster.killed(node):
        frozen.wait_for("rror retrieving")
        frozen.process.send_signal(signal.SIGSTOP)
    successor.wait_for("uccessfully acquired lease")
    token = cluster.lock("kube/default/scheduler")["token"]
    frozen.process.send_signal(signal.SIGCONT)
    frozen.process.wait(60)
    assert cluster.lock("kube/default/scheduler")["token"] == token
