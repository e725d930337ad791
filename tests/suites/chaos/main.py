"""Plays the runs of the suite, and reports them. Start it with the script `run`, which provides the namespaces.

    run [--release-build] [--previous PROGRAM] [fenced] [sled] [mixed] [control] [rollback]      [default: all]

`fenced` plays the runs whose shared set has a fence. `sled` plays every fourth of them again with the engine `sled`, and `mixed`
plays another fourth on a cluster of two releases, if --previous names a build of the older one. `control` plays one short run
without a fence, which must lose updates. `rollback` restores all disks, two and one from older images.

Pass --release-build if PALISADE_BIN is one. It writes no trace of its entries, so the checker compares only what the clients and
the fence have seen. Its wall clock doesn't jump, because a static binary ignores preloaded libraries.

    PALISADE_CHAOS_RUNS     the number of runs of the kind `fenced` [default: 1]
    PALISADE_POWER_CUTS     the number of power failures of all nodes, which these runs share [default: 5]
    PALISADE_CHAOS_SEED     the seed of the first run; each further run adds 1 [default: random]

A seed repeats the faults, their order and their targets. The timing of real processes differs each time.
"""

import argparse
import collections
import math
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

import rollback
import schedule
from cluster import PROGRAM, memory_folder, release_ports
from nodes import Setup
from trial import Trial

# More power failures would make a history too long for the checker, so they go to further runs.
CUTS_PER_RUN_MAX = 25
KINDS = ["fenced", "sled", "mixed", "control", "rollback"]


def play(options, kind, seed, cuts, totals):
    """Plays one run, and returns whether it has passed. The folder of a failed run stays."""
    engine = "sled" if kind == "sled" else "segments"
    setup = Setup(engine, is_debug_build=not options.release_build, previous=options.previous if kind == "mixed" else None)
    rounds = schedule.draw_control(seed) if kind == "control" else schedule.draw(seed, cuts, setup)
    # The folder is in memory, because on a busy disk one fsync can outlast a lease.
    with tempfile.TemporaryDirectory(prefix="palisade-chaos-", dir=memory_folder()) as temporary:
        trial, start = Trial(Path(temporary), options.actors, seed, setup, has_fence=kind != "control"), time.monotonic()
        try:
            summary = rollback.play(trial.folder, setup) if kind == "rollback" else trial.play(rounds)
        except Exception:
            traceback.print_exc()
            kept = tempfile.mkdtemp(prefix=f"palisade-chaos-{seed}-")
            subprocess.run(["cp", "--archive", "--sparse=always", f"{temporary}/.", kept], check=True)
            print(f"FAILED: {kind} run with seed {seed}. Its logs, history and disks are in {kept}. To replay it, run as root:")
            print(f"    PALISADE_CHAOS_SEED={seed} PALISADE_POWER_CUTS={cuts} {replay_command(setup, kind)}")
            return False
        finally:
            totals.update(trial.struck)
            release_ports()
    print(f"{kind} run with seed {seed}, {time.monotonic() - start:.0f} s: {summary}")
    return True


def replay_command(setup, kind):
    words = ["tests/suites/chaos/run", kind]
    if not setup.is_debug_build:
        words = [f"PALISADE_BIN={PROGRAM}", *words, "--release-build"]
    return " ".join([*words, f"--previous={setup.previous}"] if setup.previous else words)


def read_options():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("actors", type=Path)
    parser.add_argument("kinds", nargs="*")
    parser.add_argument("--release-build", action="store_true")
    parser.add_argument("--previous", type=Path)
    options = parser.parse_intermixed_args()
    possible = [kind for kind in KINDS if kind != "mixed" or options.previous]
    if not set(options.kinds) <= set(possible):
        parser.error(f"the possible kinds of runs are {possible}")
    options.kinds = options.kinds or possible
    return options


def main():
    options = read_options()
    # The packet filters and mounts must never reach the machine's own namespaces.
    if os.getpid() != 1:
        sys.exit("start this suite with tests/suites/chaos/run")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    sys.stdout.reconfigure(line_buffering=True)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)

    seed = int(os.environ.get("PALISADE_CHAOS_SEED") or random.randrange(10**6))
    cuts = int(os.environ.get("PALISADE_POWER_CUTS") or 5)
    count = max(int(os.environ.get("PALISADE_CHAOS_RUNS") or 1), math.ceil(cuts / CUTS_PER_RUN_MAX))
    runs = [("fenced", seed + number, max(1, (cuts + number) // count)) for number in range(count)]
    runs += [("sled", *run[1:]) for run in runs[::4]] + [("mixed", *run[1:]) for run in runs[::-4]] + [("control", seed, 0)]
    runs += [("rollback", seed, 1)]
    totals = collections.Counter()
    passed = [play(options, *run, totals) for run in runs if run[0] in options.kinds]
    print(f"{sum(passed)} of {len(passed)} runs passed. {totals.total()} faults struck:", dict(sorted(totals.items())))
    return not all(passed)


if __name__ == "__main__":
    sys.exit(main())
