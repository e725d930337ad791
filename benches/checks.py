#!/usr/bin/env python3
"""Measures how many sequencers per second each client library checks by RPC. RESULTS.md describes the method.

The load comes from the conformance suite's actors. Each round runs all of them in turn, so compare figures within one run.
"""

import argparse
import contextlib
import importlib
import json
import secrets
import statistics
import sys
from collections import defaultdict, deque
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(REPOSITORY / "tests/support"), str(REPOSITORY / "clients/conformance")]

# An import statement would make the type checker find other modules with these names.
Actor = importlib.import_module("actor").Actor
support = importlib.import_module("cluster")

# More than a node caches, so each sequencer has been evicted by the time that it comes up again.
NEW_SEQUENCERS = 80_000
CONCURRENCY = 256
WORKERS = {"single": 1, "cached": CONCURRENCY, "new": CONCURRENCY}


class Target:
    """A cluster with held locks, and one connected client for each actor."""

    def __init__(self, stack: contextlib.ExitStack, program: Path, options: argparse.Namespace) -> None:
        self.cluster = support.Cluster()
        self.cluster.programs = [program] * 3
        stack.enter_context(self.cluster)
        self.cached = self.acquire(CONCURRENCY)
        self.new: deque[str] = deque()
        while "new" in options.loads and len(self.new) < NEW_SEQUENCERS:
            self.new.extend(self.acquire(1_000))
        self.leader = self.cluster.leader()
        first = (self.leader + options.via_follower) % 3
        context = self.cluster.write_context(endpoints=self.cluster.endpoints[first:] + self.cluster.endpoints[:first])
        self.actors = {command: Actor([command], self.cluster.environment, context, ttl=10) for command in options.actors}
        for actor in self.actors.values():
            stack.callback(actor.kill)

    def acquire(self, count: int) -> list[str]:
        """Returns lines for the actors' `flood` call."""
        key = secrets.token_hex(16)
        locks = [{"number": number, "lock": f"orders/{key[:8]}/{number}"} for number in range(1, count + 1)]
        grants = self.cluster.call("batch", key=key, ttl_ms=86_400_000, acquire=locks)["granted"]
        # A session lasts only a minute until its first renewal.
        self.cluster.call("keep_alive", key=key)
        return [f"{locks[grant['number'] - 1]['lock']} {grant['sequencer']}" for grant in grants]

    def request_thread_ns(self) -> int:
        pid = self.cluster.process(self.leader).pid
        return int(Path(f"/proc/{pid}/task/{pid}/schedstat").read_text().split()[0])

    def measure(self, command: str, load: str, seconds: float) -> dict[str, float]:
        file = self.cluster.data / "holds.txt"
        file.write_text("\n".join(self.new if load == "new" else self.cached))
        before = self.request_thread_ns()
        answer = self.actors[command].send("flood", file=str(file), workers=WORKERS[load], duration_ms=int(seconds * 1000)).result()
        spent_us = (self.request_thread_ns() - before) / 1000
        if self.cluster.leader() != self.leader:
            sys.exit("the leader changed during the benchmark; run it again on an idle machine")
        if load == "new":
            self.new.rotate(-answer["checks"])
        return {"per_second": 1000 * answer["checks"] / answer["elapsed_ms"], "leader_us": spent_us / answer["checks"]}


def run_load(targets: dict[Path, Target], load: str, options: argparse.Namespace) -> None:
    cases = [(program, command) for program in targets for command in options.actors]
    for program, command in cases:
        targets[program].measure(command, load, options.warmup)
    samples = defaultdict(list)
    for number in range(options.rounds):
        print(f"{load}: round {number + 1} of {options.rounds}", file=sys.stderr)
        for program, command in reversed(cases) if number % 2 else cases:
            samples[program, command].append(targets[program].measure(command, load, options.seconds))
    for (program, command), rounds in samples.items():
        medians = {name: round(statistics.median(each[name] for each in rounds), 1) for name in rounds[0]}
        rates = [round(each["per_second"]) for each in rounds]
        print(json.dumps({"load": load, "server": str(program), "actor": command, **medians, "rounds": rates}), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("actors", nargs="+", help="the programs that clients/*/build-actor writes")
    parser.add_argument("--baseline", type=Path, help="another `palisade` binary to compare with the one in PALISADE_BIN")
    parser.add_argument("--loads", nargs="+", choices=WORKERS, default=list(WORKERS))
    parser.add_argument("--via-follower", action="store_true", help="list a follower as the first endpoint, instead of the leader")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=1.5, help="the length of one measurement, at most 30")
    parser.add_argument("--warmup", type=float, default=3, help="the seconds for which each actor runs before the first round")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        targets = {program: Target(stack, program, options) for program in (support.PROGRAM, options.baseline) if program}
        for load in options.loads:
            run_load(targets, load, options)


if __name__ == "__main__":
    main()
