"""Tests that slow links and disks only make a cluster slow, and that `doctor` recommends timeouts that fit them."""

import contextlib
import random
import re
import secrets
import time

import pytest
from cluster import NODES, PROGRAM, wait_until
from slow_cluster import BUILT, SlowCluster

from actor import Actor

ACTORS = [PROGRAM.parent / "examples/actor", *(BUILT / name for name in ["python", "go", "java", "node"])]
# The default of all clients.
TTL_SECONDS = 10


def lock_fields(name=None, **more):
    key = secrets.token_hex(16)
    return {"key": key, "lock": name or key, "ttl_ms": 120_000, **more}


def is_granted(cluster, node):
    return cluster.request(node, "/v1/lock", lock_fields())[0] == 200


def assert_failovers_cost_no_lock(cluster):
    with contextlib.ExitStack() as stack:
        actors = [Actor([program], cluster.environment, cluster.context, TTL_SECONDS) for program in ACTORS]
        for actor in actors:
            stack.callback(actor.kill)
        calls = [actor.lock(f"kept/{number}") for number, actor in enumerate(actors)]
        for call in calls:
            call.result()
        assert all(is_granted(cluster, node) for node in NODES), "each first attempt must succeed"
        for fault in cluster.frozen, cluster.killed:
            # The fault falls anywhere between two keepalives.
            time.sleep(random.uniform(0, TTL_SECONDS / 3))
            with fault(cluster.leader()):
                actors[0].assert_keeps(calls[0], TTL_SECONDS + 1)
                for actor, call in zip(actors, calls, strict=True):
                    actor.check(call).result()
                    actor.hold(f"new/{secrets.token_hex(4)}")
            cluster.wait_ready()
        assert not any(call.loss.done() for call in calls)


def recommended_options(cluster):
    """Returns the options that `doctor` names, if it names any."""
    fixes = " ".join(problem["fix"] for problem in cluster.report("doctor")["problems"])
    found = re.search(r"--election-min \w+ --election-max \w+", fixes)
    return found and found[0].split()


@pytest.mark.parametrize(("round_trip", "flush"), [(0.12, 0), (0.14, 0), (0, 0.14), (0.07, 0.07)])
def test_defaults_lose_no_lock_within_the_guarantee(round_trip, flush):
    with SlowCluster() as cluster:
        cluster.slow_down(round_trip, flush)
        assert_failovers_cost_no_lock(cluster)


@pytest.mark.parametrize(("round_trip", "flush"), [(0.3, 0), (0, 0.4)])
def test_recommended_timeouts_lose_no_lock(round_trip, flush):
    with SlowCluster() as cluster:
        cluster.slow_down(round_trip, flush)
        cluster.restart_with(wait_until(lambda: recommended_options(cluster), "doctor recommends timeouts"))
        wait_until(lambda: cluster.report("status")["state"] == "healthy", "the cluster is healthy")
        assert_failovers_cost_no_lock(cluster)
        assert not recommended_options(cluster)


def test_a_failover_needs_no_new_connection():
    """On a slow link, the handshakes would take about as long as all the rest."""
    with SlowCluster() as cluster:
        restarted = (cluster.leader() + 1) % 3
        cluster.kill(restarted)
        cluster.start(restarted)
        cluster.wait_ready()
        # A link is tested every 2 s, and gets its connections within one more.
        time.sleep(6)
        cluster.takes_new_connections = False
        cluster.kill(cluster.leader())
        wait_until(lambda: any(is_granted(cluster, node) for node in NODES), "another node leads", seconds=30)


def test_each_node_says_that_a_cluster_without_grants_has_no_quorum():
    with SlowCluster() as cluster:
        cluster.slow_down(round_trip=0.32)
        wait_until(lambda: recommended_options(cluster), "the links are measured")
        # The guarantee is for faults that are 10 s old.
        time.sleep(5)
        for node in NODES:
            assert not is_granted(cluster, node)
            status = cluster.request(node, "/v1/get_status")[1]
            assert (status["state"], status["problems"][0]["code"]) == ("no_quorum", "slow_link")


@pytest.mark.parametrize("round_trip", [0.2, 0.35])
def test_leader_with_slow_links_hands_over(round_trip):
    with SlowCluster() as cluster:
        holder = Actor(ACTORS[:1], cluster.environment, cluster.context, TTL_SECONDS)
        held = holder.hold("kept")
        cluster.distant = cluster.leader()
        cluster.slow_down(round_trip)
        holder.assert_keeps(held, TTL_SECONDS + 1)
        holder.kill()
        assert cluster.leader() != cluster.distant
        assert is_granted(cluster, cluster.leader())


def test_leader_with_the_old_timeouts_hands_over_and_is_named():
    cluster = SlowCluster()
    for node in 1, 2:
        cluster.options[node] += ["--election-min", "700ms", "--election-max", "1050ms"]
    with cluster:
        cluster.call("move_leader", name="n1")
        wait_until(lambda: cluster.leader() == 0, "n1 leads")
        cluster.slow_down(round_trip=0.4)
        wait_until(lambda: cluster.leader() != 0 and is_granted(cluster, 1), "another node leads")
        wait_until(lambda: recommended_options(cluster), "doctor finds it")
        assert [problem["node"] for problem in cluster.report("doctor")["problems"] if problem["code"] == "slow_link"] == ["n1"]


def test_short_ttl_is_accepted_and_doctor_warns():
    with SlowCluster("--election-min", "1s", "--election-max", "2s") as cluster:
        cluster.call("lock", **lock_fields())
        assert "short_ttl" not in str(cluster.report("doctor"))
        cluster.call("lock", **lock_fields(ttl_ms=2_000))
        assert "short_ttl" in str(cluster.report("doctor"))


@pytest.mark.parametrize("options", [[], ["--snapshot-count", "200", "--snapshot-catchup-entries", "10"]], ids=["log", "snapshot"])
def test_follower_catches_up_over_a_thin_link(options):
    with SlowCluster(*options) as cluster:
        follower = (cluster.leader() + 1) % 3
        with cluster.killed(follower):
            for batch in range(6):
                acquire = [{"number": n, "lock": f"{batch}/{n}", "metadata": "m" * 4_000} for n in range(1, 51)]
                cluster.call("batch", key=secrets.token_hex(16), ttl_ms=600_000, acquire=acquire)
            # The follower lacks 1.2 MB.
            cluster.bytes_per_second = 150_000
            cluster.received[follower].clear()
        assert cluster.call("get_status")["slots_held"] == 300
        assert len({node["applied"] for node in cluster.call("get_status")["nodes"]}) == 1
        assert 1_200_000 < sum(cluster.received[follower]) < 1_800_000, "the data must be sent only once"


def test_a_thin_link_has_a_short_round_trip():
    """The test messages of the links need a third of a second here (seed 57 of the simulation)."""
    with SlowCluster() as cluster:
        cluster.bytes_per_second = 60_000
        # A round trip is the shortest of three tests, which are 2 s apart.
        time.sleep(10)
        round_trips = [node["round_trip_us"] for node in cluster.call("get_status")["nodes"]]
        assert all(0 < round_trip < 300_000 for round_trip in round_trips), round_trips


def test_a_new_link_has_a_round_trip_at_once():
    """The regular tests need seconds to measure a slow link. The cluster must not seem healthy meanwhile (seed 779)."""
    with SlowCluster() as cluster:
        cluster.distant = (cluster.leader() + 1) % 3
        cluster.slow_down(round_trip=0.2)
        cluster.kill(cluster.distant)
        cluster.start(cluster.distant)

        def status_without_other_problems():
            status = cluster.request((cluster.distant + 1) % 3, "/v1/get_status", {})[1]
            return {problem["code"] for problem in status["problems"]} <= {"slow_link"} and status

        status = wait_until(status_without_other_problems, "the node is back")
        assert status["nodes"][cluster.distant]["round_trip_us"] >= 200_000
        assert status["state"] == "degraded"


def test_idle_cluster_reports_hung_disks_and_keeps_its_holders():
    """A handover would need a flush of the votes, so the leader must stay although the test of its disk hangs."""
    with SlowCluster() as cluster:
        holder = Actor(ACTORS[:1], cluster.environment, cluster.context, TTL_SECONDS)
        held = holder.hold("kept")
        before = cluster.call("get_status")
        cluster.slow_down(flush=20)
        wait_until(lambda: "waits for its disk" in str(cluster.report("doctor")), "doctor names the disks")
        holder.assert_keeps(held, TTL_SECONDS + 1)
        after = cluster.call("get_status")
        assert (after["state"], after["leader"], after["term"]) == ("no_quorum", before["leader"], before["term"])
        holder.kill()
