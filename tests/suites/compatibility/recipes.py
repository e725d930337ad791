"""Stores and checks what the program builds on top of locks: groups of shards, Kubernetes' Leases, and the keys of `--once`.

Their state is in the names, metadata and checkpoints of locks. So a node can open it although the program no longer understands it.
"""

import subprocess

from cluster import wait_until

SHARDS = 4
LEASES = "/apis/coordination.k8s.io/v1/namespaces/stored/leases"


def locks(part):
    return [f"{part}/group/members", f"{part}/group/shards", f"{part}/daily", f"kube/stored/{part}"]


def join(cluster, part):
    """Starts a member of the group. Its commands end with it."""
    work = ["sh", "-c", "exec tail --pid=$PPID -f /dev/null"]
    command = [cluster.programs[0], "-q", "shards", f"{part}/group", "--count", str(SHARDS), "--ttl", "24h", "--", *work]
    return subprocess.Popen(command, env=cluster.environment)


def holds(cluster, part):
    return [slot["held"] for slot in cluster.lock(f"{part}/group/shards")["slots"] if slot["held"]]


def write_lease(cluster, path, lease, method):
    status, written = cluster.request(cluster.leader(), path, lease, method=method)
    assert status < 300, written
    return written


def fill(cluster, part):
    """Returns the Lease as its holder knows it, and the process of the member that owns all shards."""
    member = join(cluster, part)
    for key in ("monday", 'a "quoted" ü'):
        cluster.run("lock", f"{part}/daily", "--once", key, "true")
    for key, code in [("monday", 0), ("tuesday", 1)]:
        job = [cluster.programs[0], "-q", "lock", f"{part}/daily", "--once", key, "false"]
        assert subprocess.run(job, env=cluster.environment, check=False).returncode == code
    lease = {"metadata": {"name": part}, "spec": {"holderIdentity": "pod", "leaseDurationSeconds": 86_400}}
    lease = write_lease(cluster, LEASES, lease, "POST")
    wait_until(lambda: len(holds(cluster, part)) == SHARDS, "the member owns all shards")
    return lease, member


def check_once(cluster, part):
    for key, output in [("monday", ""), ('a "quoted" ü', ""), ("tuesday", "ran\n")]:
        assert cluster.run("lock", f"{part}/daily", "--once", key, "echo", "ran") == output, key


def check_lease(cluster, part, lease):
    """The holder renews its Lease with the version that it got from the release, and then gives it up."""
    renewed = write_lease(cluster, f"{LEASES}/{part}", lease, "PUT")
    assert renewed["spec"]["holderIdentity"] == "pod"
    assert renewed["metadata"]["resourceVersion"] == lease["metadata"]["resourceVersion"]
    renewed["spec"]["holderIdentity"] = ""
    write_lease(cluster, f"{LEASES}/{part}", renewed, "PUT")
    assert not cluster.lock(f"kube/stored/{part}")["held"]


def check_shards(cluster, part):
    """A new member joins the stored group, and takes over when the stored member's session ends."""
    stored = holds(cluster, part)
    highest = max(hold["token"] for hold in stored)
    with join(cluster, part) as member:
        try:
            wait_until(lambda: cluster.lock(f"{part}/group/shards")["queue"], "the new member asks for its share")
            for session in {hold["holders"][0]["session"] for hold in stored}:
                cluster.call("end_session", session=session, lock_delay_ms=0)
            wait_until(lambda: any(hold["token"] > highest for hold in holds(cluster, part)), "the new member owns shards")
        finally:
            member.terminate()
