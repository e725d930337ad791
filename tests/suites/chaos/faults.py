"""The faults. Each function causes one, ends it again, and returns whether there is evidence that it has struck.

The arguments are the `Trial`, the `Fault` from the schedule, and the number of the target node.
"""

import concurrent.futures
import contextlib
import errno
import os
import random
import shutil
import signal
import subprocess
import time
from pathlib import Path

import corruption
import fake_clock
import network
from cluster import NODES, PROGRAM

# A fault ends after this time even if it hasn't struck, because another fault may be in its way. It is then repeated alone.
STRIKE_SECONDS = 20
# The load usually fills the spare segments of a node in less than this time.
SPARE_SECONDS = 8
# In seconds: a little more than a lease, an hour, and ten years.
CLOCK_JUMPS = [10, 3600, 10 * 365 * 86_400]


def last(trial, fault, has_struck):
    """Waits for the fault's duration, and then until it has struck."""
    time.sleep(fault.seconds)
    return trial.happens(has_struck, STRIKE_SECONDS)


def kill_node(trial, fault, node):
    with trial.nodes.dying(node):
        time.sleep(fault.seconds)
    trial.nodes.start(node)
    return True


def freeze_node(trial, fault, node):
    with trial.nodes.frozen(node):
        return last(trial, fault, lambda: is_stopped(trial.nodes.pid(node)))


def is_stopped(pid):
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "T"


def replace_node(trial, fault, node):
    """Starts a node again with its old name and an empty data directory, and waits until it has become a voter."""
    with trial.nodes.dying(node):
        time.sleep(fault.seconds / 4)
    return start_empty(trial, node)


def start_empty(trial, node):
    shutil.rmtree(trial.nodes.data_of(node))
    trial.nodes.disks[node].commit_journal()
    trial.nodes.forget_segments(node)
    trial.nodes.start(node)
    after = trial.wait_until(trial.nodes.find_healthy, f"the new n{node + 1} becomes a voter")
    return {voter["id"] for voter in after["nodes"]} != {voter["id"] for voter in trial.status["nodes"]}


def corrupt_file(trial, fault, node):
    """Damages files of a killed node until it refuses to start, and then replaces it as the manual says.

    Damage can hit bytes that are no longer in use, and the node then continues. It must notice damage in its newest snapshot.
    """
    chance, nodes = random.Random(fault.seed), trial.nodes
    trial.wait_until(lambda: corruption.snapshots(nodes.data_of(node)), f"n{node + 1} has a snapshot")
    for choose in corruption.choose_log_file, corruption.choose_log_file, corruption.choose_newest_snapshot:
        with nodes.dying(node):
            pass
        what = corruption.damage(choose(nodes.data_of(node), chance), chance)
        trial.note(f"has {what}")
        if has_refused_its_data(trial, node):
            return start_empty(trial, node)
    raise AssertionError(f"n{node + 1} has started, although the test has {what}")


def has_refused_its_data(trial, node):
    """Starts a node, and waits until it is a healthy voter or has exited."""
    nodes, start = trial.nodes, trial.nodes.log_of(node).stat().st_size
    with nodes.allowed_to_exit(node):
        nodes.start(node)
        trial.wait_until(lambda: nodes.has_exited(node) or nodes.find_healthy(), f"n{node + 1} joins or exits")
        if not nodes.has_exited(node):
            return False
        nodes.kill(node)
    said = nodes.log_of(node).read_bytes()[start:].decode()
    assert "is damaged" in said, f"n{node + 1} has exited without naming the damage:\n{said}"
    if "sled could not read it" in said:
        # The node has caught a panic of sled, which mustn't count as one of its own.
        trial.note(said)
        os.truncate(nodes.log_of(node), start)
    return True


def jump_clock(trial, fault, node):
    """Moves a node's wall clock forward or backward, and later sets it right, which is a jump in the other direction."""
    chance, nodes = random.Random(fault.seed), trial.nodes
    offset = chance.choice(CLOCK_JUMPS) * chance.choice([1, -1])

    def has_struck():
        problems = nodes.request(node, "/v1/get_status")[1].get("problems", [])
        return any(problem["code"] == "clock_offset" for problem in problems)

    fake_clock.set_offset(nodes.clock_of(node), offset)
    try:
        return last(trial, fault, has_struck)
    finally:
        fake_clock.set_offset(nodes.clock_of(node), 0)


def switch_release(trial, fault, node):
    """Kills a node, and starts it as the other release. Both releases stay in the cluster."""
    nodes = trial.nodes
    if nodes.programs.count(nodes.programs[node]) == 1:
        node = (node + 1) % len(NODES)
    with nodes.dying(node):
        time.sleep(fault.seconds)
    nodes.programs[node] = nodes.setup.previous if nodes.programs[node] == PROGRAM else PROGRAM
    nodes.start(node)
    status = trial.wait_until(nodes.find_healthy, f"n{node + 1} joins as {nodes.programs[node]}")
    return len({(each["version"], each["commit"]) for each in status["nodes"]}) == 2


def slow_disk(trial, fault, node):
    """Delays each flush by a time that is either below or far above the election timeout."""
    calls, delay = "fsync,fdatasync,pwritev2", random.Random(fault.seed).choice(["50ms", "200ms", "1500ms"])
    output = trial.folder / "slow-disk.strace"
    output.write_text("")
    options = ["-f", "-qq", "-o", output, "-e", f"trace={calls}", "-e", f"inject={calls}:delay_enter={delay}"]
    with subprocess.Popen(["strace", *options, "-p", str(trial.nodes.pid(node))]) as strace:
        try:
            return last(trial, fault, lambda: "(DELAYED)" in output.read_text())
        finally:
            strace.terminate()


def fill_disk(trial, fault, node):
    with trial.nodes.short_of_space(node):
        return take_free_space(trial, fault, node)


def take_free_space(trial, fault, node):
    """Takes all free space of the node's disk, until the node has logged that a write has failed."""
    log, junk = trial.nodes.log_of(node), trial.nodes.disks[node].path / "junk"
    start = log.stat().st_size

    def has_logged(text):
        # Each call fills the disk again, because the node frees space when it deletes a file.
        size = 256 << 20
        while size >= 1024:
            try:
                os.posix_fallocate(file.fileno(), os.fstat(file.fileno()).st_size, size)
            except OSError as error:
                if error.errno != errno.ENOSPC:
                    raise
                size //= 2
        return text in log.read_bytes()[start:]

    try:
        with junk.open("wb") as file:
            # Snapshots fail first. Half of the faults continue until the log has no room either.
            trial.happens(lambda: has_logged(b"the disk is full"), random.Random(fault.seed).choice([0, SPARE_SECONDS]))
            return last(trial, fault, lambda: has_logged(b"No space left on device"))
    finally:
        junk.unlink()
        # ext4 reuses the blocks only after it has stored the deletion.
        folder = os.open(junk.parent, os.O_RDONLY)
        os.fsync(folder)
        os.close(folder)


def cut_power(trial, fault, *nodes):
    """Makes the nodes lose all that they haven't flushed. A file that was never flushed must show the loss on each disk."""
    disks, chance = [trial.nodes.disks[node] for node in nodes], random.Random(fault.seed)
    # The signal comes first. Otherwise a node could still act on the result of a flush that the cut has interrupted.
    with trial.nodes.dying(*nodes):
        for disk in disks:
            if chance.random() < 0.5:
                disk.commit_journal()
            (disk.path / "control").write_text("never synced")
            disk.cut_power()
    time.sleep(fault.seconds)
    has_struck = True
    for node, disk in zip(nodes, disks, strict=True):
        trial.nodes.remount(node)
        control = disk.path / "control"
        has_struck &= not control.exists() or not control.read_text()
        # ext4 would write the data at once if the next cut replaced this file.
        control.unlink(missing_ok=True)
        trial.nodes.start(node)
    return has_struck


def cut_all_power(trial, fault, _node):
    return cut_power(trial, fault, *NODES)


def drop(trial, fault, rules):
    with network.dropped(rules) as count:
        return last(trial, fault, count)


def link(trial, source, target):
    return network.sent_by(trial.nodes.groups[source], trial.nodes.peers[target])


def isolate_node(trial, fault, node):
    """Separates a node from the other nodes. Clients still reach it."""
    return drop(trial, fault, [link(trial, *pair) for other in NODES if other != node for pair in [(node, other), (other, node)]])


def cut_link(trial, fault, node):
    """Separates the leader from one follower, in one direction or in both. Both still reach the third node."""
    chance = random.Random(fault.seed)
    follower = trial.roles[chance.choice([1, 2])] if node == trial.roles[0] else node
    pairs = [(trial.roles[0], follower), (follower, trial.roles[0])]
    return drop(trial, fault, [link(trial, *pair) for pair in pairs[: chance.choice([1, 2])]])


def stall_connections(trial, fault, node):
    """Drops all packets of the open connections to a node, like a NAT that has lost its table. New connections work."""

    def find():
        return network.connections_to([trial.nodes.endpoints[node], trial.nodes.peers[node]])

    return drop(trial, fault, trial.happens(find, STRIKE_SECONDS) or [])


def interrupt_holder(trial, fault, interruption):
    """Interrupts a holder of the shared set after it has checked its lock, until a newer holder has written to the set.

    `interruption` returns a context manager for a client and its grant. Afterwards the old holder's write arrives.
    """
    client, result = trial.clients[fault.language], concurrent.futures.Future()

    def interrupt(grant, is_overtaken):
        with interruption(client, grant) as meanwhile:
            trial.wait_until(lambda: meanwhile() and is_overtaken(), f"another client takes the lock from {client.name}")
        result.set_result(True)

    client.interruptions.put(interrupt)
    trial.wait_until(result.done, f"{client.name} gets the lock of the shared set, and loses it")
    return True


def freeze_holder(trial, fault, _node):
    @contextlib.contextmanager
    def frozen(_client, grant):
        grant.actor.process.send_signal(signal.SIGSTOP)
        try:
            yield lambda: is_stopped(grant.actor.process.pid)
        finally:
            grant.actor.process.send_signal(signal.SIGCONT)

    return interrupt_holder(trial, fault, frozen)


def kill_holder(trial, fault, _node):
    @contextlib.contextmanager
    def killed(client, _grant):
        client.restart()
        yield lambda: True

    return interrupt_holder(trial, fault, killed)


def isolate_holder(trial, fault, _node):
    """The client keeps running, so it must notice on its own that its lease ends."""

    @contextlib.contextmanager
    def isolated(client, grant):
        with network.dropped([network.sent_by(client.group)]) as count:
            yield lambda: not client.check(grant) and count()

    return interrupt_holder(trial, fault, isolated)
