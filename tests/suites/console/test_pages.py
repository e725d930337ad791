"""Tests each page of the console.

All tests share one cluster. In it, billing-1 was frozen past its lease, billing-2 took over, and the late writes of
billing-1 were rejected. The cluster also has typical locks and two drills (see scenes.py).
"""

import re
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import parse_qsl, urlsplit

import scenes
from browser import ConsoleTest, expect, lock_page
from cluster import wait_until
from scenes import INVOICES

THEMES_AND_WIDTHS = [(theme, width) for width in (420, 1440) for theme in ("dark", "light")]
STEPS = ["Lock granted", "Holder went silent", "Lock lost", "New holder", "Late write rejected"]
# Resources report their writes to the leader. After a change of the leader, a report can be missing or count twice, so
# this pattern accepts any number from 1 to 9.
REJECTED = re.compile(r"invoices-db rejected [1-9] late write")


class Pages(ConsoleTest):
    @classmethod
    def setUpClass(cls):
        # A change of the leader loses the reports of the last second. The setup then starts again with a new cluster.
        for _ in range(4):
            super().setUpClass()
            cls.create_incidents()
            records = scenes.recorded_reports(cls.cluster, INVOICES, "drill/fenced", "drill/unfenced")
            # Each lock has a record for the late write and one for the new holder. billing-1 also wrote before it froze.
            if records == [3, 2, 2]:
                return
            cls.doClassCleanups()
        raise AssertionError(f"reports are missing; the locks have {records} records")

    @classmethod
    def create_incidents(cls):
        scenes.everyday_locks(cls.cluster)
        with ThreadPoolExecutor() as pool:
            fenced = pool.submit(scenes.drill, cls.cluster, "drill/fenced", is_fenced=True)
            unfenced = pool.submit(scenes.drill, cls.cluster, "drill/unfenced", is_fenced=False)
            scenes.frozen_holder(cls.cluster)
        cls.fenced_drill, cls.unfenced_drill = fenced.result(), unfenced.result()
        [cls.lost_hold] = cls.cluster.call("get_history", lock=INVOICES)["holds"]

    def assert_reading_order(self, *lines):
        """Checks the order in Chromium's accessibility tree, which is what a screen reader gets."""
        tree = self.page.context.new_cdp_session(self.page).send("Accessibility.getFullAXTree")["nodes"]
        nodes = {node["nodeId"]: node for node in tree}

        def read(node):
            own = "" if node["ignored"] else f"{node['role']['value']} {node.get('name', {}).get('value', '')}\n"
            return own + "".join(read(nodes[child]) for child in node.get("childIds", []) if child in nodes)

        rest = read(tree[0])
        for line in lines:
            self.assertIn(line, rest)
            rest = rest.split(line, 1)[1]

    def shown_range(self):
        query = dict(parse_qsl(urlsplit(self.page.evaluate("location.href")).query))
        return int(query["from"]), int(query["to"])

    def test_overview_shows_health_incidents_and_queues(self):
        self.tab.open()
        self.tab.sees("Healthy", "h1")
        self.tab.sees("billing-1 lost billing/invoices: its lease expired")
        self.tab.sees(REJECTED)
        self.tab.sees("deploy/api has a long queue: 6 clients")
        self.assert_reading_order(
            *("link Skip", "banner", "navigation Pages", "main", "heading", "heading Needs attention"),
            *("link billing/invoices", "heading Nodes", "columnheader Role", "rowheader n1"),
        )
        self.inspect("overview", THEMES_AND_WIDTHS)

    def test_locks_can_be_sorted_and_searched(self):
        self.tab.open("locks")
        names = self.page.locator("tbody th")
        expect(names.first).to_have_text("deploy/api")
        for text in ("3 of 4 slots", "3 clients, shared", "In lock-delay"):
            self.tab.sees(text)
        self.inspect("locks", THEMES_AND_WIDTHS)
        self.tab.click("link", "Held for")
        expect(names.last).to_have_text("migrations/users")
        self.tab.click("link", "Lock")
        self.page.get_by_role("searchbox").fill("ORDERS-3")
        expect(names).to_have_text(["orders/shard-2", "orders/shard-6", "orders/shard-10"])
        self.page.get_by_role("searchbox").fill("nothing")
        self.tab.sees("No lock in use matches")
        self.page.go_back()
        expect(self.page.get_by_role("searchbox")).to_have_value("")

    def test_timeline_explains_the_frozen_holder(self):
        self.tab.open(lock_page(INVOICES))
        self.tab.sees("billing/invoices is held by billing-2", "h1")
        self.tab.sees(REJECTED, ".story")
        expect(self.page.locator(".steps b")).to_have_text(STEPS)
        expect(self.page.locator(".timeline .accepted")).to_have_count(2)
        parts = [".silent rect", ".delay rect", ".current rect", ".rejected circle"]
        edges = self.page.evaluate("(parts) => parts.map((part) => document.querySelector(part).getBBox().x)", parts)
        self.assertEqual(edges, sorted(set(edges)))
        self.assert_reading_order(
            *("heading billing/invoices is held by billing-2", "heading Timeline", "image Timeline: 2 holds, 1 lost"),
            *("list Steps of the incident", *STEPS, "heading Holder", "heading Queue", "heading Events"),
            *("cell invoices-db rejected", "cell billing-2 acquired the lock", "cell billing-1 lost the lock"),
        )
        self.inspect("lock", THEMES_AND_WIDTHS)

    def test_drill_links_to_its_rejected_or_accepted_write(self):
        self.tab.open(self.fenced_drill)
        expect(self.page.locator(".steps b")).to_have_text(STEPS)
        self.inspect("drill")
        self.tab.load(self.unfenced_drill)
        self.tab.sees("accepted a late write", ".story")
        self.tab.sees("late write ACCEPTED", ".timeline")
        self.inspect("drill-unfenced")
        self.tab.click("link", "Overview")
        expect(self.page.locator(".attention li", has_text="accepted a late write")).to_contain_text("drill/unfenced")

    def test_small_clock_skew_at_a_handover_is_no_incident(self):
        """The new holder's write seems 100 µs older than that of the old holder. The console must not call that a late write."""
        first = scenes.hold(self.cluster, "skewed", "first")
        self.cluster.call("unlock", key=first["key"])
        second = scenes.hold(self.cluster, "skewed", "second")
        self.cluster.call("unlock", key=second["key"])
        at = self.cluster.lock("skewed")["previous"]["ended_at_us"]
        writes = [
            {"lock": "skewed", "token": grant["token"], "count": 1, "first_at_us": time, "last_at_us": time}
            for grant, time in ((second, at - 100), (first, at))
        ]
        scenes.report(self.cluster, "skewed", resource="store", accepted=writes)
        self.tab.open(lock_page("skewed"))
        expect(self.page.locator(".timeline .accepted")).to_have_count(2)
        expect(self.page.locator(".story")).to_have_count(0)

    def test_dragging_zooms_to_the_selected_time(self):
        granted, lost = self.lost_hold["granted_at_us"] // 1000, self.lost_hold["ended_at_us"] // 1000
        self.tab.open(lock_page(INVOICES, **{"from": granted, "to": lost + 2000}))
        self.tab.sees("lock-delay", ".timeline")
        picture = self.page.locator(".timeline")
        left, right = picture.locator(".delay rect").evaluate("(bar) => [0, bar.getBBox().width].map((x) => x + bar.getBBox().x)")
        picture.drag_to(picture, source_position={"x": right, "y": 150}, target_position={"x": left, "y": 150})
        start, end = self.shown_range()
        self.assertAlmostEqual(start, lost, delta=200)
        self.assertAlmostEqual(end, lost + 2000, delta=200)
        self.tab.click("link", "Zoom out")
        self.assertAlmostEqual(self.shown_range()[0], start - (end - start) / 2, delta=1)
        self.page.go_back()
        self.assertEqual(self.shown_range(), (start, end))

    def test_long_time_without_events_is_shortened(self):
        lost = self.lost_hold["ended_at_us"] // 1000
        self.tab.open(lock_page(INVOICES, **{"from": lost - 7_300_000, "to": lost + 20_000}))
        self.tab.sees("Nothing happened for 2 h", ".timeline")
        self.assertGreater(self.page.locator(".silent rect").bounding_box()["width"], 50)
        self.inspect("quiet")

    def test_headline_says_the_state_of_each_kind_of_lock(self):
        self.tab.open()
        for name, text in {
            "deploy/api": "you would be number 7 in the queue",
            "gpu/pool": "has 3 of 4 slots held",
            "catalog/snapshot": "is shared by 3 clients",
            "migrations/users": "is in lock-delay",
            "unused": "is free",
        }.items():
            self.tab.load(lock_page(name))
            self.tab.sees(text, "main header")
            self.inspect(f"lock-{name.split('/')[0]}")

    def test_incident_links_to_its_timeline(self):
        self.tab.open("incidents")
        self.tab.sees("migrator-1 lost migrations/users: an admin broke the lock")
        self.inspect("incidents", THEMES_AND_WIDTHS)
        self.tab.load("incidents?prefix=billing/")
        self.tab.click("link", "All")
        expect(self.page.locator(".attention li")).to_have_text([REJECTED])
        self.tab.click("link", INVOICES)
        expect(self.page.locator(".steps b")).to_have_text(STEPS)

    def test_tokens_and_sequencers_are_checked(self):
        grant = scenes.hold(self.cluster, "checked", "checker")
        readers = [scenes.hold(self.cluster, "read", name, mode="shared") for name in ("early", "late")]
        self.cluster.call("unlock", key=readers[0]["key"])
        signed, signature = grant["sequencer"].rsplit(".", 1)
        self.tab.open(f"token?token={grant['token']}")
        self.tab.sees("checker holds checked")
        for text, answer in [
            (f"{signed}.{'B' if signature[0] == 'A' else 'A'}{signature[1:]}", "This sequencer is invalid"),
            (grant["sequencer"], "checker holds checked"),
            (self.cluster.root["token"], "This is an access token"),
            (readers[0]["token"], "late holds read"),
            (7, "Token 7 is unknown"),
            (self.lost_hold["session"], f"Token {self.lost_hold['session']} is unknown"),
            (10**30, f"Token {10**30} is unknown"),
            (self.lost_hold["token"], "billing-1 no longer holds billing/invoices"),
        ]:
            self.page.get_by_label("Fencing token or sequencer").fill(str(text))
            self.page.keyboard.press("Enter")
            self.tab.sees(answer, ".result")
            self.assertEqual(self.page.evaluate("location.search"), f"?token={text}" if isinstance(text, int) else "")
        self.inspect("token", THEMES_AND_WIDTHS)

    def test_keyboard_finds_a_lock_and_keeps_the_focus(self):
        self.tab.open()
        self.tab.load()
        self.tab.sees("Needs attention")
        self.page.keyboard.press("Tab")
        self.page.keyboard.press("Enter")
        expect(self.page.locator("main")).to_be_focused()
        # The key "/" opens the search, and "ing/inv" matches billing/invoices.
        self.page.keyboard.type("/ing/inv")
        expect(self.page.locator("tbody th")).to_have_text([INVOICES])
        self.page.keyboard.press("Enter")
        self.tab.sees("is held by billing-2", "h1")
        expect(self.page.locator("main")).to_be_focused()
        zoom = self.page.get_by_role("link", name="Zoom in")
        wait_until(lambda: self.page.keyboard.press("Tab") or zoom.evaluate("(link) => link.matches(':focus')"), "Tab")
        self.page.keyboard.press("Enter")
        self.tab.sees("Latest", ".choices")
        expect(zoom).to_be_focused()

    def test_ages_ignore_a_wrong_clock_of_the_browser(self):
        self.page.add_init_script("{ const real = Date.now; Date.now = () => real() + 3 * 86_400_000; }")
        self.tab.open(lock_page(INVOICES))
        self.tab.sees(re.compile(r"It acquired the lock \d+\s(s|min)\s"))

    def test_wrong_addresses_are_explained(self):
        self.tolerated.append("status of 400")
        # Every JavaScript object has the properties `constructor` and `__proto__`. They must not count as a page or a sort order.
        self.tab.open("constructor")
        self.tab.sees("Page not found")
        for path, text in {
            "lock": "Could not load this",
            "locks?sort=__proto__": INVOICES,
            lock_page(INVOICES) + "&from=1&to=1e99": "Late write rejected",
            lock_page(INVOICES) + "&from=1&to=2": "No holders are recorded in this time range.",
        }.items():
            self.tab.load(path)
            self.tab.sees(text)
