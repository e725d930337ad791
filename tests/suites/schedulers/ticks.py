"""Checks that three schedulers run each of 100 ticks exactly once. The argument is the folder with the built programs."""

import contextlib
import os
import signal
import subprocess
import sys
from collections import Counter
from pathlib import Path

from cluster import Cluster, wait_until

TICKS = 100
TICK_SECONDS = 2
BUILT = Path(sys.argv[1])
# Go doesn't read the time through the C library, so faketime can't change its clock.
SCHEDULERS = {
    "go": [BUILT / "scheduler"],
    "python": ["faketime", "-f", "-2s", "/usr/bin/python3", "scheduler.py"],
    "java": ["faketime", "-f", "-4s", "java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Scheduler"],
}
EXAMPLES = {"example-1": [BUILT / "example"], "example-2": [BUILT / "example"]}


def start(stack, cluster, name, command):
    output = stack.enter_context((BUILT / f"{name}.log").open("w"))
    environment = cluster.environment | {"FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"}
    process = stack.enter_context(subprocess.Popen(command, env=environment, stdout=output, start_new_session=True))
    # faketime runs the program as its child.
    stack.callback(os.killpg, process.pid, signal.SIGKILL)


def lines_of(name):
    return [line.split() for line in (BUILT / f"{name}.log").read_text().split("\n")[:-1]]


def latest_tick(name):
    return max((int(tick) for _, tick in lines_of(name)), default=0)


def wait_for_tick(tick):
    wait_until(lambda: all(latest_tick(name) >= tick for name in SCHEDULERS), f"all are at tick {tick}", TICKS * TICK_SECONDS)


def run_schedulers():
    """Returns the ticks during which all schedulers were running."""
    with Cluster(has_fast_timers=True) as cluster, contextlib.ExitStack() as stack:
        for name, command in (SCHEDULERS | EXAMPLES).items():
            start(stack, cluster, name, command)
        wait_for_tick(1)
        first = latest_tick("go") + 3
        wait_for_tick(first + TICKS // 2)
        leader = cluster.leader()
        cluster.kill(leader)
        wait_for_tick(first + TICKS + 3)
        assert cluster.leader() != leader
    return range(first, first + TICKS)


def main():
    ticks = run_schedulers()
    runs = {name: [int(tick) for result, tick in lines_of(name) if result == "ran" and int(tick) in ticks] for name in SCHEDULERS}
    counts = Counter(tick for own in runs.values() for tick in own)
    wrong = {tick: counts[tick] for tick in ticks if counts[tick] != 1}
    assert not wrong, f"these ticks have not run exactly once: {wrong}"
    assert all(runs.values()), f"a scheduler has run no tick: {runs}"
    reports = Counter(line[1] for name in EXAMPLES for line in lines_of(name))
    assert set(reports.values()) == {1}, f"the example has not written each report once: {reports}"
    print(f"{TICKS} ticks ran once each:", {name: len(own) for name, own in runs.items()})


if __name__ == "__main__":
    main()
