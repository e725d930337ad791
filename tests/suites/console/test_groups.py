"""Tests the page of a group of shards, the incidents of its members, and the runs of a job."""

import re
import signal
import subprocess

import scenes
from browser import ConsoleTest, expect, lock_page
from cluster import PROGRAM, wait_until

MARKUP = "<b>worker-c</b>"
SIZES = (("dark", 375), ("light", 1440))


class Groups(ConsoleTest):
    def start(self, *arguments):
        process = subprocess.Popen([PROGRAM, "--quiet", *arguments], env=self.cluster.environment, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.terminate)
        self.addCleanup(process.send_signal, signal.SIGCONT)
        return process

    def member(self, group, count, client, script="exec sleep 600", ttl="60s"):
        options = ["--count", str(count), "--ttl", ttl, "--lock-delay", "0s", "--client-name", client]
        return self.start("shards", group, *options, "--", "sh", "-c", script)

    def join(self, group, count, client, slots):
        """Joins a group without processes, and returns the session."""
        session = scenes.open_session(self.cluster, client)
        seat = {"lock": f"{group}/members", "capacity": 1000}
        self.cluster.call("acquire", key=session["key"], number=1, locks=[seat], metadata=str(count))
        shards = {"lock": f"{group}/shards", "capacity": count, "slots": slots}
        self.cluster.call("acquire", key=session["key"], number=2, locks=[shards])
        return session

    def test_a_frozen_member_is_one_incident_and_each_shard_has_a_row(self):
        frozen = self.member("orders", 16, "worker-a", ttl="6s")
        self.member("orders", 16, "worker-b")
        self.member("orders", 16, MARKUP)
        self.tab.open()
        wait_until(lambda: self.cluster.lock("orders/shards")["slots"], "a shard has an owner")
        self.tab.load(lock_page("orders"))
        expect(self.page.locator(".members tbody small")).to_have_text([re.compile(r"\d")] * 3)
        frozen.send_signal(signal.SIGSTOP)
        self.tab.sees("orders has 16 shards and 2 members", "h1")
        self.tab.sees("Every shard has an owner")
        expect(self.page.locator(".shards tbody th")).to_have_text([str(shard) for shard in range(16)])
        expect(self.page.locator(".attention li")).to_have_text([re.compile(r"worker-a lost .*shard.* of orders/shards")])
        self.tab.sees(MARKUP, ".members")
        colors = "(bars) => new Set(bars.map((bar) => getComputedStyle(bar).fill)).size"
        self.assertEqual(self.page.locator(".shards svg svg rect").evaluate_all(colors), 3)
        self.inspect("group-16", SIZES)
        self.page.locator(".shards tr:has(.lost) a").first.click()
        self.tab.sees("orders/shards[", "h1")
        self.tab.sees("worker-a lost the lock", ".story")

    def test_failing_work_is_named(self):
        self.member("mail", 4, "worker-a", "[ $PALISADE_SLOT != 2 ] && exec sleep 600; sleep 0.3")
        self.tab.open("group?name=mail")
        self.tab.sees("Failing: shard 2.", ".problems")
        expect(self.page.locator(".shards .problem th")).to_have_text(["2"])
        self.inspect("group-4", SIZES)

    def test_a_thousand_shards_share_rows_and_have_pages(self):
        lost, *_ = [self.join("events", 1000, f"consumer-{number}.eu-west.example.com", 250) for number in range(4)]
        self.cluster.call("end_session", session=lost["session"], lock_delay_ms=0)
        self.join("events", 1000, "consumer-4.eu-west.example.com", 200)
        self.tab.open(lock_page("events/shards"))
        self.tab.sees("No owner: 50 shards (200–249)", ".problems")
        expect(self.page.locator(".shards tbody tr")).to_have_count(5)
        self.inspect("group-1000", SIZES)
        self.tab.click("link", "200–299")
        expect(self.page.locator(".shards tbody th")).to_have_text([str(shard) for shard in range(200, 300)])
        expect(self.page.locator(".shards .problem")).to_have_count(50)
        self.tab.click("link", "Overview")
        expect(self.page.locator(".attention li", has_text="events/")).to_contain_text("lost 250 shards (0–249) of events/shards")

    def test_each_key_of_a_job_has_its_runs(self):
        key = "<i>monday</i>"
        for client, script in (("cron-a", "exit 3"), ("cron-b", "sleep 0.3"), ("cron-c", "true")):
            self.start("lock", "nightly", "--once", key, "--client-name", client, "-c", script).wait(60)
        self.start("lock", "nightly", "--once", "tonight", "--client-name", "cron-a", "--", "sleep", "600")
        self.tab.open(lock_page("nightly"))
        self.tab.sees("The job for tonight: Running on cron-a", ".job")
        rows = ["tonightRunningcron-a", f"{key}Donecron-b", "Failed (exit code 3)cron-a", "Skippedcron-c"]
        expect(self.page.locator(".runs tbody tr")).to_contain_text(rows)
        self.tab.sees(f"cron-c skipped the job for {key}", ".events")
        expect(self.page.locator(".timeline .skipped").first).to_be_attached()
        self.inspect("job", SIZES)

    def test_failed_job_is_first_in_the_list_and_found(self):
        failed = "billing/<b>send-invoices</b>"
        for name, key, script in (("billing/archive", "may", "true"), (failed, "may", "true"), (failed, "june", "exit 3")):
            self.start("lock", name, "--once", key, "--client-name", "cron-a", "-c", script).wait(60)
        self.tab.open(lock_page(failed))
        expect(self.page.locator(".timeline .hold.failed").first).to_be_attached()
        self.tab.click("link", "Overview")
        self.tab.sees("for june: Failed (exit code 3)", ".attention")
        self.tab.click("link", "Jobs")
        expect(self.page.locator(".jobs tbody tr")).to_contain_text([failed, "billing/archive✓Done"])
        self.inspect("jobs", SIZES)
        for page in ("Jobs", "Locks"):
            self.tab.click("link", page)
            self.page.locator(".find input").fill("INVOICES")
            expect(self.page.locator(".jobs tbody tr")).to_have_count(1)
            self.page.keyboard.press("Enter")
            self.tab.sees("The job for june: Failed", ".job")
