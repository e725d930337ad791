"""Runs the scenarios that every client must pass, against three real nodes with TLS. README.md explains actors."""

import argparse
import signal
import sys
import time
import traceback

# Each import adds its scenarios.
import locking  # noqa: F401
import failures  # noqa: F401
import security  # noqa: F401
from cluster import Cluster
from scenario import SCENARIOS, Test


def passes(play, cluster, command):
    name, began = play.__name__, time.monotonic()
    with Test(name, cluster, command) as test:
        try:
            cluster.wait_ready()
            play(test)
        except Exception:
            print(f"FAILED  {name}\n{traceback.format_exc()}{test.cluster.logs()}\n", flush=True)
            return False
    print(f"ok      {name} ({time.monotonic() - began:.1f} s)", flush=True)
    return True


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", metavar="TEXT", help="run only scenarios whose names contain this; repeatable")
    parser.add_argument("actor", nargs="+", help="the command that starts the actor")
    arguments = parser.parse_args()
    chosen = [play for play in SCENARIOS if any(text in play.__name__ for text in arguments.only or [""])]
    if not chosen:
        parser.error("no scenario has such a name")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Cluster() as cluster:
        passed = sum(passes(play, cluster, arguments.actor) for play in chosen)
    print(f"{passed} passed, {len(chosen) - passed} failed")
    sys.exit(passed < len(chosen))


if __name__ == "__main__":
    main()
