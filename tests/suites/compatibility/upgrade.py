"""Upgrades a real build of the last release to the tested program, one node after another and under load.

The release also restores a backup of the tested program, and its clients run against that program.

    tests/suites/compatibility/run --upgrade [--release-build]

--release-build leaves out the job keys, which need a preloaded library that a static binary ignores, and the release's clients.
"""

import argparse
import contextlib
import json
import operator
import shutil
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import released_clients
import stored
import upgrade_jobs
from cluster import NODES, PROGRAM, Cluster, wait_until
from releases import LAST, build, source

HELD_BY_COMMANDS, HELD_BY_PYTHON, TAKING_TURNS = 5, 20, 4
# Holds locks until its standard input ends. The release of a lock that was lost raises an error.
PYTHON_HOLDER = f"""
import contextlib, sys, palisade_locks
client = palisade_locks.connect()
with contextlib.ExitStack() as stack:
    locks = [stack.enter_context(client.lock(f"held/python-{{number}}")) for number in range({HELD_BY_PYTHON})]
    sys.stdin.read()
    for held in locks:
        held.check()
"""
# Takes one lock again and again. The two lines of one turn would be apart if two workers held the lock at once.
WORKER = """
until [ -e stop ]; do
    "$0" -q lock turns -- sh -c 'echo $PALISADE_TOKEN >> turns; sleep 0.02; echo $PALISADE_TOKEN >> turns'
done
"""


class Load(contextlib.ExitStack):
    """Clients of a release that hold locks, take turns on one lock, and acquire locks as fast as they can."""

    def __init__(self, cluster, release, program):
        super().__init__()
        self.cluster, self.program, self.turns = cluster, program, cluster.folder / "turns"
        self.turns.touch()
        self.clients = [self.start(program, "-q", "lock", f"held/{number}", "cat") for number in range(HELD_BY_COMMANDS)]
        self.clients.append(self.start(sys.executable, "-c", PYTHON_HOLDER, PYTHONPATH=source(release) / "clients/python"))
        self.clients += [self.start("sh", "-ec", WORKER, program) for _ in range(TAKING_TURNS)]
        wait_until(lambda: len(self.holders()) == HELD_BY_COMMANDS + HELD_BY_PYTHON, "all locks are held")
        self.held, self.grants = self.holders(), 0

    def start(self, *command, **variables):
        options = {"cwd": self.cluster.folder, "env": self.cluster.environment | variables, "text": True}
        process = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **options))
        self.callback(process.kill)
        return process

    def holders(self):
        return {lock["name"]: lock["token"] for lock in self.cluster.call("list_locks", prefix="held/")["locks"]}

    @contextlib.contextmanager
    def busy(self):
        """Runs the benchmark during the block, and for longer than a lease. It checks each grant that it gets."""
        bench = self.start(self.program, "-o", "json", "bench", "grant", "--tasks", "16", "--duration", "12s")
        wait_until(lambda: self.cluster.call("list_locks", prefix=f"bench/{bench.pid}/")["locks"], "there is load")
        yield
        row = json.loads(bench.communicate(timeout=120)[0])["rows"][0]
        assert bench.returncode == 0 and row["wrong"] == 0, row
        self.grants += round(row["per_second"] * 12)
        size = self.turns.stat().st_size
        wait_until(lambda: self.turns.stat().st_size > size, "the workers continue")
        assert self.holders() == self.held, "each holder must keep its lock and its token"

    def finish(self):
        (self.cluster.folder / "stop").touch()
        for client in self.clients:
            client.communicate(timeout=60)
            assert client.returncode == 0, f"{client.args} exited with {client.returncode}"
        tokens = [int(line) for line in self.turns.read_text().split()]
        assert tokens[::2] == tokens[1::2] == sorted(set(tokens)), "turns must not overlap, and their tokens must rise"
        assert self.cluster.call("list_incidents")["incidents"] == []
        return f"{len(self.held)} locks were kept, {len(tokens) // 2} turns, {self.grants} other grants, no incident"


def restart(cluster, node, program, is_killed=False):
    print(f"n{node + 1} {'is killed' if is_killed else 'stops'} and starts as {program}", flush=True)
    if is_killed:
        cluster.kill(node)
    else:
        cluster.stop(node)
    cluster.programs[node] = program
    cluster.start(node)
    cluster.run("status", "--wait-ready", "--timeout", "100s")


def with_release(cluster: Cluster, old: Path, *options: str) -> Cluster:
    """Makes the nodes start as a release, with only these options, and so with the production timers."""
    cluster.programs, cluster.options = [old for _ in NODES], [list(options) for _ in NODES]
    return cluster


def upgrade(release, old, engine):
    # Frequent snapshots make a restarted node fetch one from a leader that runs the other program.
    cluster = with_release(Cluster(), old, "--storage", engine, "--snapshot-count", "500", "--snapshot-catchup-entries", "50")
    with cluster, Load(cluster, release, old) as load:
        # n1 goes back once. Each program leads while the other one follows.
        for node, program, leader in [(0, PROGRAM, 0), (0, old, 1), (0, PROGRAM, 1), (1, PROGRAM, 2), (2, PROGRAM, 0)]:
            with load.busy():
                restart(cluster, node, program, is_killed=node == 1)
                cluster.call("move_leader", name=f"n{leader + 1}")
        with load.busy():
            cluster.run("admin", "upgrade")
        print(f"upgraded {release} with {engine}: {load.finish()}", flush=True)


def past(cluster):
    """Returns the ended holds of one lock, and each incident with its next holder."""
    fields = operator.itemgetter("id", "client", "token", "granted_at_us", "ended", "ended_at_us")
    incidents = cluster.call("list_incidents", prefix="billing")["incidents"]
    next_holders = [(fields(each["lost"]), each["next"]["client"], each["next"]["token"]) for each in incidents]
    return list(map(fields, cluster.call("get_history", lock="billing")["holds"])), next_holders


def keep_history(release, old):
    cluster = with_release(Cluster(), old, "--snapshot-count", "50", "--snapshot-catchup-entries", "5")
    with cluster:
        cluster.call("set_settings", settings={"history_others_max": 100})
        cluster.call("lock", key="0" * 32, lock="billing", client="frozen", ttl_ms=2000, lock_delay_ms=0)
        for _ in range(15):
            cluster.run("-q", "lock", "billing", "true")
        before = past(cluster)
        assert (len(before[0]), len(before[1])) == (16, 1), before
        for node in NODES:
            restart(cluster, node, PROGRAM)
            cluster.call("move_leader", name=f"n{node + 1}")
            assert past(cluster) == before, f"n{node + 1} has lost history"
        cluster.run("admin", "upgrade")
        cluster.run("bench", "grant", "--tasks", "4", "--duration", "3s")
        assert cluster.call("get_history", lock="billing")["others_known_after"] == 0
        restart(cluster, 0, PROGRAM, is_killed=True)
        cluster.call("move_leader", name="n1")
        assert past(cluster) == before, "the benchmark has pushed out holds from before the upgrade"
        print(f"upgraded {release}: the history is whole", flush=True)


def write_backups(old, folder):
    """Fills a cluster of the tested program, saves it with both programs, and removes its nodes. Returns its last token."""
    folder.mkdir()
    stored.write(PROGRAM, stored.ENGINES[0], folder)
    with stored.StoredCluster(PROGRAM, folder) as cluster:
        cluster.run("lock", "scheduled", "--schedule", "@daily", "true")
        cluster.run("lock", "import", "--once", "orders-17.csv", "--keep-keys", "true")
        last_token = cluster.call("lock", key="0" * 32, lock="last")["token"]
        cluster.run("backup", folder / "whole.jsonl")
        subprocess.run([old, "backup", folder / "backup.jsonl"], env=cluster.environment, check=True)
    for node in NODES:
        shutil.rmtree(folder / f"n{node + 1}")
    return last_token


def go_back(release, old, folder, cli, last_token):
    """Takes the way of docs/operate/upgrade.md back to a release, after the cluster version has risen."""
    with with_release(stored.StoredCluster(old, folder), old) as cluster:
        backup = folder / ("backup.jsonl" if cli == old else "whole.jsonl")
        subprocess.run([cli, "admin", "upgrade"], env=cluster.environment, check=True)
        subprocess.run([cli, "restore", backup, "--yes"], env=cluster.environment, check=True)
        assert cluster.call("get_settings")["settings"]["waiters_per_lock_max"] == 500
        for part in stored.PARTS:
            stored.check_checkpoint(cluster, part)
            assert not any(cluster.accepted_by(json.loads((folder / f"{part}-revoked.json").read_text())["token"]))
        assert cluster.call("lock", key="1" * 32, lock="last")["token"] > last_token
    print(f"went back to {release} with a backup", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("--release-build", action="store_true")
    options = parser.parse_args()
    program = build(LAST)
    for engine in stored.ENGINES:
        upgrade(LAST, program, engine)
    keep_history(LAST, program)
    with tempfile.TemporaryDirectory() as temporary:
        written = Path(temporary, "written")
        last_token = write_backups(program, written)
        for number, cli in enumerate([program, PROGRAM]):
            go_back(LAST, program, shutil.copytree(written, Path(temporary, str(number))), cli, last_token)
        if not options.release_build:
            upgrade_jobs.keep_keys(LAST, with_release(Cluster(), program), restart)
            actors = [released_clients.build_actor(language, Path(temporary)) for language in released_clients.LANGUAGES]
            # The scenarios mostly wait, so three clusters fit on two cores.
            with ThreadPoolExecutor(3) as threads:
                print(*threads.map(lambda actor: released_clients.play(actor, released_clients.LONG), actors), sep="\n")
