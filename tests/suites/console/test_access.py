"""Tests signing in, rights, the actions of admins, and names that try to inject code into the console."""

import json

import scenes
from browser import ConsoleTest, expect, lock_page
from cluster import wait_until


class Access(ConsoleTest):
    def confirm(self, verb):
        """Clicks the dialog's button with the label `verb`. Repeats that while the dialog says that the outcome is unknown."""
        dialog = self.page.locator("dialog")

        def is_answered():
            self.tab.click("button", verb)
            expect(dialog.locator(":disabled")).to_have_count(0)
            return not dialog.get_by_text("outcome is unknown").count()

        self.tolerated.append("status of (409|410)")
        wait_until(is_answered, "the cluster answers")

    def test_access_token_stays_in_the_tab_until_sign_out(self):
        stored = "[Object.values(sessionStorage), localStorage.length, document.cookie]"
        token = self.cluster.root["token"]
        scenes.hold(self.cluster, "private", "owner")
        self.tab.load("locks")
        expect(self.page.get_by_label("Access token")).to_be_focused()
        self.tab.enter_token("pässword")
        self.tab.sees("isn’t an access token")
        self.tab.enter_token(token[:-8] + "A" * 8)
        self.tab.sees("is wrong, revoked")
        self.inspect("sign-in")
        self.tab.enter_token(json.dumps(self.cluster.root))
        self.tab.sees("private")
        self.tab.load("locks")
        self.page.get_by_role("searchbox").fill(token)
        self.tab.sees("private")
        self.assertEqual(self.page.evaluate(stored), [[token], 0, ""])
        self.tab.click("button", "Sign out root")
        self.assertEqual(self.page.evaluate(stored), [[], 0, ""])
        self.assertNotIn("private", self.page.content())
        self.tab.enter_token(self.cluster.add_principal("next-user", "observe other/*").read_text())
        self.tab.sees("No lock is in use")

    def test_rights_decide_what_is_shown(self):
        self.tolerated.append("status of 403")
        for name in ("team/a", "team/b", "foreign"):
            scenes.hold(self.cluster, name, "owner")
        self.tab.open("locks", self.cluster.add_principal("ada", "observe team/*", "break team/b"))
        expect(self.page.locator("tbody th")).to_have_text(["team/a", "team/b"])
        self.tab.sees("only the locks that ada may observe")
        self.cluster.run("access", "allow", "ada", "observe foreign")
        self.tab.sees("foreign")
        for name, buttons in (("team/a", 0), ("team/b", 2)):
            self.tab.load(lock_page(name))
            self.tab.sees("is held by owner")
            expect(self.page.locator("main button")).to_have_count(buttons)
        self.cluster.run("access", "disallow", "ada", "observe team/*", "observe foreign")
        self.tab.sees("Permission denied: ada may not observe team/b")
        self.inspect("denied")
        self.tab.click("link", "Overview")
        self.tab.sees("ada doesn’t have permission to observe any locks")
        self.cluster.run("access", "revoke", "ada")
        self.tab.sees("Sign in", "h1")

    def test_breaking_asks_first_and_names_the_token(self):
        token = scenes.hold(self.cluster, "stuck", "old job")["token"]
        self.tab.open(lock_page("stuck"))
        self.tab.click("button", "Break lock…")
        self.tab.sees(f"old job loses the lock with fencing token {token}", "dialog")
        self.inspect("break")
        self.page.keyboard.press("Enter")
        expect(self.page.get_by_role("button", name="Break lock…")).to_be_focused()
        self.assertTrue(self.cluster.lock("stuck")["held"])
        self.page.keyboard.press("Enter")
        self.confirm("Break the lock")
        self.tab.sees("stuck is in lock-delay", "h1")
        self.tab.sees("root broke the lock", ".events")
        self.assertEqual(self.cluster.call("get_history", lock="stuck")["holds"][0]["ended"], "broken")

    def test_late_confirmation_spares_the_next_holder(self):
        """The lock passes to the next holder while the dialog is open. Confirming must not break that holder's lock."""
        first = scenes.hold(self.cluster, "moving", "first")
        scenes.request(self.cluster, "second", {"lock": "moving"})
        self.tab.open(lock_page("moving"))
        self.tab.click("button", "Break lock…")
        self.cluster.call("unlock", key=first["key"])
        self.tab.sees("is held by second", "h1")
        expect(self.page.locator(".handover")).to_have_count(1)
        self.confirm("Break the lock")
        self.tab.sees("This hold has already ended", "dialog")
        self.assertTrue(self.cluster.lock("moving")["held"])
        self.page.keyboard.press("Escape")
        expect(self.page.locator("dialog")).to_have_count(0)
        self.tab.click("button", "Break lock…")
        self.tab.sees("second loses the lock", "dialog")

    def test_ending_a_session_takes_all_its_locks(self):
        scenes.hold(self.cluster, "pool", "innocent", capacity=2)
        scenes.request(self.cluster, "leaky", {"lock": "pool", "capacity": 2}, {"lock": "second"})
        self.tab.open(lock_page("pool"))
        self.page.get_by_role("row", name="leaky").get_by_role("button", name="End session…").click()
        self.confirm("End the session")
        self.tab.sees("leaky lost the lock: an admin ended its session")
        self.tab.sees("1 of 2 slots held", "h1")
        self.assertFalse(self.cluster.lock("second")["held"])

    def test_hostile_names_are_only_text(self):
        names = ["\"'><img src=x onerror=alert(1)>&name=a#%2f+../", "قفل/שלום 7", "__proto__", "W" * 512]
        for name in names:
            client = name[:128]
            old = scenes.hold(self.cluster, name, client)["token"]
            scenes.break_lock(self.cluster, name, old, lock_delay_ms=0)
            new = scenes.hold(self.cluster, name, client, wait=True, metadata="\u202e<script>alert(1)</script>")["token"]
            stale = {"lock": name, "token": old, "lowest_accepted": new, "client": client, "count": 1}
            scenes.report(self.cluster, name, resource=client, stale=[stale])
        self.tab.open()
        for number, name in enumerate(names):
            self.tab.click("link", "Locks")
            self.tab.click("link", name)
            self.tab.sees(f"{name} is held by {name[:128]}", "h1")
            self.tab.sees("Late write rejected")
            expect(self.page.locator("main img, main script")).to_have_count(0)
            self.inspect(f"hostile-{number}")
        for page in ("Locks", "Overview", "Incidents"):
            self.tab.click("link", page)
            self.tab.sees(names[0])
            self.inspect(f"hostile-{page.lower()}", [("light", 420)])
        # The names of both holders, the lock and the resource are right-to-left text. Each is in an element with its own
        # direction, so that it can't reorder the sentence around it.
        expect(self.page.locator(".attention :dir(rtl)")).to_have_text([names[1]] * 4)

    def test_policy_blocks_injected_code_and_other_hosts(self):
        self.tolerated.append("Content Security Policy|Trusted")
        self.tab.open()
        self.page.evaluate(
            """(other) => {
                window.blocked = new Set();
                addEventListener('securitypolicyviolation', (event) => blocked.add(event.effectiveDirective));
                try { document.body.innerHTML = '<b>'; } catch {}
                try { trustedTypes.createPolicy('default', {}); } catch {}
                document.body.setAttribute('style', 'color: red');
                fetch(other).catch(() => {});
            }""",
            f"https://{self.cluster.endpoints[1]}/health",
        )
        directives = ["connect-src", "require-trusted-types-for", "style-src-attr", "trusted-types"]
        wait_until(lambda: self.page.evaluate("[...blocked].sort()") == directives, "the browser blocks all four")
