"""Runs the workload, causes the events of a cluster's life, and samples what each node uses."""

import contextlib
import json
import shutil
import signal
import sys
import tempfile
import time

import growth
from cluster import NODES, Cluster, wait_until
from workload import Workload

SAMPLE_SECONDS = 2
# The run is divided into this many steps, which are minutes at the default length. Each step ends with a change of the leader.
STEPS = 60
SNAPSHOTS_PER_HOUR_MIN = 10


def replace_node(cluster, _workload):
    cluster.kill(2)
    shutil.rmtree(cluster.data / "n3")
    cluster.start(2)
    cluster.run("status", "--wait-ready", "--timeout", "100s")


def rotate_key(cluster, workload):
    """Follows docs/secure/key-rotation.md."""
    old_keys = key_ids(cluster)
    for step in 1, 2, 3:
        wait_until(lambda: succeeds(cluster, "key", "rotate", cluster.key), f"step {step} of the rotation is allowed", 120)
        # The nodes reload the file within 2 s.
        time.sleep(5)
        if step == 2:
            cluster.run("access", "renew", "worker", "--overlap", "0s", "--save", workload.context)
            renew_root(cluster)
    wait_until(lambda: not key_ids(cluster) & old_keys, "no node accepts the old key")


def key_ids(cluster):
    return {key for node in cluster.call("get_status")["nodes"] for key in node["key_ids"]}


def succeeds(cluster, *arguments):
    try:
        cluster.run(*arguments)
    except RuntimeError as error:
        print(error)
        return False
    return True


def renew_root(cluster):
    renewed = cluster.folder / "renewed.json"
    cluster.run("context", "new", renewed, "--key", cluster.key, "--endpoints", ",".join(cluster.endpoints))
    root = json.loads(renewed.read_text())
    cluster.tls.load_verify_locations(cadata=root["authority"])
    cluster.root = root
    renewed.replace(cluster.context)


# Both come early, so that the new node has reached its working size before the last half of the run.
EVENTS = {2: replace_node, 5: rotate_key}


def change_leader(cluster, step):
    """Gives each node the same share of the work. No node restarts, because that would hide its leaks."""
    if step % 6 == 0:
        with cluster.frozen(cluster.leader()):
            time.sleep(3)
    wait_until(lambda: succeeds(cluster, "admin", "move-leader", f"n{step % 3 + 1}"), "the leader changes")


def age(cluster, workload, minutes):
    """Returns the samples of each node."""
    samples, start = [[] for _ in NODES], time.monotonic()
    for step in range(1, STEPS + 1):
        while (progress := (time.monotonic() - start) / (60 * minutes)) < step / STEPS:
            for node in NODES:
                assert cluster.process(node).poll() is None, f"n{node + 1} has exited:\n{cluster.logs()}"
                samples[node].append(growth.measure(cluster.process(node).pid, cluster.data / f"n{node + 1}", progress))
            time.sleep(SAMPLE_SECONDS)
        print(f"{step:2}/{STEPS}", *(f"n{node + 1}: {samples[node][-1]}" for node in NODES), sep="   ")
        workload.check_safety()
        if step in EVENTS:
            EVENTS[step](cluster, workload)
        change_leader(cluster, step)
    return samples


def check_coverage(samples, minutes):
    """Returns the reasons why a node's samples prove too little."""
    snapshots = len({sample.newest_snapshot for sample in samples} - {None})
    print(f"    snapshots: {snapshots}")
    return [f"it took only {snapshots} snapshots"] if snapshots < SNAPSHOTS_PER_HOUR_MIN * minutes / 60 else []


def check_node(cluster, node, samples, minutes):
    print(f"n{node + 1}:")
    problems = growth.check(samples) + check_coverage(samples, minutes)
    if "panicked at" in (cluster.folder / f"n{node + 1}.log").read_text():
        problems.append("it has logged a panic")
    return [f"n{node + 1}: {problem}" for problem in problems]


@contextlib.contextmanager
def keeping_logs_of_a_failure(cluster):
    try:
        yield
    except Exception:
        kept = tempfile.mkdtemp(prefix="palisade-aging-")
        for log in cluster.folder.glob("n?.log"):
            shutil.copy(log, kept)
        print(f"FAILED. The logs of the nodes are in {kept}")
        raise


def main():
    minutes = float(sys.argv[1]) if len(sys.argv) > 1 else 60
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # The nodes keep the default options, because the documented limit on disk use applies only to those.
    cluster = Cluster(is_on_disk=True, has_fast_timers=True)
    with cluster, keeping_logs_of_a_failure(cluster), Workload(cluster) as workload:
        samples = age(cluster, workload, minutes)
        problems = workload.finish()
        for node in NODES:
            problems += check_node(cluster, node, samples[node], minutes)
        assert not problems, "\n".join(problems)


if __name__ == "__main__":
    main()
