#!/usr/bin/env python3
"""Generates tables and a chart from the results of ./compare.

    ./report.py data/*.jsonl [--into PAGE] [--plot FILE]

A *round* measures every service once. Because a machine's speed changes over time, services are only compared within a round, and
the tables show the median, lowest and highest of these ratios. README.md explains the workloads W1 to W6.
A *peer* is a service that Palisade is compared with. The peer `floor` is the replication-only baseline, which shows the most that
the machine can do. It appears only in the detailed tables, and is unrelated to token floors.

A measurement is *void* if it failed, a lock had two holders, or over 1% of its requests failed. It is listed, but doesn't count.
"""
import argparse
import json
import math
import os
import re
import statistics
from collections import defaultdict

from rounds import Rounds, number

PALISADE_BACKENDS = ["palisade", "palisade-stay", "palisade-unary"]
# The rows of the table of clients: label, backend, the backend that it is compared with, its label, and the numbers of tasks.
# The Rust client is in the table of the services.
CLIENTS = [
    ("Go", "go", "go-etcd", "etcd's Go client", [64]),
    ("Python", "python", "python-etcd", "python-etcd3", [64]),
    ("Python", "python", "python-redis", "redis-py, single-node Redis", [64]),
    ("Java", "java", "java-zk", "Curator, ZooKeeper", [64]),
    ("Node.js", "node", "node-redis", "node-redis, single-node Redis", [64]),
]
DRIVERS = {backend for _, *backends, _, _ in CLIENTS for backend in backends} | {"command", "command-etcd"}
# A measurement is void if more than this fraction of its requests failed.
ERRORS_MAX = 0.01
# With fewer rounds, the table of targets says that it is preliminary.
ROUNDS_MIN = 5
FLUSHES = ["sys_fsync", "sys_fdatasync", "sys_msync", "sys_sync_file_range", "sys_pwritev2"]  # all count as fsyncs


def field(path, scale=1.0):
    """Returns a function that reads a number from a result line, times `scale`, or `None`. "m/rate" is `line["m"]["rate"]`."""
    def read(line):
        for name in path.split("/"):
            line = line.get(name) if isinstance(line, dict) else None
        return None if line is None else line * scale
    return read


def flushes(line):
    measured = line.get("m", {})
    return sum(measured["per_unit"].get(call, 0) for call in FLUSHES) if measured.get("flushes_counted") else None


# For each measure: workload, title, unit, whether more or less is better, and the function that reads it from a line of the
# results. src/measure/window.rs explains the fields below "m", "steady" and "flat".
MEASURES = {
    "cycles": ("w1", "W1 cycles", "/s", "more", field("m/rate")),
    "cycle_p50": ("w1", "W1 cycle p50", "ms", "less", field("cycle_us/p50", 1e-3)),
    "cycle_p99": ("w1", "W1 cycle p99", "ms", "less", field("cycle_us/p99", 1e-3)),
    "cycle_cpu": ("w1", "W1 server CPU per cycle", "ms", "less", field("m/srv_cpu_per_1k")),
    "client_cpu": ("w1", "W1 client CPU per cycle", "ms", "less", field("m/cli_cpu_per_1k")),
    "cycle_flushes": ("w1", "W1 fsyncs per cycle, all nodes", "", "less", flushes),
    "cycle_bytes": ("w1", "W1 disk writes per cycle", "KB", "less", field("m/dev_write_b_per", 1e-3)),
    "cycle_memory": ("w1", "W1 memory of all nodes", "MB", "less", field("m/srv_pss_mb")),
    "leader_cycles": ("w1-leader", "W1 cycles, all connections to the leader", "/s", "more", field("m/rate")),
    "fleet_cycles": ("w1-fleet", "W1 cycles, one connection per task", "/s", "more", field("m/rate")),
    "unique_cycles": ("w1-unique", "W1 cycles, unique lock names", "/s", "more", field("m/rate")),
    "handoffs": ("w2", "W2 handovers", "/s", "more", field("m/rate")),
    "handoff_p50": ("w2", "W2 handover p50", "ms", "less", field("handoff_us/p50", 1e-3)),
    "handoff_p99": ("w2", "W2 handover p99", "ms", "less", field("handoff_us/p99", 1e-3)),
    "handoff_flushes": ("w2", "W2 fsyncs per handover, all nodes", "", "less", flushes),
    "keepalive_cpu": ("w3", "W3 server CPU per 1,000 keepalives", "ms", "less", field("steady/srv_cpu_per_1k", 1e3)),
    "keepalives": ("w3", "W3 peak keepalive throughput", "/s", "more", field("flat/rate")),
    "opened": ("w3", "W3 leases opened", "/s", "more", field("opens_per_s")),
    "lease_memory": ("w3", "W3 memory of all nodes per lease", "KB", "less", field("kb_per_lease")),
    "killed": ("w4-kill", "W4 SIGKILL of the leader, time to the next grant", "s", "less", field("first_grant_s")),
    "killed_gap": ("w4-kill", "W4 SIGKILL, longest time without a grant", "s", "less", field("gap_s")),
    "stopped": ("w4-stop", "W4 SIGSTOP of the leader, time to the next grant", "s", "less", field("first_grant_s")),
    "stopped_gap": ("w4-stop", "W4 SIGSTOP, longest time without a grant", "s", "less", field("gap_s")),
    "ended": ("w4-end", "W4 SIGTERM of the leader, time to the next grant", "s", "less", field("first_grant_s")),
    "checks": ("w5", "W5 checks", "/s", "more", field("m/rate")),
    "check_p50": ("w5", "W5 check p50", "ms", "less", field("check_us/p50", 1e-3)),
    "check_p99": ("w5", "W5 check p99", "ms", "less", field("check_us/p99", 1e-3)),
    "check_cpu": ("w5", "W5 server CPU per check", "ms", "less", field("m/srv_cpu_per_1k")),
    "crowd": ("w6", "W6 time to the next grant", "s", "less", field("first_grant_s")),
    "crowd_renewed": ("w6", "W6 time until all sessions are renewed", "s", "less", field("renewed_s")),
    "follower_killed": ("w7-kill", "W7 SIGKILL of a follower, longest time without a grant", "s", "less", field("gap_s")),
    "follower_stopped": ("w7-stop", "W7 SIGSTOP of a follower, longest time without a grant", "s", "less", field("gap_s")),
    "memory": ("memory", "Memory of all nodes after the run", "MB", "less", field("pss_mb")),
    "memory_anon": ("memory", "Anonymous memory of all nodes after the run", "MB", "less", field("anon_mb")),
}

# What Palisade should reach: backend, measure, tasks, peer, comparison, limit. The limit applies to Palisade's value divided by
# the peer's, or to Palisade's value itself if the peer is `None`. "At least" and "at most" apply to the median of the rounds,
# "never above" to every round.
TARGETS = [
    ("palisade", "cycles", 64, "etcd-lock", "at least", 6),
    ("palisade", "cycles", 256, "etcd-lock", "at least", 7.5),
    ("palisade", "cycles", 256, "floor", "at least", 0.55),
    ("go", "cycles", 1, "go-etcd", "at least", 1.4),
    ("go", "cycles", 64, "go-etcd", "at least", 4),
    ("go", "cycles", 256, "go-etcd", "at least", 4),
    ("palisade", "cycle_p99", 64, "etcd-lock", "at most", 0.2),
    ("palisade", "cycle_p99", 1, "etcd-lock", "never above", 1),
    ("palisade", "cycle_p99", 64, "etcd-lock", "never above", 1),
    ("palisade", "cycle_p99", 256, "etcd-lock", "never above", 1),
    ("palisade", "cycle_p99", 1024, "etcd-lock", "never above", 1),
    ("palisade", "cycle_cpu", 64, "etcd-lock", "at most", 0.14),
    ("palisade", "cycle_flushes", 1, None, "at most", 6.1),
    ("palisade", "cycle_flushes", 64, None, "at most", 0.3),
    ("palisade", "handoffs", 32, "etcd-lock", "at least", 5),
    ("palisade", "handoffs", 32, "floor", "at least", 0.7),
    ("palisade", "keepalive_cpu", 10000, None, "at most", 10),
    ("palisade", "opened", 10000, "etcd-lock", "at least", 3),
    ("palisade", "checks", 256, "etcd-lock", "at least", 5),
    # The connections of "palisade-stay" are spread over the nodes, as etcd's are. Those of "palisade" move to the leader.
    ("palisade-stay", "checks", 256, "etcd-lock", "at least", 5),
    ("palisade", "killed", 24, None, "at most", 0.7),
    ("palisade-stay", "killed", 24, None, "at most", 0.7),
    ("palisade", "stopped", 24, None, "at most", 0.7),
    ("palisade-stay", "stopped", 24, None, "at most", 0.7),
    ("palisade", "memory", 0, "etcd-lock", "at most", 0.3),
]

# The rows of the summary: backend, measure, tasks, label.
HEADLINES = [
    ("palisade", "cycles", 1, "Cycles, 1 task"),
    ("palisade", "cycles", 64, "Cycles, 64 tasks"),
    ("palisade", "cycles", 256, "Cycles, 256 tasks"),
    ("palisade", "cycles", 1024, "Cycles, 1,024 tasks"),
    ("palisade-unary", "cycles", 64, "Cycles with unary gRPC, 64 tasks"),
    ("palisade", "cycle_p99", 64, "p99 cycle latency, 64 tasks"),
    ("palisade", "cycle_cpu", 64, "Server CPU per cycle, 64 tasks"),
    ("palisade", "handoffs", 32, "Lock handovers, 32 waiters"),
    ("palisade", "checks", 256, "Token checks, 256 tasks"),
    ("palisade", "keepalive_cpu", 10000, "Server CPU per 1,000 keepalives"),
    ("palisade", "opened", 10000, "Opening 10,000 sessions"),
    ("palisade", "killed", 24, "Failover, leader killed"),
    ("palisade", "stopped", 24, "Failover, leader frozen"),
    ("palisade-stay", "stopped", 24, "Failover, frozen, pinned clients"),
    ("palisade", "memory", 0, "Total memory after the run"),
]
PEERS = {"etcd-lock": "etcd", "zk": "ZooKeeper", "redis-always": "Redis"}
# Column headers of the detailed tables, for backends whose names would mislead.
COLUMNS = {"floor": "floor (baseline)"}


class Results:
    def __init__(self, lines):
        # The valid lines, first by (workload, tasks, backend) and then by round.
        self.lines = defaultdict(lambda: defaultdict(list))
        # `tried` has the keys of all lines, valid or void. `void` and `errors` are messages for the lists below the tables.
        self.tried, self.rounds, self.machine, self.void, self.errors = set(), set(), None, [], []
        for line in lines:
            if line["workload"] == "machine":
                self.machine = line
                continue
            key = (line["workload"], line["tasks"], line["backend"])
            self.tried.add(key)
            self.rounds.add(line["round"])
            failed = line.get("errors", 0) + line.get("lost_steady", 0)
            units = field("m/units")(line) or field("steady/units")(line) or 1
            errors = f"{failed} of {units:.0f}; {line.get('error', '')}"
            named = f"{line['backend']} {line['workload']} at {line['tasks']}, round {line['round']}"
            if "failed" in line:
                self.void.append(f"{named}: {line['failed']}")
            elif line.get("overlaps"):
                self.void.append(f"{named}: a lock had two holders {line['overlaps']} times")
            elif failed > ERRORS_MAX * units:
                self.void.append(f"{named}: errors, {errors}")
            else:
                if failed:
                    self.errors.append(f"{named}: {errors}")
                self.lines[key][line["round"]].append(line)

    def by_round(self, measure, tasks, backend):
        workload, *_, read = MEASURES[measure]
        values = {}
        for number_, lines in sorted(self.lines.get((workload, tasks, backend), {}).items()):
            found = [value for value in map(read, lines) if value is not None]
            if found:
                values[number_] = statistics.fmean(found)
        return values

    def void_rounds(self, measure, tasks, backend):
        key = (MEASURES[measure][0], tasks, backend)
        return self.rounds - set(self.lines.get(key, {})) if key in self.tried else set()

    def of(self, measure, tasks, backend):
        return Rounds(list(self.by_round(measure, tasks, backend).values()), len(self.void_rounds(measure, tasks, backend)))

    def ratio(self, measure, tasks, own, peer):
        """Divides the value of the backend `own` by that of `peer`, within each round."""
        ours, theirs = self.by_round(measure, tasks, own), self.by_round(measure, tasks, peer)
        values = [value / theirs[at_] for at_, value in ours.items() if theirs.get(at_)]
        if not all((MEASURES[measure][0], tasks, backend) in self.tried for backend in (own, peer)):
            return Rounds(values, 0)
        return Rounds(values, len(self.void_rounds(measure, tasks, own) | self.void_rounds(measure, tasks, peer)))

    def better(self, measure, tasks, own, peer):
        """Returns how many times better `own` is than `peer`. Above 1 is always better, also for latencies."""
        ratio = self.ratio(measure, tasks, own, peer)
        return ratio if MEASURES[measure][3] == "more" else Rounds([1 / value for value in ratio.values], ratio.void)


def title(measure, tasks):
    workload, name = MEASURES[measure][:2]
    if workload == "w6":
        return f"{name}, {tasks:,} clients"
    return f"{name}, {tasks:,} task{'s' * (tasks != 1)}" if workload.startswith(("w1", "w5")) else name


def markdown(head, rows):
    lines = [f"| {' | '.join(row)} |" for row in [head, *rows]]
    return "\n".join([lines[0].replace("|  |", "| |"), "|" + "---|" * len(head), *lines[1:], ""])


def describe_machine(results):
    machine = results.machine
    return machine and (
        f"Hardware: {machine['cores']} cores ({machine['processor']}), {machine['memory']} of memory, Linux {machine['kernel']}, "
        f"data on {machine['filesystem']}. Date: {machine['date']}. Versions: {'; '.join(machine['versions'])}. Command:\n\n"
        f"    {machine['command']}\n")


def targets(results):
    rows = []
    for own, measure, tasks, peer, how, limit in TARGETS:
        rounds = results.ratio(measure, tasks, own, peer) if peer else results.of(measure, tasks, own)
        value = max(rounds.values, default=math.nan) if how == "never above" else rounds.median()
        reached = value >= limit if how == "at least" else value <= limit
        verdict = "not measured" if not rounds else "**void**" if not rounds.values else "reached" if reached else "**not reached**"
        unit = f"× {peer}" if peer else MEASURES[measure][2]
        rows.append([f"{own}: {title(measure, tasks)}", f"{how} {limit} {unit}".strip(), rounds.range(), verdict])
    if all(row[3] == "not measured" for row in rows):
        return None
    few = f" With fewer than {ROUNDS_MIN} rounds the result is preliminary." if len(results.rounds) < ROUNDS_MIN else ""
    reached = sum(row[3] == "reached" for row in rows)
    return (f"**Targets**: {reached} of {len(rows)} reached. Each measurement is shown as median (lowest–highest; rounds), and "
            f"ratios are calculated within a round.{few}\n\n" + markdown(["Metric", "Target", "Measured", "Result"], rows))


def grants(results: Results) -> str:
    """Returns the table that shows grant throughput with shared clients beside that with one client per task."""
    rows = []
    for label, own, peer in [("Rust", "palisade", "etcd-lock"), ("Go", "go", "go-etcd")]:
        for tasks in sorted({tasks for workload, tasks, backend in results.tried if (workload, backend) == ("w1", own)}):
            row = [label, f"{tasks:,}"]
            for measure in ("cycles", "fleet_cycles"):
                row.append(results.of(measure, tasks, own).range(count=False))
                row.append(results.ratio(measure, tasks, own, peer).range(count=False))
            rows.append(row)
    head = ["Client", "Tasks", "Shared connections: cycles/s", "vs. etcd", "One client per task: cycles/s", "vs. etcd"]
    return markdown(head, rows) if rows else ""


def clients(results):
    """Returns the table that compares each client library with the one that its users would pick instead."""
    rows = [[label, str(tasks), results.of("cycles", tasks, own).median_text(), called,
             results.ratio("cycles", tasks, own, peer).range(count=False), results.of("client_cpu", tasks, own).median_text(),
             results.of("cycle_cpu", tasks, own).median_text()]
            for label, own, peer, called, counts in CLIENTS for tasks in counts if results.of("cycles", tasks, own)]
    rows += [["Go, unique lock names", str(tasks), results.of("unique_cycles", tasks, "go").median_text(), "etcd's Go client",
              results.ratio("unique_cycles", tasks, "go", "go-etcd").range(count=False), "–", "–"]
             for tasks in (64, 256, 512) if results.of("unique_cycles", tasks, "go")]
    head = ["Client", "Tasks", "Cycles/s", "Compared with", "Relative throughput", "Client CPU (ms)", "Server CPU (ms)"]
    return markdown(head, rows) if rows else ""


def commands(results: Results) -> str:
    """Returns a sentence with the time of one command that takes a lock."""
    ratio = results.ratio("cycles", 1, "command", "command-etcd")
    if not ratio.values:
        return ""
    milliseconds = Rounds([1000 / rate for rate in results.of("cycles", 1, "command").values], 0).median_text()
    return f"`palisade lock NAME -- true` takes {milliseconds} ms, and `etcdctl lock` takes {ratio.range(count=False)} times as long.\n"


def failovers(results: Results) -> str:
    """Returns the time until grants resume after the leader fails, compared with etcd's."""
    measures = ("killed", "stopped")
    ratios = [results.better(measure, 24, "palisade", "etcd-lock") for measure in measures]
    if not all(ratio.values for ratio in ratios):
        return ""
    killed, frozen = (results.of(measure, 24, "palisade").median_text() for measure in measures)
    return (f"With 24 tasks, grants resume {killed} s after the leader is killed, and {frozen} s after it freezes. "
            f"etcd takes {' and '.join(ratio.range(count=False) for ratio in ratios)} times as long, respectively.\n")


def crowds(results: Results) -> str:
    """Returns a sentence that says how the time of a failover grows with the clients."""
    few = results.by_round("crowd", 100, "palisade")
    many = results.by_round("crowd", 1000, "palisade")
    growth = Rounds([many[at] / few[at] for at in many.keys() & few.keys()], 0)
    if not growth:
        return ""
    seconds = results.of("crowd", 1000, "palisade").median_text()
    return f"With 1,000 clients, failover takes {seconds} s, or {growth.range(count=False)} times as long as with 100 clients.\n"


def tables(results, published=False):
    """Returns all tables. A published page has no targets, and names the machine in a block of its own."""
    backends = sorted({backend for *_, backend in results.tried} - DRIVERS)
    ours, peers = [b for b in backends if b in PALISADE_BACKENDS], [b for b in backends if b not in PALISADE_BACKENDS]
    rows = [(measure, tasks) for measure, definition in MEASURES.items()
            for tasks in sorted({tasks for workload, tasks, _ in results.tried if workload == definition[0]})]
    columns = [COLUMNS.get(peer, peer) for peer in peers]
    sections = [] if published else [part(results) for part in (describe_machine, targets, grants, clients, commands, crowds)]
    for own in ours:
        ratios = [(row, [results.ratio(*row, own, peer) for peer in peers]) for row in rows]
        ratios = [[title(*row), "higher" if MEASURES[row[0]][3] == "more" else "lower", *(cell.range() for cell in cells)]
                  for row, cells in ratios if any(cells)]
        if ratios:
            sections.append(f"Each cell divides the result of **{own}** by the other backend's result in the same round, and shows\n"
                            "the median (lowest–highest; number of rounds).\n\n"
                            + markdown(["Metric", "Better if", *(f"÷ {column}" for column in columns)], ratios))
    medians = [(row, [results.of(*row, backend) for backend in ours + peers]) for row in rows]
    medians = [[", ".join(filter(None, [title(*row), MEASURES[row[0]][2]])), *(cell.median_text() for cell in cells)]
               for row, cells in medians if any(cells)]
    sections.append("The absolute values below are medians across rounds. They depend on the machine, so use the ratios for comparisons.\n\n"
                    + markdown(["Metric", *ours, *columns], medians))
    for head, lines in [("Void measurements", results.void), ("Errors in valid measurements", results.errors)]:
        if lines:
            sections.append(f"{head}:\n\n" + "".join(f"- {' '.join(line.splitlines())}\n" for line in lines))
    return "\n".join(filter(None, sections))


def bold_if_behind(ratio: Rounds) -> str:
    text = ratio.range(count=False)
    return f"**{text}**" if ratio.median() < 1 else text


def summary(results, picture):
    """Returns a short table that compares Palisade with its peers, and marks where they are better."""
    rows = []
    for own, measure, tasks, label in HEADLINES:
        if not results.of(measure, tasks, own):
            continue
        value = f"{results.of(measure, tasks, own).median_text()} {MEASURES[measure][2]}"
        rows.append([label, value, *(bold_if_behind(results.better(measure, tasks, own, peer)) for peer in PEERS)])
    sections = [
        f"These results use Palisade's Rust client. Each ratio is the median of {len(results.rounds)} rounds, with the range in parentheses.\n"
        "A ratio above 1 always favors Palisade, so for time and memory it divides the other service's result by Palisade's.\n"
        "A ratio is in bold if the other service did better.\n\n"
        + markdown(["Metric", "Palisade", *(f"vs. {name}" for name in PEERS.values())], rows),
        picture and f"![{CHART_TITLE}]({picture})\n"]
    return "\n".join(filter(None, sections))


def overview(results):
    """Returns the generated blocks of docs/performance.md by name. They are separate so that each can follow its own heading."""
    return {
        "grants": grants(results),
        "failover": "\n".join(filter(None, [failovers(results), crowds(results)])),
        "machine": describe_machine(results),
    }


def details(results, picture):
    """Returns the generated blocks of benches/RESULTS.md by name."""
    return {
        "summary": summary(results, picture),
        "clients": "\n".join(filter(None, [clients(results), commands(results)])),
        "tables": tables(results, published=True),
    }


CHART_TITLE = "Palisade's performance relative to other services"
STYLE = """
text { font: 12px ui-sans-serif, system-ui, -apple-system, 'Segoe UI', Helvetica, Arial, sans-serif; fill: #1f2328 }
.title { font-size: 15px; font-weight: 600 } .small { font-size: 11px; fill: #59636e } .value { font-size: 10px }
.panel { fill: #ffffff; stroke: #d1d9e0 } .rail { stroke: #d1d9e0 } .one { stroke: #59636e } .spread { stroke: #1f2328 }
.etcd-lock { fill: #218bff } .zk { fill: #2da44e } .redis-always { fill: #e5534b }
@media (prefers-color-scheme: dark) {
text { fill: #e6edf3 } .small { fill: #9198a1 } .panel { fill: #0d1117; stroke: #3d444d } .rail { stroke: #3d444d }
.one { stroke: #9198a1 } .spread { stroke: #e6edf3 }
.etcd-lock { fill: #316dca } .zk { fill: #347d39 } .redis-always { fill: #c93c37 }
}
"""


def plot(results):
    """Draws how many times better Palisade is than each peer, on a logarithmic scale."""
    # In pixels: the scale goes from `left` to `right`. `bar` is the height of a bar, `step` the distance from one bar to the
    # next, and `gap` the additional space between two rows.
    width, left, right, top, bar, step, gap = 880, 284, 816, 84, 10, 12, 10
    rows = [(label, [(peer, results.better(measure, tasks, own, peer)) for peer in PEERS])
            for own, measure, tasks, label in HEADLINES]
    rows = [(label, [bar_ for bar_ in bars if bar_[1]]) for label, bars in rows if any(bar_[1] for bar_ in bars)]
    logs = [math.log10(value) for _, bars in rows for _, rounds in bars for value in rounds.values]
    least, most = min([-1, *logs]) - 0.1, max([1, *logs]) + 0.1
    bottom = top + sum(len(bars) * step + gap for _, bars in rows)
    name, svg = f"{CHART_TITLE} (above 1 favors Palisade)", []

    def x(value):
        return left + (math.log10(value) - least) / (most - least) * (right - left)

    def add_text(kind, anchor, x_, y_, text):
        svg.append(f'<text class="{kind}" x="{x_:.1f}" y="{y_:.1f}" text-anchor="{anchor}">{text}</text>')

    svg.append(f'<svg xmlns="http://www.w3.org/2000/svg" width="{width}" height="{bottom + 16}" viewBox="0 0 {width} {bottom + 16}" '
               f'role="img" aria-labelledby="title desc">\n<title id="title">{name}</title>\n<desc id="desc">Median ratios of '
               f"{len(results.rounds)} rounds. benches/RESULTS.md lists the same numbers in a table.</desc>\n<style>{STYLE}</style>\n"
               f'<rect class="panel" x="0.5" y="0.5" width="{width - 1}" height="{bottom + 15}" rx="8"/>')
    add_text("title", "start", 16, 26, name)
    for at_, (peer, called) in enumerate(PEERS.items()):
        svg.append(f'<rect class="{peer}" x="{16 + 112 * at_}" y="38" width="10" height="10"/>')
        add_text("small", "start", 31 + 112 * at_, 47, f"vs. {called}")
    add_text("small", "end", width - 16, 47, f"Bars show the median of {len(results.rounds)} rounds, and lines show the range")
    for power in range(math.ceil(least), math.floor(most) + 1):
        at_ = x(10**power)
        svg.append(f'<path class="{"rail" if power else "one"}" d="M{at_:.1f} {top - 8}V{bottom - gap / 2}"/>')
        add_text("small", "middle", at_, top - 14, f"{10**power:g}" if power else "1 (equal)")
    y = top
    for label, bars in rows:
        add_text("", "end", left - 52, y + (len(bars) * step - step + bar) / 2 + 4, label)
        for peer, rounds in bars:
            one, low = x(1), y + bar - 1.5
            if rounds.values:
                value, low_, high = x(rounds.median()), x(min(rounds.values)), x(max(rounds.values))
                svg.append(f'<rect class="{peer}" x="{min(one, value):.1f}" y="{y}" width="{max(abs(one - value), 0.5):.1f}" '
                           f'height="{bar}"/>\n<path class="spread" d="M{low_:.1f} {y + bar / 2}H{high:.1f}"/>')
                ahead = value >= one
                add_text("value", "start" if ahead else "end", max(high, one) + 4 if ahead else min(low_, one) - 4, low,
                    number(rounds.median()))
            else:
                add_text("value", "start", one + 4, low, f"{PEERS[peer]}: void")
            y += step
        y += gap
    return "\n".join([*svg, "</svg>\n"])


def fill(page, blocks):
    """Replaces blocks of a page. The block NAME is between `<!-- compare NAME: begin -->` and `<!-- compare NAME: end -->`."""
    with open(page, encoding="utf8") as file:
        text = file.read()
    for name, block in blocks.items():
        pattern = re.compile(rf"(<!-- compare {name}: begin -->\n).*?(<!-- compare {name}: end -->)", re.DOTALL)
        text, count = pattern.subn(lambda found: f"{found[1]}\n{block}\n{found[2]}", text)
        if count != 1:
            raise SystemExit(f"{page} must have one block 'compare {name}', but has {count}")
    with open(page, "w", encoding="utf8") as file:
        file.write(text)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("results", nargs="+", type=argparse.FileType(encoding="utf8"))
    parser.add_argument("--into", metavar="PAGE", help="write the summary and the tables into this page instead of printing the tables")
    parser.add_argument("--tables", metavar="PAGE", help="with --into: write the comparisons and the detailed tables into this page")
    parser.add_argument("--plot", metavar="FILE", help="write the summary chart to this file")
    options = parser.parse_args()
    results = Results(json.loads(line) for file in options.results for line in file)
    if options.into:
        details_page = options.tables or options.into
        picture = options.plot and os.path.relpath(options.plot, os.path.dirname(details_page) or ".")
        fill(options.into, overview(results))
        fill(details_page, details(results, picture))
    else:
        print(tables(results), end="")
    if options.plot:
        with open(options.plot, "w", encoding="utf8") as file:
            file.write(plot(results))


if __name__ == "__main__":
    main()
