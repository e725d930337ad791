#!/usr/bin/env python3
"""Compares the speed of builds of Palisade: finds differences of 5 % in four rounds, also on a busy machine.

    ./pair.py BUILD BUILD ... [--workloads w1] [--tasks 64,256] [--secs 8] [--rounds 4] [--data data]

Each BUILD is a folder with the programs `palisade` and `bench-peers` of one commit. The first build is the baseline.
To measure an HTTP client instead of the Rust client, add a link `driver` to a program that drivers/build has written.
A file `environment` can hold settings for the nodes, such as PALISADE_IO_THREADS=1.

All builds start their workloads (w1, its variants, w2 or w5) at the same time. Each build has its own network
namespace, because all use the same ports. Only one build runs at any moment: the others are stopped with SIGSTOP, and after 45 ms
it is the next build's turn. So whatever slows the machine down affects all builds alike. Every rate is lower than that of a build
that runs alone; only the ratios count. Needs root, to create the namespaces and to raise priorities.
"""
import argparse
import json
import math
import os
import pathlib
import signal
import statistics
import subprocess
import time

TURN = 0.045  # seconds; short enough that a stopped cluster doesn't start an election when it continues
START = 2.5  # seconds until the clusters have elected their leaders; no build is stopped before that


def tree(root):
    """Returns a process and all its descendants."""
    found = [root]
    for pid in found:
        for children in pathlib.Path(f"/proc/{pid}/task").glob("*/children"):
            try:
                found += map(int, children.read_text().split())
            except OSError:
                pass  # the thread has ended
    return found


def send(pids, number):
    for pid in pids:
        try:
            os.kill(pid, number)
        except ProcessLookupError:
            pass


def take_turns(running):
    """Lets one process tree run at a time, until all have ended.

    A tree that has ended keeps its turn, so the remaining trees don't get more time than before.
    """
    time.sleep(START)
    trees, scanned = [], 0
    while any(process.poll() is None for process in running):
        if time.monotonic() - scanned > 1:
            # Look for new processes once a second. Stop all builds first, or the running one would get a longer turn.
            send([pid for pids in trees for pid in pids], signal.SIGSTOP)
            trees = [tree(process.pid) for process in running]
            scanned = time.monotonic()
        for turn, pids in enumerate(trees):
            send([pid for other in trees if other is not pids for pid in other], signal.SIGSTOP)
            if running[turn].poll() is None:
                send(pids, signal.SIGCONT)
            time.sleep(TURN)


def measure(builds, options, number):
    """Runs one round. Returns for each build its results by workload and number of tasks."""
    running, results = [], []
    for at, build in enumerate(builds):
        data = pathlib.Path(options.data, f"pair{at}").absolute()
        data.mkdir(parents=True, exist_ok=True)
        out = data / "results"
        out.unlink(missing_ok=True)
        results.append(out)
        command = [build / "bench-peers", "suite", "--backend=palisade", f"--workloads={options.workloads}",
                   f"--concs={options.tasks}", f"--checks={options.tasks}",
                   f"--secs={options.secs}", f"--round={number}", f"--palisade={build / 'palisade'}", f"--data={data}", f"--out={out}"]
        if (build / "driver").exists():
            command.append(f"--driver={build / 'driver'}")
        if (build / "environment").exists():
            command = ["env", *(build / "environment").read_text().split(), *command]
        # The high priority keeps other programs on the machine from disturbing the measurement.
        wrapper = ["nice", "-n", "-15", "unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
        with open(data / "log", "w") as log:
            running.append(subprocess.Popen(wrapper + command, stdout=log, stderr=log, start_new_session=True))
    try:
        take_turns(running)
    finally:
        for process in running:
            if process.poll() is None:
                send(tree(process.pid), signal.SIGKILL)
    lines = [[json.loads(line) for line in out.read_text().splitlines()] for out in results]
    for build in lines:
        for line in build:
            if "failed" in line:
                raise SystemExit(f"a measurement failed: {line['failed']}")
    return [{f"{line['workload']}, {line['tasks']}": line["m"] for line in build if "m" in line} for build in lines]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("builds", nargs="+", type=lambda path: pathlib.Path(path).absolute())
    parser.add_argument("--workloads", default="w1")
    parser.add_argument("--tasks", default="64,256")
    parser.add_argument("--secs", type=float, default=8)
    parser.add_argument("--rounds", type=int, default=4)
    parser.add_argument("--data", default="data", help="folder on a real disk")
    options = parser.parse_args()
    # Give this script real-time priority, so that it switches builds on time on a busy machine. The builds don't inherit it.
    os.sched_setscheduler(0, os.SCHED_FIFO | os.SCHED_RESET_ON_FORK, os.sched_param(5))
    rounds = []
    for number in range(1, options.rounds + 1):
        rounds.append(measure(options.builds, options, number))
        print(f"round {number}:", *(f"{tasks} tasks {[round(build[tasks]['rate']) for build in rounds[-1]]}/s"
                                    for tasks in rounds[-1][0]), flush=True)
    print("\n| build | workload, tasks | cycles/s | server CPU per cycle | that of the leader's request thread | its µs |\n|---|---|---|---|---|---|")
    for at, build in enumerate(options.builds[1:], 1):
        for tasks in rounds[0][0]:
            cells = []
            for name in ["rate", "srv_cpu_per_1k", "thread_cpu_per_1k"]:
                # The load generators of earlier commits don't measure the thread.
                ratios = [measured[at][tasks].get(name, math.nan) / measured[0][tasks].get(name, math.nan) for measured in rounds]
                cells.append(f"{statistics.median(ratios):.3f} ({min(ratios):.3f}–{max(ratios):.3f})")
            thread = statistics.median(measured[at][tasks].get("thread_cpu_per_1k", math.nan) for measured in rounds)
            cells.append(f"{thread * 1000:.1f}")
            print(f"| {build.name} | {tasks} | {' | '.join(cells)} |")


if __name__ == "__main__":
    main()
