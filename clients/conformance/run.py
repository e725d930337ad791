"""Runs the scenarios that every client must pass, against three real nodes with TLS.

The scenarios control the client through an actor: a small program that reads calls from its standard input (see docs/internals/conformance.md).
"""

import argparse
import signal
import sys
import time
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/support"))

# Each import adds its scenarios.
import locking  # noqa: F401
import failures  # noqa: F401
import checks  # noqa: F401
import concurrent_checks  # noqa: F401
import slow_nodes  # noqa: F401
import security  # noqa: F401
import inputs  # noqa: F401
import proxies  # noqa: F401
import reconnecting  # noqa: F401
import names  # noqa: F401
import many_locks  # noqa: F401
import lock_sets  # noqa: F401
import observers  # noqa: F401
import outages  # noqa: F401
import jobs  # noqa: F401
import releases  # noqa: F401
import random_use  # noqa: F401
from cluster import Cluster
from scenario import SCENARIOS, Skipped, Test


def run_scenario(scenario, cluster, command):
    """Runs one scenario, and prints its result. Returns the report of its failure, or `None`."""
    name, began = scenario.__name__, time.monotonic()
    with Test(name, cluster, command) as test:
        try:
            cluster.wait_ready()
            scenario(test)
        except Skipped as reason:
            print(f"skipped {name}: {reason}", flush=True)
            return None
        except Exception:
            report = f"FAILED  {name}\n{traceback.format_exc()}"
            print(f"{report}{test.cluster.logs()}\n", flush=True)
            return report
    print(f"ok      {name} ({time.monotonic() - began:.1f} s)", flush=True)
    return None


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", action="append", metavar="TEXT", help="run only scenarios whose names contain this; repeatable")
    parser.add_argument("--skip", nargs="+", default=[], metavar="MODULE", help="leave out the scenarios of these modules")
    parser.add_argument("actor", nargs="+", help="the command that starts the actor")
    arguments = parser.parse_args()
    chosen = [scenario for scenario in SCENARIOS if any(text in scenario.__name__ for text in arguments.only or [""])]
    chosen = [scenario for scenario in chosen if scenario.__module__ not in arguments.skip]
    if not chosen:
        parser.error("no scenario has such a name")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with Cluster(has_fast_timers=True) as cluster:
        reports = [report for scenario in chosen if (report := run_scenario(scenario, cluster, arguments.actor))]
    # The end of the output must be enough to understand a failure.
    print(*reports, f"{len(chosen) - len(reports)} passed, {len(reports)} failed", sep="\n")
    sys.exit(bool(reports))


if __name__ == "__main__":
    main()
