"""Uses a client at random behind a faulty proxy, and then compares the cluster with what the application believes.

Tasks acquire one or several locks, time out, cancel, fail and release. Each round ends at rest, with some locks held and
some calls waiting. PALISADE_CHAOS_SECONDS sets the length, and PALISADE_CHAOS_SEED the choices of tasks and faults.
Their timing still varies.
"""

import os
import random
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait

from faults import Faults, FaultyHandler
from proxies import actor_behind_a_proxy
from scenario import LONG_TTL, scenario

from actor import ANSWER_SECONDS

TASKS = 12
LOCKS = 6
ROUND_SECONDS = 4
# This is less than the 30 s after which a client gives up its session, which would remove a forgotten lock.
REST_SECONDS = 25
EXPECTED_ERRORS = {"timeout", "canceled", "failed", "PERMISSION_DENIED", "TOO_LARGE", "UNAVAILABLE", "OVERLOADED", "LIMIT_REACHED"}


class LeftOver(AssertionError):
    """The cluster has other holders or waiters than the application."""


def token_of(call, name):
    return call.locks[name]["token"] if "locks" in call.result() else call.token


class Application:
    def __init__(self, test, actor):
        self._cluster = test.cluster
        self._actor = actor
        self._names = [f"{test.name}/{number}" for number in range(LOCKS)]
        # This lock keeps the session alive. Without it, closing the session would hide a lost release.
        self._anchor = actor.hold(test.name)
        self._holders = {}
        self._tokens = dict.fromkeys(self._names, 0)
        self._recorded = set()
        self.counts = Counter()

    def work(self, chance, deadline):
        """Runs one task until the deadline. Returns the names and the call that it is left with, or None."""
        while time.monotonic() < deadline:
            names = chance.sample(self._names, chance.choice([1, 1, 1, 1, 2, 3]))
            key = str(chance.randrange(20)) if len(names) == 1 and chance.random() < 0.3 else None
            call = self._request(chance, names, key)
            if not wait([call.answer], max(0, deadline - time.monotonic())).done and key is None and call.is_endless:
                return names, call
            if not call.answer.done():
                self._actor.cancel(call)
            if self._is_success(call) and call.result().get("ran", True):
                self._hold(chance, names, key, call)
        return None

    def _request(self, chance, names, key):
        timeout = chance.choice([None, None, None, 0, 1, 30, 300])
        options = {} if timeout is None else {"timeout_ms": timeout}
        if chance.random() < 0.2:
            options["hold_max_ms"] = 600_000
        if len(names) > 1:
            call = self._actor.lock_all(names, **options)
        elif key is None:
            call = self._actor.lock(names[0], **options)
        else:
            call = self._actor.once(names[0], key, **options)
        call.is_endless = timeout is None
        if chance.random() < 0.25:
            time.sleep(chance.choice([0, 0.002, 0.02, 0.2]))
            self._actor.cancel(call)
            call.is_endless = False
        return call

    def _hold(self, chance, names, key, call):
        for name in names:
            assert self._holders.setdefault(name, call) is call, f"{name} has two holders"
            assert token_of(call, name) > self._tokens[name], f"the token of {name} has not risen"
            assert (name, key) not in self._recorded, f"the job {key} of {name} runs again"
            self._tokens[name] = token_of(call, name)
        time.sleep(chance.choice([0, 0.005, 0.05]))
        for name in names:
            del self._holders[name]
        if key is None:
            self._is_success(self._actor.unlock(call))
        elif self._is_success(self._actor.finish(call, fail=chance.random() < 0.5)):
            self._recorded.add((names[0], key))

    def _is_success(self, call):
        answer = call.answer.result(ANSWER_SECONDS)
        assert "error" not in answer or answer["error"] in EXPECTED_ERRORS, answer
        self.counts[answer.get("error", "set" if "locks" in answer else "grant" if "token" in answer else "ok")] += 1
        return "error" not in answer

    def compare(self, calls, seconds):
        """Waits until the cluster has exactly the holders and waiters of these calls."""
        deadline = time.monotonic() + seconds
        while differences := [text for name in self._names if (text := self._difference(name, calls))]:
            if time.monotonic() > deadline:
                raise LeftOver("; ".join(differences))
            time.sleep(0.1)
        self._actor.check(self._anchor).result()

    def _difference(self, name, calls):
        own = [call for names, call in calls if name in names]
        answered = [call for call in own if call.answer.done()]
        tokens = [token_of(call, name) for call in answered if "error" not in call.answer.result()]
        assert len(tokens) <= 1, f"{name} has two holders"
        believed = {"token": max(tokens, default=0), "waiting": len(own) - len(answered)}
        state = self._cluster.lock(name)
        actual = {field: state[field] for field in believed}
        return None if actual == believed else f"the cluster has {actual} for {name}, but the application has {believed}"

    def leave(self, calls):
        for _, call in calls:
            self._actor.cancel(call)
        for _, call in calls:
            if self._is_success(call):
                self._actor.unlock(call).result()


def run_round(application, proxy, faults, seed, rest_seconds=REST_SECONDS):
    proxy.refusal = faults
    deadline = time.monotonic() + ROUND_SECONDS
    with ThreadPoolExecutor(TASKS) as tasks:
        running = [tasks.submit(application.work, random.Random(f"{seed}/{task}"), deadline) for task in range(TASKS)]
        wait(running, ROUND_SECONDS + 1)
        proxy.refusal = lambda connection: None
        calls = [call for task in running if (call := task.result())]
    application.compare(calls, rest_seconds)
    application.leave(calls)
    application.compare([], rest_seconds)


def start(test):
    proxy, actor = actor_behind_a_proxy(test, LONG_TTL, FaultyHandler)
    # The client must not find a way around the proxy.
    proxy.changes = {"addresses": {"leader": "", "members": [], "token_base": 1}}
    return proxy, Application(test, actor)


@scenario
def random_use_leaves_no_lock_behind(test):
    seed = os.environ.get("PALISADE_CHAOS_SEED") or "1"
    deadline = time.monotonic() + float(os.environ.get("PALISADE_CHAOS_SECONDS") or 8)
    proxy, application = start(test)
    faults = Faults(seed)
    rounds = 0
    while time.monotonic() < deadline or not (application.counts["grant"] and application.counts["set"]):
        rounds += 1
        run_round(application, proxy, faults, f"{seed}/{rounds}")
    print(f"        seed {seed}, {rounds} rounds, {faults.counts.total()} faults, {dict(application.counts)}", flush=True)


@scenario
def random_use_finds_a_planted_lost_release(test):
    proxy, application = start(test)
    lost = []

    def lose_one_release(connection):
        releases = connection.fields.get("release", [])
        if not lost:
            lost.extend([each for each in releases if each.get("token")][:1])
        return (
            connection.forward(connection.fields | {"release": [each for each in releases if each not in lost]})
            if releases
            else None
        )

    try:
        run_round(application, proxy, lose_one_release, "planted", rest_seconds=2)
    except LeftOver as finding:
        assert str(lost[0]["token"]) in str(finding), finding
    else:
        raise AssertionError("the lost release went unnoticed")
