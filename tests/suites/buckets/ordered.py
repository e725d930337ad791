"""Runs two holders and a cleaner, and lets their requests reach the store in a given order.

Each holder asks a cluster of its own, so both believe that they hold the lock. The clusters have the same key, and B's is younger.
So B has the higher token.
"""

import concurrent.futures
import itertools
import json
import os
import queue
import re
import subprocess
import threading
import urllib.parse

import store
from reduction import Event
from store import Relay, Request

NUMBERS = itertools.count()
# This limit only ends an order that hangs.
SECONDS_MAX = 120
# Adds the holder's name to the text of the last run.
JOB = 'text=$(s3 get "$PALISADE_INPUT/part"); printf %s "$text$NAME" | s3 put "$PALISADE_OUTPUT/part"'


class Actor:
    """A program whose requests wait in its relay. `next` is its request, or `None` once it has ended."""

    def __init__(self, name, cluster, folder):
        self.name, self.relay, self.news = name, Relay(self.hold), queue.Queue()
        (folder / name).mkdir()
        self.environment = store.environment(cluster.environment, folder / name, self.relay.url)
        # Reading the system's authorities would take a third of the time.
        self.environment |= {"NAME": name, "SSL_CERT_FILE": os.devnull, "SSL_CERT_DIR": str(folder / name)}
        self.process = self.next = self.output = None
        self.is_preparing = False

    def hold(self, request):
        # A holder begins with two requests that decide nothing here: whether there is a pointer, and a test of the store.
        if self.is_preparing or ".probe" in request.path:
            self.is_preparing = False
            return request.forward()
        request.response = concurrent.futures.Future()
        self.news.put(request)
        return request.response.result(SECONDS_MAX)

    def start(self, *command):
        streams = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        self.is_preparing = self.name != "cleaner"
        self.process = subprocess.Popen(command, env=self.environment, text=True, **streams)
        threading.Thread(target=self.wait_for_end, daemon=True).start()

    def wait_for_end(self):
        self.output = self.process.communicate()[0]
        self.news.put(None)

    def wait(self):
        self.next = self.news.get(timeout=SECONDS_MAX)


class Play:
    """One order. `lost` names the write whose response gets lost, such as "A publishes". `forward` sends a request to the store."""

    def __init__(self, lake, actors, lost=None, forward=Request.forward):
        self.lake, self.lost, self.forward = lake, lost, forward
        self.running = {actor.name: actor for actor in actors}
        self.lines, self.faults, self.names, self.claimed, self.published = [], [], {}, set(), []
        lake.prefix = f"{lake.lock}-{next(NUMBERS)}"
        self.publish_two_runs()
        program = lake.folder / "bin/palisade"
        for actor in actors:
            if actor.name == "cleaner":
                actor.start(program, "bucket", "clean", lake.url, "--keep", "1")
            else:
                actor.start(program, *lake.locked(JOB, "--ttl", "60s")[1:])
        for actor in actors:
            actor.wait()

    def publish_two_runs(self):
        record = json.dumps({"cluster": self.lake.cluster_id, "lock": self.lake.lock, "earlier": [1], "known_from": 1})
        pointer = f'palisade-object 1 {{"writes":1,"marks":[]}}\nruns/2\n{record}\n'
        for key, text in {"current": pointer, "runs/1/part": "-", "runs/2/part": "-"}.items():
            assert store.send("PUT", f"{self.lake.prefix}/{key}", text) is not None

    def actors(self):
        return [name for name, actor in self.running.items() if actor.next]

    def step(self, name):
        actor = self.running[name]
        request = actor.next
        words, event = self.describe(name, request)
        response = self.forward(request)
        is_lost = words == self.lost
        self.lines.append(f"{words}: {response[0]}" + ", but the response gets lost" * is_lost)
        if event.writes and response[0] < 300:
            self.note_write(name, words)
        self.lost = None if is_lost else self.lost
        request.response.set_result(None if is_lost else response)
        actor.wait()
        if not actor.next:
            self.lines.append(f"    {name} exits with {actor.process.returncode}")
        return event

    def describe(self, name, request):
        url = urllib.parse.urlsplit(request.path)
        if request.is_write_of_pointer():
            return f"{name} {self.kind_of_write(name, request.body.decode())}", Event(name, writes=("current",))
        if request.command == "POST":
            keys = tuple(map(self.short, re.findall(r"<Key>(.*?)</Key>", request.body.decode())))
            return f"{name} deletes", Event(name, writes=keys)
        if url.query:
            prefix = self.short(urllib.parse.parse_qs(url.query)["prefix"][0])
            return f"{name} lists {prefix}", Event(name, (prefix,))
        key = self.short(url.path)
        if request.command == "PUT":
            return f"{name} writes {key}", Event(name, writes=(key,))
        return f"{name} reads {'the pointer' if key == 'current' else key}", Event(name, (key,))

    def kind_of_write(self, name, body):
        header, run, _ = body.split("\n", 2)
        token = re.search(r"\b\d{16}\b", re.search(r'"marks":\[.*?\]', header)[0])[0]
        self.names[token] = name
        return "publishes" if run == f"runs/{token}" else "claims"

    def short(self, key):
        """Tokens differ in each play, so a run gets the name of its holder."""
        return re.sub(r"\d{16}", lambda token: self.names[token[0]], key.rpartition(f"{self.lake.prefix}/")[2])

    def note_write(self, name, words):
        if words.endswith(("claims", "publishes")):
            if name == "A" and "B" in self.claimed:
                self.faults.append("A has changed the pointer after B had claimed")
            self.claimed.add(name)
        if words.endswith("publishes"):
            self.published.append(name)
        if words.endswith(("publishes", "deletes")) and self.current_text() is None:
            self.faults.append("the current run is gone")

    def current_text(self):
        run = store.send("GET", f"{self.lake.prefix}/current").splitlines()[1]
        return store.send("GET", f"{self.lake.prefix}/{run}/part")

    def failure(self):
        """Returns the first fault with the whole order, or nothing."""
        faults = list(self.faults)
        if (text := self.current_text()) != "-" + "".join(self.published):
            faults.append(f"the runs of {self.published} were published, but the current one has {text!r}")
        for name, actor in self.running.items():
            if not self.has_true_verdict(name, actor.process.returncode, actor.output):
                faults.append(f"{name} exits with {actor.process.returncode}, and says {actor.output.splitlines()[-1:]}")
        return "\n  ".join([f"{faults[0]}:", *self.lines]) if faults else ""

    def has_true_verdict(self, name, code, output):
        if name == "cleaner" or name in self.published:
            return code == 0
        # Only A can fail, and it must name the true reason. Its command fails if the cleaner has removed its input.
        return name == "A" and "B" in self.claimed and code != 0 and re.search("rejected token|the command has failed", output)
