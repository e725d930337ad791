"""Tests the web console with an empty cluster, while nodes fail, and after the nodes have dropped old lock events.

`self.tab.sees` waits until the page shows a text. `self.inspect` checks the layout and the accessibility of the current page.
"""

import json
import re

import scenes
from browser import ConsoleTest, expect, lock_page
from cluster import REPOSITORY, wait_until

SET_HIDDEN = """(value) => {
    Object.defineProperty(document, 'hidden', { value, configurable: true });
    document.dispatchEvent(new Event('visibilitychange'));
}"""


class EmptyCluster(ConsoleTest):
    def test_empty_pages_say_that_they_are_empty(self):
        self.tab.open()
        for page, text in (("Overview", "No holder lost"), ("Locks", "No lock is in use"), ("Incidents", "No holder lost")):
            self.tab.click("link", page)
            self.tab.sees(text)
            self.inspect(f"empty-{page.lower()}", [("light", 1440)])

    def test_console_connects_when_the_node_first_responds(self):
        # A node that is down can't serve the page, so the browser drops the calls instead.
        self.page.route("**/v1/**", lambda route: route.abort())
        self.tab.load()
        self.tab.sees("This node is unavailable")
        self.inspect("unavailable")
        self.page.unroute("**/v1/**")
        self.tab.sees("Sign in", "h1")


class Names(ConsoleTest):
    def test_names_that_look_equal_are_shown_differently(self):
        cases = json.loads((REPOSITORY / "tests/inputs/names.json").read_text())
        scenes.hold(self.cluster, "cafe\u0301", "first")
        self.tab.open("locks")
        self.tab.sees(r"$'cafe\u0301'")
        shown = self.page.evaluate("async (cases) => { const { shown } = await import('./names.js'); "
                                   "return cases.map(([name]) => [name, shown(name)]); }", cases)
        self.assertEqual(shown, cases)
        self.tab.load(lock_page("cafe\u0301"))
        self.tab.sees(r"$'cafe\u0301' is held by first")

    def test_clients_and_keys_that_look_equal_are_shown_differently(self):
        scenes.hold(self.cluster, "twins", "w\u043erker")
        self.tab.open(lock_page("twins"))
        for place in ("h1", ".timeline", ".events"):
            self.tab.sees(r"$'w\u043erker'", place)
        self.cluster.run("lock", "billing", "--once", "may\u200b", "true")
        self.tab.load(lock_page("billing"))
        self.tab.sees(r"The job for $'may\u200b'")


class Failures(ConsoleTest):
    # Each node keeps only the last 16 lock events for watches that reconnect.
    node_options = ("--watch-history", "16")

    def push_out_old_events(self, lock):
        """Acquires and releases a lock 25 times, so that the nodes drop all earlier events."""
        for number in range(25):
            self.cluster.call("unlock", key=scenes.hold(self.cluster, lock, f"job-{number}", wait=True)["key"])

    def test_killed_nodes_are_named_until_they_return(self):
        scenes.hold(self.cluster, "survivor", "patient")
        self.tab.open()
        with self.cluster.killed(2):
            self.tab.sees(re.compile("Degraded.*n3 .*unreachable"), ".hero")
            expect(self.page.locator(".brand .unreachable")).to_have_count(1)
            self.inspect("degraded")
            with self.cluster.killed(1):
                self.tab.sees(re.compile("No quorum.*n2 and n3"), ".hero")
                self.inspect("no-quorum")
                self.tab.load(lock_page("survivor"))
                self.tab.sees("The cluster has no quorum", ".notice")
                self.tab.sees("unavailable while the cluster has no quorum")
                self.inspect("no-quorum-lock")
        self.tab.sees("survivor is held by patient")
        self.tab.sees("Healthy", ".top")

    def test_hanging_node_is_noticed_and_no_event_is_missed(self):
        scenes.hold(self.cluster, "before", "early")
        self.tab.open("locks")
        self.tab.sees("early")
        with self.cluster.frozen(0):
            self.tab.sees("Disconnected", ".top")
            # The console stops its clock while it is disconnected. Otherwise, the holds on the page would seem to continue.
            now = "import('/ui/api.js').then((api) => api.now())"
            stopped_at = self.page.evaluate(now)
            expect(self.page.get_by_role("link", name="n2")).to_have_attribute("href", f"//{self.cluster.endpoints[1]}/ui/locks")
            scenes.hold(self.cluster, "meanwhile", "unseen")
            self.inspect("disconnected")
            self.assertEqual(self.page.evaluate(now), stopped_at)
        self.tab.sees("unseen")
        expect(self.page.locator(".notice")).to_have_count(0)

    def test_hidden_tab_closes_its_watch_and_catches_up(self):
        grant = scenes.hold(self.cluster, "hidden/old", "a")
        watches = set()
        self.page.on("request", lambda request: "/v1/watch" in request.url and watches.add(request))
        for end in ("requestfailed", "requestfinished"):
            self.page.on(end, lambda request: watches.discard(request))
        self.tab.open("locks?q=hidden/")
        self.tab.sees("hidden/old")
        # A headless browser never hides a tab by itself.
        self.page.evaluate(SET_HIDDEN, True)
        wait_until(lambda: self.page.evaluate("document.hidden") and not watches, "the watch is closed")
        self.cluster.call("unlock", key=grant["key"])
        scenes.hold(self.cluster, "hidden/new", "b")
        # The watch can't resume where it stopped, so the tab must load the current locks again.
        self.push_out_old_events("noise")
        self.page.evaluate(SET_HIDDEN, False)
        expect(self.page.locator("tbody th")).to_have_text(["hidden/new"])

    def test_incident_outlives_its_events_and_its_leader(self):
        """The console still explains a broken lock after the nodes have dropped its events and the leader has changed."""
        token = scenes.hold(self.cluster, "old", "sleeper")["token"]
        scenes.break_lock(self.cluster, "old", token, lock_delay_ms=500)
        self.push_out_old_events("old")
        stale = {"lock": "old", "token": token, "lowest_accepted": token + 1, "count": 1}
        scenes.report(self.cluster, "old", resource="archive", stale=[stale])
        with self.cluster.killed(self.cluster.leader()):
            self.cluster.wait_ready()
        self.tab.open(f"token?token={token}")
        self.tab.sees("sleeper no longer holds old")
        self.tab.click("link", "Incidents")
        self.tab.click("link", "old")
        for text in ("A lock-delay of", "job-0 acquired the lock", "archive rejected"):
            self.tab.sees(text, ".steps")
        # The timeline has too many clients, so it combines 15 of them in one row.
        self.tab.sees("15 others", ".timeline")
        self.inspect("forgotten")


class Shards(ConsoleTest):
    def test_page_of_a_group_shows_the_shards_of_each_member(self):
        for client, slots in (("worker-a", 40), ("<b>worker-b</b>", 23)):
            scenes.request(self.cluster, client, {"lock": "orders/shards", "capacity": 64, "slots": slots})
        self.tab.open(lock_page("orders/shards"))
        self.tab.sees("63 of 64 slots held")
        self.tab.sees("<b>worker-b</b>" + ", ".join(map(str, range(40, 63))), ".owners")
        self.tab.sees("39worker-a", ".slots")
        self.inspect("shards")
