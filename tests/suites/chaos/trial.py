"""Plays one run: starts nodes and clients, causes the faults of a schedule, and checks the outcome."""

import collections
import contextlib
import datetime
import random
import subprocess
import threading
import time

import faults
from clients import EXAMPLES, LANGUAGES, Client
from cluster import NODES
from history import History
from nodes import Nodes
from shared_set import SharedSet
from workload import PAUSE_SECONDS, Observer, Workload

# This limit only ends a run that hangs. It is far above the time that a recovery needs.
WAIT_SECONDS = 120
# A run continues until it has this many successful calls: for each client, for each node, and after each round.
GRANTS_PER_CLIENT, READS_PER_NODE, GRANTS_PER_ROUND = 20, 10, 10
ATTEMPTS_MAX = 5


class Trial:
    """`struck` counts the faults by kind.

    `status` is that of the cluster at the start of the present round. `roles` has its leader, and then its followers.
    """

    def __init__(self, folder, actors, seed, setup, *, has_fence):
        self.folder, self._actors, self._seed, self._has_fence = folder, actors, seed, has_fence
        self._setup = setup
        self.struck, self.status, self.roles, self.clients = collections.Counter(), None, [], {}
        self._stopping, self._failures, self._threads = threading.Event(), [], []

    def play(self, rounds):
        """Returns a summary, or raises the first failure."""
        with contextlib.ExitStack() as stack:
            self._journal = stack.enter_context((self.folder / "faults.log").open("w", buffering=1))
            self._history = History(stack.enter_context((self.folder / "calls.jsonl").open("w")))
            self.nodes = stack.enter_context(Nodes(self.folder, self._setup))
            cluster_id = self.nodes.call("get_status")["cluster_id"]
            store = SharedSet(self.folder / "set.db", self._history, cluster_id, has_fence=self._has_fence)
            stack.callback(store.close)
            with self._working(store):
                self._play_rounds(rounds)
            self._wait_until_applied()
            self.nodes.check_engine()
            lost = store.find_lost()
        self.nodes.check_logs()
        summary = self._check_history()
        if self._has_fence:
            assert not lost, f"the set has lost {len(lost)} confirmed updates despite its fence: {lost}"
            assert store.rejected, "the fence has rejected no write, so the faults of the holders have proved nothing"
        else:
            assert lost, "the set without a fence has lost no update, so the workload can't show that a fence works"
        updates = f"{len(store.added)} updates of the set, {len(lost)} lost, {store.rejected} rejected"
        return f"{summary}; {self.struck.total()} faults; {self._history.count('granted')} grants; {updates}"

    def happens(self, condition, seconds):
        """Calls `condition` until its result is true or the time is over, and returns the result. Raises failures of threads."""
        deadline = time.monotonic() + seconds
        while True:
            if self._failures:
                raise self._failures[0]
            self.nodes.check_running()
            if (result := condition()) or time.monotonic() > deadline:
                return result
            time.sleep(0.05)

    def wait_until(self, condition, what):
        result = self.happens(condition, WAIT_SECONDS)
        assert result, f"waited {WAIT_SECONDS} s for this, but it didn't happen: {what}"
        return result

    def _spawn(self, function, *arguments):
        def run():
            try:
                function(*arguments)
            except Exception as error:
                self._failures.append(error)

        thread = threading.Thread(target=run, daemon=True)
        thread.start()
        self._threads.append(thread)
        return thread

    def note(self, text):
        """Writes to faults.log. It has both the time of the nodes' logs and that of the history."""
        clock = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
        self._journal.write(f"{clock} {time.clock_gettime(time.CLOCK_BOOTTIME):.3f} {text}\n")

    @contextlib.contextmanager
    def _working(self, store):
        """Runs the clients and their workload during the block."""
        workload = Workload(self._history, store, self._stopping)
        observers, filler = [Observer(self.nodes, node) for node in NODES], Observer(self.nodes, 0)

        def repeat(step, caller):
            chance = random.Random(f"{self._seed} {step.__name__} {caller.name}")
            while not self._stopping.wait(chance.uniform(0, 2 * PAUSE_SECONDS)):
                step(caller, chance)

        try:
            for language in LANGUAGES:
                client = self.clients[language] = Client(language, self._actors, self.nodes, self._history)
                for step in workload.step_set, workload.step_short, workload.step_long:
                    self._spawn(repeat, step, client)
            for observer in observers:
                self._spawn(repeat, workload.step_observe, observer)
            if not self._setup.is_debug_build:
                self._spawn(repeat, workload.step_ballast, filler)
            yield
            self._stopping.set()
            self.wait_until(lambda: not any(thread.is_alive() for thread in self._threads), "all calls end")
        except BaseException as error:
            # This ends the waits of the other threads.
            self._failures.append(error)
            raise
        finally:
            self._stopping.set()
            for client in self.clients.values():
                client.close()
            for thread in self._threads:
                thread.join()
            for observer in [*observers, filler]:
                observer.close()

    def _play_rounds(self, rounds):
        self._wait_for_each_client()
        for faults_of_round in rounds:
            # The last round is a power failure of all nodes, whose recovery then has to read reused files.
            if self._has_fence and self._setup.engine == "segments" and faults_of_round is rounds[-1]:
                self.wait_until(self.nodes.have_reused_segments, "each node reuses a segment of its log")
            for missed in self._play_round(faults_of_round):
                is_made_up = any(not self._play_round([missed]) for _ in range(1, ATTEMPTS_MAX))
                assert is_made_up, f"the run doesn't count, because this fault hasn't struck in {ATTEMPTS_MAX} attempts: {missed}"
        self._wait_for_each_client()
        counts = self._history.counts
        needed = {(language, "granted"): GRANTS_PER_CLIENT for language in LANGUAGES}
        needed |= {(language, kind): 1 for language in LANGUAGES for kind in ("used", "holders")}
        needed |= {(f"http-n{node + 1}", kind): READS_PER_NODE for node in NODES for kind in ("holders", "checked")}
        for key, count in needed.items():
            self.wait_until(lambda key=key, count=count: counts[key] >= count, f"the history has {count} calls of {key}")

    def _play_round(self, faults_of_round):
        """Causes the faults at the same time, and waits until the cluster has recovered. Returns those that haven't struck."""
        self.status = self.wait_until(self.nodes.find_healthy, "the cluster is healthy")
        leader = int(self.status["leader"][1:]) - 1
        self.roles, missed = [(leader + role) % len(NODES) for role in NODES], []

        def cause(fault):
            time.sleep(fault.delay)
            node = self.roles[fault.role]
            self.note(f"begins: {fault}, node n{node + 1}")
            has_struck = getattr(faults, fault.kind)(self, fault, node)
            self.note(f"ends: {fault.kind}, which has {'struck' if has_struck else 'missed'}")
            if not has_struck:
                missed.append(fault)

        for thread in [self._spawn(cause, fault) for fault in faults_of_round]:
            thread.join()
        self.wait_until(self.nodes.find_healthy, f"the cluster is healthy again after {faults_of_round}")
        self.struck.update(fault.kind for fault in faults_of_round if fault not in missed)
        grants = self._history.count("granted") + GRANTS_PER_ROUND
        self.wait_until(lambda: self._history.count("granted") >= grants, f"grants resume after {faults_of_round}")
        self.nodes.have_reused_segments()
        self.note("the cluster has recovered")
        return missed

    def _wait_for_each_client(self):
        counts = self._history.counts
        for key, before in [((language, "granted"), counts[language, "granted"]) for language in LANGUAGES]:
            self.wait_until(lambda key=key, before=before: counts[key] > before, f"{key[0]} gets another lock")

    def _wait_until_applied(self):
        """Waits until all nodes have applied the entries that are committed now, so that the checker can compare their traces."""

        def read(field):
            return [node[field] for node in self.wait_until(self.nodes.find_healthy, "the cluster is healthy")["nodes"]]

        committed = max(read("committed"))
        self.wait_until(lambda: min(read("applied")) >= committed, "all nodes apply the whole log")

    def _check_history(self):
        options = [] if self._setup.is_debug_build else ["--untraced"]
        result = subprocess.run([EXAMPLES / "check-history", self.folder, *options], capture_output=True, text=True)
        assert result.returncode == 0, f"the checker has refused the history:\n{result.stdout}{result.stderr}"
        return result.stdout.strip()
