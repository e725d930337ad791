"""Tests what the console shows after the cluster has forgotten holds."""

import re
import secrets

import scenes
from browser import ConsoleTest, expect, lock_page


class Gaps(ConsoleTest):
    def hold_briefly(self, lock, client):
        self.cluster.call("unlock", key=scenes.hold(self.cluster, lock, client, wait=True)["key"])

    def test_forgotten_holds_are_a_gap_and_the_incident_keeps_its_next_holder(self):
        self.cluster.call("set_settings", settings={"history_others_max": 2})
        self.cluster.call("lock", key=secrets.token_hex(16), lock="billing", client="frozen", ttl_ms=2000, lock_delay_ms=500)
        self.hold_briefly("billing", "second")
        self.tab.open(lock_page("billing"))
        self.tab.sees("second acquired the lock", ".steps")
        expect(self.page.locator(".timeline .gap")).to_have_count(0)

        for client in ["forgotten"] + ["third"] * 4:
            self.hold_briefly("billing", client)
        self.tab.load(lock_page("billing"))
        expect(self.page.locator(".timeline .gap").last).to_be_visible()
        self.tab.sees(re.compile("second acquired the lock.*no longer has a record of how that hold ended", re.DOTALL), ".steps")
        self.tab.sees("Gap: before this time")
        self.inspect("gap")

        self.tab.click("link", "Incidents")
        self.tab.sees("second acquired the lock")
        lines = self.cluster.run("history", "billing").splitlines()
        self.assertIn("gap", lines[next(at for at, line in enumerate(lines) if "frozen" in line) - 1])
