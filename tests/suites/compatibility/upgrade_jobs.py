"""Reruns a release's job loops at each stage of a rolling upgrade, an hour apart on the nodes' wall clock."""

import glob
import subprocess
import time

from cluster import NODES, PROGRAM

KEYS = {"days": "2027-01-01/{}", "months": "shop{}-202701", "times": "19{:02}01"}
# The numbers of keys that run again. Of 34 keys, two have left the record, and a time of day may recur.
REPEATS = {"days": 0, "months": 0, "times": 2}
# The nodes hash a table of up to 64 KiB at every multiple of this log index. The interval doubles with the size.
HASH_INTERVAL = 4096


def run_loops(cluster, cli):
    def run(job, number):
        command = [cli, "--quiet", "lock", job, "--once", KEYS[job].format(number), "--", "echo", "ran"]
        return subprocess.check_output(command, env=cluster.environment, text=True)

    return {job: [run(job, number) for number in range(34)].count("ran\n") for job in KEYS}


def compare_hashes(cluster):
    """Writes enough entries for the nodes to compare their tables, which stay below 128 KiB without a history."""

    def last_token():
        return cluster.call("backup", cursor="")["header"]["last_token"]

    target = last_token() + 2 * HASH_INTERVAL
    while last_token() < target:
        cluster.run("bench", "grant", "--tasks", "32", "--duration", "2s")
    # A node asks for the others' hashes after a second.
    time.sleep(3)
    assert "different lock table" not in "".join(path.read_text() for path in cluster.folder.glob("*.log"))
    assert all(cluster.process(node).poll() is None for node in NODES)


def keep_keys(release, cluster, restart):
    old, clock = cluster.programs[0], cluster.folder / "clock"
    clock.write_text("+0")
    [library] = glob.glob("/usr/lib/*/faketime/libfaketimeMT.so.1")
    cluster.launcher = ["env", f"LD_PRELOAD={library}", f"FAKETIME_TIMESTAMP_FILE={clock}", "FAKETIME_CACHE_DURATION=1"]
    cluster.launcher += ["FAKETIME_DONT_FAKE_MONOTONIC=1", "FAKETIME_FORCE_MONOTONIC_FIX=0"]

    def check(hour):
        clock.with_suffix(".new").write_text(f"+{hour}h")
        clock.with_suffix(".new").replace(clock)
        time.sleep(2)
        repeats = run_loops(cluster, old)
        assert repeats == REPEATS, (hour, repeats)
        compare_hashes(cluster)

    with cluster:
        cluster.call("set_settings", settings={"history_others_max": 10})
        assert run_loops(cluster, old) == dict.fromkeys(KEYS, 34)
        # The new program leads two old nodes, and then an old node leads two new ones.
        for node, leader in [(0, "n1"), (1, "n3"), (2, "n2")]:
            restart(cluster, node, PROGRAM)
            cluster.call("move_leader", name=leader)
            check(node + 1)
        cluster.run("admin", "upgrade")
        check(4)
    print(f"upgraded {release}: the jobs have kept their keys, and the state hashes agree", flush=True)
