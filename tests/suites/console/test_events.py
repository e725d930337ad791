"""Tests the console's list of locks under random events and under load.

The console keeps its own copy of the locks: it loads a snapshot, and then applies the events of a watch. A *follower* is
one such copy, which `follow` in locks.js keeps current. The first test compares followers with the cluster after each step.
"""

import contextlib
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import scenes
from browser import ConsoleTest, expect, lock_page
from cluster import CallFailed, wait_until

CAPACITIES = {"random/a": 1, "random/b": 1, "random/c": 1, "random/pool": 3}

# Starts one more follower in the page.
START_FOLLOWER = """async () => {
    const [{ follow }, state] = [await import('/ui/locks.js'), {}];
    (window.followers ??= []).push(state);
    follow({ signal: new AbortController().signal, changed() {} }, state);
}"""
# Returns the locks of each follower, in the format of `summary`.
READ_FOLLOWERS = """() => followers.map(({ data }) => data && Object.fromEntries(
    [...data.values()].filter((lock) => lock.name.startsWith('random/')).map((lock) => [lock.name, {
        capacity: lock.holds.length && lock.capacity,
        holds: lock.holds.map(({ id, slot, token, client }) => `${id} ${slot} ${token} ${client}`).sort(),
        delayed: lock.delayedSlots.toSorted(),
        queue: lock.queue.map(({ id }) => id),
    }])))"""
# Enters four texts into the search field, and returns the milliseconds until each result is laid out.
MEASURE_TYPING = """() => ['4', '47', '471', ''].map((text) => {
    const [field, begin] = [document.querySelector('input'), performance.now()];
    field.value = text;
    field.dispatchEvent(new Event('input'));
    document.body.offsetHeight;
    return Math.round(performance.now() - begin);
})"""


def holders(lock):
    return [holder | {"slot": slot["slot"]} for slot in lock["slots"] if slot["held"] for holder in slot["held"]["holders"]]


def summary(lock):
    return {
        "capacity": len(holders(lock)) and lock["capacity"],
        "holds": sorted("{session}:{number} {slot} {token} {client}".format(**holder) for holder in holders(lock)),
        "delayed": [slot["slot"] for slot in lock["slots"] if slot["lock_delay"]],
        "queue": ["{session}:{number}".format(**waiter) for waiter in lock["queue"]],
    }


class Events(ConsoleTest):
    def random_step(self, rng, sessions, client):
        action = rng.choice(["request"] * 3 + ["close"] * 2 + ["end", "break"]) if sessions else "request"
        names, delay = rng.sample(list(CAPACITIES), rng.choice([1, 1, 2])), rng.choice([0, 300])
        if action == "request":
            mutex, semaphore = {"mode": rng.choice(["shared", "exclusive"])}, {"capacity": 3, "slots": rng.randint(1, 2)}
            parts = [{"lock": name, "lock_delay_ms": delay} | (semaphore if CAPACITIES[name] > 1 else mutex) for name in names]
            sessions.append(scenes.request(self.cluster, client, *parts))
        elif action == "break":
            for holder in holders(self.cluster.lock(names[0]))[:1]:
                scenes.break_lock(self.cluster, names[0], holder["token"], slot=holder["slot"], lock_delay_ms=delay)
        else:
            session = sessions.pop(rng.randrange(len(sessions)))
            # The call fails if it had to be repeated and its first attempt has already ended the session.
            with contextlib.suppress(CallFailed):
                if action == "close":
                    self.cluster.call("close_session", key=session["key"])
                else:
                    self.cluster.call("end_session", session=session["session"], lock_delay_ms=delay)

    def assert_followers_agree(self):
        deadline = time.monotonic() + 60
        while True:
            actual = {lock["name"]: summary(lock) for lock in self.cluster.call("list_locks", prefix="random/")["locks"]}
            wrong = [locks for locks in self.page.evaluate(READ_FOLLOWERS) if locks != actual]
            if not wrong:
                return
            if time.monotonic() > deadline:
                self.assertEqual(wrong[0], actual)

    def test_applied_events_agree_with_the_cluster(self):
        rng, sessions = random.Random(17), []
        self.tab.open(lock_page("random/a"))
        for step in range(150):
            # Each follower starts from another snapshot.
            if step % 50 == 0:
                self.page.evaluate(START_FOLLOWER)
            self.random_step(rng, sessions, f"client-{step}")
            self.assert_followers_agree()
        scenes.break_lock(self.cluster, "random/delayed", scenes.hold(self.cluster, "random/delayed", "")["token"])
        scenes.hold(self.cluster, "random/resized", "", capacity=2)
        self.cluster.call("set_capacity", lock="random/resized", capacity=5)
        self.page.evaluate(START_FOLLOWER)
        self.assert_followers_agree()
        self.inspect("random")

    def acquire(self, key, number, names):
        self.cluster.call("acquire", key=key, number=number, locks=[{"lock": name} for name in names])

    def churn(self, stop):
        """Acquires and releases locks that sort first in the list, at up to 100 events per second. Returns the actual rate."""
        key, begin, rounds = scenes.open_session(self.cluster, "churn")["key"], time.monotonic(), 0
        while not stop.wait(begin + rounds / 5 - time.monotonic()):
            rounds += 1
            self.acquire(key, rounds, [f"load/busy-{rounds}-{i}" for i in range(10)])
            # Canceling the previous round's request releases its locks.
            if rounds > 1:
                self.cluster.call("cancel", key=key, number=rounds - 1)
        # Each round causes 10 grants and 10 releases.
        rate = 20 * rounds / (time.monotonic() - begin)
        self.cluster.call("close_session", key=key)
        return rate

    def test_list_of_10000_locks_follows_100_events_a_second(self):
        key = scenes.open_session(self.cluster, "owner")["key"]
        for batch in range(200):
            self.acquire(key, batch + 1, [f"load/shard-{50 * batch + i}" for i in range(50)])
        self.tab.open()
        begin = time.monotonic()
        self.tab.load("locks?q=load/")
        wait_until(lambda: self.page.get_by_text("100 of 10,000 locks").count(), "all locks are loaded")
        loading = time.monotonic() - begin
        tools = self.page.context.new_cdp_session(self.page)
        tools.send("Performance.enable", {"timeDomain": "threadTicks"})

        def measure():
            return {metric["name"]: metric["value"] for metric in tools.send("Performance.getMetrics")["metrics"]}

        stop = threading.Event()
        with ThreadPoolExecutor() as pool, contextlib.ExitStack() as cleanup:
            cleanup.callback(stop.set)
            rate = pool.submit(self.churn, stop)
            self.tab.sees("load/busy-")
            before = measure()
            self.page.wait_for_timeout(5000)
            used = {name: value - before[name] for name, value in measure().items()}
            typing = self.page.evaluate(MEASURE_TYPING)
            self.page.get_by_role("searchbox").press_sequentially("shard-4711")
            expect(self.page.locator("tbody th")).to_have_text(["load/shard-4711"])
        self.page.get_by_role("searchbox").fill("load/")
        self.tab.sees("100 of 10,000 locks")
        expect(self.page.locator("tbody th")).to_have_text([f"load/shard-{i}" for i in range(100)])
        print(
            f"\n10,000 locks: first rows after {loading:.1f} s; at {rate.result():.0f} events/s the main thread uses "
            f"{used['TaskDuration'] / used['Timestamp']:.0%} of a core, and keystrokes take {typing} ms"
        )
