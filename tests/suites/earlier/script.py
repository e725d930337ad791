"""Calls each route and runs each command of the release 6f68d71, and describes the results.

`answers.json` has the descriptions for a real build of that release. They leave out what differs from run to run, and messages.
"""

import json
import re
import subprocess

from cluster import wait_until
from nodes import DAY, ENDPOINTS, ENVIRONMENT, fetch, get, open_session, post, request, run

# Strings of digits in these fields are the same in each run. Other ones are tokens, IDs or times.
STABLE = re.compile(r"(ttl|lock_delay|closed|delay|hold_max|progress_every|least|most)_ms|\w+_max|revision|count|limit|acquisition")
TEXTS = {"detail", "advice", "message", "secret", "sequencer", "key_id", "position", "cluster_id", "incarnation", "why", "meaning"}
# These depend on timing, or on the release.
IGNORED = {"lease_left_ms", "left_ms", "retry_after_ms", "nodes", "leader", "cluster_version", "newest_version", "signals"}


def describe(value, name=""):
    if name in TEXTS and value:
        return "text"
    if isinstance(value, dict):
        return {key: "any" if key in IGNORED else describe(inner, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [describe(inner, name) for inner in value]
    return "digits" if isinstance(value, str) and value.isdigit() and not STABLE.fullmatch(name) else value


class Script:
    def __init__(self, program):
        self.program, self.results = program, {}

    def note(self, name, *result):
        assert name not in self.results, name
        self.results[name] = describe(list(result))

    def call(self, name, path, /, *known, **fields):
        """The call goes to the second node, so that the test meets both a leader and a follower."""
        body = {name: value for part in (*known, fields) for name, value in part.items()}
        status, document = request(path, body if known or fields else None, node=1)
        self.note(name, status, document)
        return document

    def command(self, *words, name=None):
        result = run(self.program, "-o", self.json, *words)
        lines = [result.stdout] if result.stdout.startswith("{\n") else result.stdout.splitlines()
        documents = [document for document in map(json.loads, lines) if document.get("kind") != "progress"]
        self.note("palisade " + (name or " ".join(words)), result.returncode, documents)
        return documents

    def play(self, json_format):
        self.json = json_format
        for part in (self.sessions, self.holds, self.queues, self.admins, self.reads, self.watches, self.commands, self.mistakes):
            part()
        return self.results

    def sessions(self):
        call, secret = self.call, "ab" * 32
        opened = call("open", "sessions/open", ttl_ms="60000", client="short", secret=secret)
        first = {"session": opened["session"], "secret": secret}
        self.note("open again", post("sessions/open", secret=secret.upper())["session"] == opened["session"])
        call("open with defaults", "sessions/open", client="defaults", ttl_ms=DAY)
        call("keepalive", "sessions/keepalive", first)
        call("keepalive with another secret", "sessions/keepalive", first, secret="cd")
        call("keepalive of no session", "sessions/keepalive", first, session="1")
        post("locks/acquire", first, number=1, lock="short")
        call("close", "sessions/close", first)
        second = open_session("short", secret=secret)
        self.note("a secret opens a second session", second["session"] != first["session"])
        call("keepalive of the first session", "sessions/keepalive", first)
        call("acquire in the first session", "locks/acquire", first, number=2, lock="short")
        call("close of the first session", "sessions/close", first)
        call("keepalive of the second session", "sessions/keepalive", second)
        self.one, self.two = open_session("one"), open_session("two")
        call("the secret of another session", "sessions/close", self.one, secret=self.two["secret"])

    def holds(self):
        call, one, two = self.call, self.one, self.two
        terms = {"hold_max_ms": DAY, "progress_every_ms": "3600000", "metadata": {"hex": "00ff"}, "lock_delay_ms": 5000}
        grant = call("acquire", "locks/acquire", one, terms, number=1, lock="a/1", fenced_by=["db"])
        held = one | {"number": 1, "token": grant["token"]}
        call("acquire again", "locks/acquire", one, terms, number=1, lock="a/1", fenced_by=["db"])
        call("the same number for another lock", "locks/acquire", one, number=1, lock="a/2")
        call("who with bytes", "locks/who?name=a/1")
        call("progress", "locks/progress", held, report=1)
        call("metadata", "locks/metadata", held, revision="3", metadata="10.0.0.7:80")
        call("baton", "locks/baton", held, lock="a/1", baton={"hex": "ff" * 4096})
        call("a baton that is too long", "locks/baton", held, lock="a/1", baton="x" * 4097)
        self.sequencer = call("sequencer", "sequencers/get", one, number=1)["sequencer"]
        call("check", "sequencers/check", sequencer=self.sequencer)
        call("check for another lock", "sequencers/check", sequencer=self.sequencer, lock="b")
        call("check of a forgery", "sequencers/check", sequencer=self.sequencer[:-6] + "AAAAAA")
        call("try", "locks/acquire", two, number=1, lock="a/1")
        call("release with another token", "locks/release", held, lock="a/1", token=1)
        call("release", "locks/release", held, lock="a/1")
        call("release again", "locks/release", held, lock="a/1")
        call("who of a free lock", "locks/who?name=a/1")
        call("check after the release", "sequencers/check", sequencer=self.sequencer)
        call("acquire after the release", "locks/acquire", two, number=2, lock="a/1", sequencer=False)
        call("a number below the mark", "locks/acquire", two, number=1, mark=2, lock="a/1")
        self.pool = call("semaphore", "locks/acquire", one, number=2, lock="a/pool", capacity=3, permits=2)
        call("release of one slot", "locks/release", one, number=2, lock="a/pool", token=self.pool["token"])
        call("another capacity", "locks/acquire", two, number=3, lock="a/pool", capacity=4)
        call("parts", "locks/acquire", one, number=3, parts=[{"lock": "a/left", "mode": "shared"}, {"lock": "a/right"}], owner="1")

    def queues(self):
        call, one, two, wait = self.call, self.one, self.two, {"wait": "session", "poll_ms": 0}
        call("queued", "locks/acquire", two, wait, number=4, lock="a/left", owner="2")
        call("a try behind a waiter", "locks/acquire", one, number=4, lock="a/left", mode="shared")
        call("timeout", "locks/acquire", two, number=5, lock="a/right", wait_ms=50)
        call("a number from the node", "locks/acquire", two, lock="a/down", owner="2")
        call("deadlock", "locks/acquire", one, wait, number=5, lock="a/down", owner="1")
        call("who with a queue", "locks/who?name=a/left")
        for name, number in [("a waiter", 4), ("an ended request", 4), ("a holder", 6), ("an unknown request", 20)]:
            call(f"cancel of {name}", "locks/cancel", two, number=number)
        call("acquire after its cancel", "locks/acquire", two, number=20, lock="a/late")

    def admins(self):
        call, victim = self.call, open_session("victim")
        call("rule", "operators/delay_rule", prefix="b/", rule={"least_ms": 1000, "most_ms": "20000", "fenced_by": ["db"]})
        call("a lock-delay outside the rule", "locks/acquire", victim, number=1, lock="b/1", lock_delay_ms=0)
        tokens = [post("locks/acquire", victim, number=number, lock=f"b/{number}")["token"] for number in (2, 3)]
        call("break", "operators/break", lock="b/2", token=tokens[0], closed_ms=600_000)
        call("break again", "operators/break", lock="b/2", token=tokens[0])
        call("release of a broken lock", "locks/release", victim, number=2, lock="b/2", token=tokens[0])
        call("a try in the lock-delay", "locks/acquire", self.one, number=6, lock="b/2")
        call("end of a session", "operators/end_session", session=victim["session"])
        call("keepalive of an ended session", "sessions/keepalive", victim)
        floor = call("who in the lock-delay", "locks/who?name=b/3")["slots"][0]["began"]
        call("confirm", "guards/confirm", guard="db", lock="b/3", floor=floor)
        call("capacity", "operators/capacity", lock="a/pool", capacity=5)
        call("capacity of a free lock", "operators/capacity", lock="nothing", capacity=5)
        limits = {"waiters_per_lock_max": 500, "baton_bytes_max": "1000000", "cycle_search_max": 77, "keys_max": 64}
        call("set settings", "operators/settings", limits)
        call("set the version", "operators/settings", cluster_version=2)
        stale = {"lock": "b/2", "presented": tokens[0], "mark": tokens[1], "client": "victim", "count": 3}
        call("report", "rejections", guard="db", stale=[stale], others=[{"reason": "forged"}])

    def reads(self):
        wait_until(lambda: get("rejections")["rejections"], "the report is known")
        paths = "locks?prefix=a/&limit=2 locks?after=a/right sessions?client=o history?name=a/1 audit?prefix=b/ rejections?limit=5"
        for path in [*paths.split(), "operators/settings", "status", "status?local=true", "locks/who?name=never"]:
            self.call(path, path)

    def watches(self):
        position = self.call("events without news", "events?prefix=c/&poll_ms=0")["position"]
        grant = post("locks/acquire", self.one, number=10, lock="c/1", metadata="here")
        post("locks/acquire", self.two, number=30, lock="c/1", wait="session", poll_ms=0)
        post("locks/metadata", self.one, number=10, token=grant["token"], metadata="there")
        post("operators/capacity", lock="c/1", capacity=2)
        post("operators/break", lock="c/1", token=grant["token"], closed_ms=1)
        wait_until(lambda: len(get("events", name="c/1", **{"from": position})["entries"]) == 6, "the lock-delay has ended")
        self.note("events", get("events", name="c/1", **{"from": position}))
        self.call("events of another incarnation", f"events?name=c/1&from={'0' * 32}:5")
        self.note("stream", stream(f"name=c/1&from={position}", "entry", 6))
        self.note("stream with a snapshot", stream("prefix=c/&from=snapshot", "snapshot", 1))
        self.command("watch", "c/1", "--from", position, "--count", "2", name="watch")

    def commands(self):
        command = self.command
        for words in ["status", "locks a/", "sessions --client o", "who a/pool", "who never", "why b/2", "history a/1", "audit b/"]:
            command(*words.split())
        command("top", "--once")
        command("explain", "lock_closed")
        command("check", self.sequencer, name="check")
        post("locks/acquire", self.one, number=11, lock="leader", metadata="10.0.0.7")
        (observed,) = command("elect", "leader", "--observe", "--count", "1")
        self.note("the elected leader", observed["leader"])
        command("admin", "capacity", "a/pool", "6")
        command("admin", "delay-rule", "d/", "--least", "1s", "--most", "2s")
        command("admin", "settings", "baton_bytes_max=2000000", "keys_max=64")
        command("admin", "break", "a/right", "--closed", "1h", "--yes")
        command("admin", "end-session", self.two["session"], "--closed", "0s", "--yes", name="admin end-session")
        for content in ("page 7", "\\377", "page 8"):
            script = f'od -An -c "$PALISADE_BATON_FILE"; printf "{content}" > "$PALISADE_BATON_FILE"'
            result = run(self.program, "-q", "lock", "e", "--baton", "--progress-every", "1m", "--", "sh", "-c", script)
            self.note(f"lock with the baton {content}", result.returncode, result.stdout)
        result = run(self.program, "-q", "lock", "f", "--capacity", "3", "--permits", "2", "--", "sh", "-c", "echo $PALISADE_HELD")
        self.note("lock with permits", result.returncode, [held["slot"] for held in json.loads(result.stdout)])

    def mistakes(self):
        call, one = self.call, self.one
        call("an unknown field", "locks/acquire", one, number=40, lock="g", wiat="session")
        call("an unknown field of a part", "locks/acquire", one, number=40, parts=[{"lock": "g", "permit": 2}])
        call("a mode beside parts", "locks/acquire", one, number=40, parts=[{"lock": "g"}], mode="shared")
        call("two kinds of waits", "locks/acquire", one, number=40, lock="g", wait="session", wait_ms=5)
        call("a negative number", "locks/acquire", one, number=-1, lock="g")
        call("a secret that isn't hexadecimal", "sessions/open", secret="\u00e4z")
        call("a missing field", "locks/release", one, number=1)
        call("nothing was acquired", "locks/who?name=g")
        call("an unknown field in a query", "locks?prefx=a")
        call("a watch without a lock", "events")
        call("the wrong method", "locks/acquire")
        self.note("no JSON", fetch("/v1/sessions/open", "{")[0])


def stream(query, kind, count):
    """Returns the data of the first server-sent events of one kind."""
    command = ["curl", "-sN", "--max-time", "60", f"http://{ENDPOINTS[0]}/v1/watch?{query}"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, env=ENVIRONMENT) as curl:
        found, name = [], None
        for line in curl.stdout:
            name = line.split()[1] if line.startswith("event: ") else name
            if line.startswith("data: ") and name == kind:
                found.append(json.loads(line[6:]))
            if len(found) == count:
                break
        curl.kill()
    return found


def metric_names(query=""):
    """Returns the type of each family, and the name and labels of each series."""
    return sorted({line.rsplit(" ", 1)[0] if line[0] != "#" else line for line in metric_lines(query)})


def metric_lines(query=""):
    return [line for line in fetch(f"/metrics{query}")[1].splitlines() if not line.startswith("# HELP")]
