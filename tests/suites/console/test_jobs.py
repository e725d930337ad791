"""Tests the list of jobs, the page of a job, and the overview, with 30 jobs in all states."""

import subprocess

from browser import ConsoleTest, expect
from cluster import PROGRAM, wait_until

SIZES = (("dark", 375), ("light", 1440))
ONLY_WALL_CLOCK = {"FAKETIME_DONT_FAKE_MONOTONIC": "1", "FAKETIME_FORCE_MONOTONIC_FIX": "0"}


class Jobs(ConsoleTest):
    def start(self, name, script="true", days_ago=0, machine="web-1", options=()):
        schedule = ["--schedule", "CRON_TZ=Europe/Berlin 30 4 * * *", "--client-name", f"{machine}/{4000 + days_ago}"]
        clock = ["faketime", f"{days_ago} days ago"] if days_ago else []
        command = [*clock, PROGRAM, "--quiet", "lock", name, *schedule, *options, "-c", script]
        process = subprocess.Popen(command, env=self.cluster.environment | ONLY_WALL_CLOCK, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        return process

    def create_jobs(self):
        for days_ago, script in ((3, "true"), (2, "exit 3"), (1, "true"), (0, "exit 3")):
            self.start("backup/postgres", script, days_ago).wait(60)
        self.start("export", "sleep 100 &", options=["--kill-after", "50ms"]).wait(60)
        self.start("invoices/send", days_ago=3).wait(60)
        for customer in range(26):
            self.start(f"reports/customer-{customer:02}").wait(60)
        for machine in ("web-2", "web-3"):
            self.start("reports/customer-00", machine=machine).wait(60)
        self.start("compact", days_ago=1).wait(60)
        self.start("compact", "exec sleep 600", machine="web-2")
        wait_until(lambda: self.cluster.call("list_runs", lock="compact")["running"], "the job runs")

    def test_failed_and_late_jobs_come_first(self):
        self.create_jobs()
        self.cluster.call("lock", key="k" * 32, lock="broken", ttl_ms=60_000)
        self.cluster.run("admin", "break", "broken", "--yes")
        self.tab.open()
        first = ["backup/postgres", "Cut short", "invoices/send is late", "broken"]
        expect(self.page.locator(".attention li")).to_contain_text(first)
        self.inspect("jobs-overview", SIZES)

        self.tab.click("link", "Jobs")
        self.tab.sees("30 jobs, 2 failed, 1 late")
        rows = ["✓✗✓✗Failed (exit code 3)", "Cut short", "Late", "on web-2/4000", "2 invocations skipped"]
        expect(self.page.locator(".jobs tbody tr")).to_contain_text(rows)
        self.inspect("30-jobs", SIZES)

        for name, state in (("invoices/send", "is late"), ("compact", "is running"), ("backup/postgres", "has failed")):
            self.tab.click("link", "Jobs")
            self.tab.click("link", name)
            self.tab.sees(f"{name} {state}", "h1")
            self.tab.sees("30 4 * * * Europe/Berlin", ".schedule")
            self.inspect("job-" + state.split()[1], SIZES)
        expect(self.page.locator(".timeline text").filter(has_text="web-1").filter(has_not_text="/")).to_have_count(1)
