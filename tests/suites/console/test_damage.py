"""Checks that the worst events are visible, and that an accepted late write comes first."""

import contextlib

import mishaps
import scenes
from browser import ConsoleTest
from playwright.sync_api import expect


class Damage(ConsoleTest):
    def test_accepted_late_write_comes_before_everything_newer(self):
        self.assertEqual(mishaps.drill(self.cluster, "deposits", is_rejected=False), 1)
        for number in range(6):
            token = scenes.hold(self.cluster, f"orders/{number}", "worker")["token"]
            scenes.break_lock(self.cluster, f"orders/{number}", token, lock_delay_ms=0)
        mishaps.pause_holder(self.cluster, "paused")
        mishaps.crash_run(self.cluster, "mail", "2027-01")
        with contextlib.suppress(RuntimeError):
            self.cluster.run("lock", "mail", "--once", "2027-01", "false")
        self.tab.open()
        for page in ("Overview", "Incidents"):
            self.tab.click("link", page)
            expect(self.page.locator(".attention li").first).to_contain_text("drill-resource accepted a late write")
            self.tab.sees("Its process was paused for")
            self.tab.sees("The job ran again for 2027-01")
            self.inspect(f"damage-{page.lower()}")
