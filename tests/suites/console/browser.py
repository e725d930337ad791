"""Opens the console in Chromium. Tests derive from `ConsoleTest`, and fail if the browser reports an error.

The module `cluster`, which starts the nodes, is tests/support/cluster.py.
"""

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import unittest
from pathlib import Path
from urllib.parse import urlencode

from axe_playwright_python.sync_playwright import Axe
from cluster import PROGRAM, REPOSITORY, Cluster, wait_until
from playwright.sync_api import Error, expect, sync_playwright

SOURCES = REPOSITORY / "crates/server/ui"
TIMEOUT_MS = 60_000
# Chromium logs each failed request. These can happen in any test: at sign-in, and while a node is down or not the leader.
TOLERATED = r"Failed to load resource: (net::|the server responded with a status of (401|429|503|504))"

expect.set_options(timeout=TIMEOUT_MS)


def stop_all_processes(*_):
    """Stops the clusters on SIGINT or SIGTERM, because unittest does no cleanup when it is interrupted."""
    for cluster in ConsoleTest.clusters:
        cluster.__exit__()
    raise KeyboardInterrupt


def trust_authority(cluster):
    """Runs the commands of docs/reference/console.md, and returns the home folder for a browser that trusts the cluster."""
    blocks = re.findall(r"```sh\n(.*?)```", (REPOSITORY / "docs/reference/console.md").read_text(), re.DOTALL)
    commands = f'palisade() {{ "{PROGRAM}" "$@"; }}\n' + next(block for block in blocks if "certutil" in block)
    subprocess.run(["bash", "-eo", "pipefail", "-c", commands], cwd=cluster.folder, env=cluster.environment, check=True)
    return cluster.folder / "palisade-browser"


@contextlib.contextmanager
def chromium(home):
    # Prefer Google Chrome, because Ubuntu's Chromium is a snap, which can't use another home folder.
    program = os.environ.get("CHROMIUM") or shutil.which("google-chrome") or shutil.which("chromium")
    if not program:
        raise RuntimeError("there is no chromium; install it, or set CHROMIUM")
    only_loopback = ["--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    environment = {"HOME": str(home), "PATH": os.environ["PATH"]}
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=program, args=[*only_loopback, "--disable-gpu"], env=environment)
        with contextlib.closing(browser):
            yield browser


def lock_page(name, **fields):
    return "lock?" + urlencode({"name": name, **fields})


class Tab:
    """A tab with its own storage, which shows the console of the first node."""

    def __init__(self, browser, cluster, **options):
        self.cluster, self.errors, self.requests = cluster, [], []
        self.page = browser.new_page(viewport={"width": 1440, "height": 900}, timezone_id="UTC", **options)
        self.page.set_default_timeout(TIMEOUT_MS)
        self.page.on("console", lambda line: line.type == "error" and self.errors.append(line.text))
        self.page.on("pageerror", lambda error: self.errors.append(error.stack))
        self.page.on("request", lambda request: self.requests.append(request.url))
        if os.environ.get("CONSOLE_FROM_SOURCE"):
            self.page.route("**/ui/*.{js,css}", lambda route: route.fulfill(path=SOURCES / Path(route.request.url).name))

    def load(self, path=""):
        def is_loaded():
            # Chromium cancels all requests when a network interface appears, for example that of a container.
            # The error is then ERR_NETWORK_CHANGED, and the page is loaded again.
            earlier_errors = len(self.errors)
            try:
                self.page.goto(f"https://{self.cluster.endpoints[0]}/ui/{path}")
            except Error as error:
                if "_CHANGED" not in error.message and "interrupted by another navigation" not in error.message:
                    raise
                return False
            return not any("_CHANGED" in error for error in self.errors[earlier_errors:])

        wait_until(is_loaded, "the page is loaded")

    def enter_token(self, text):
        self.page.get_by_label("Access token").fill(text)
        self.page.keyboard.press("Enter")

    def open(self, path="", context=None):
        """Loads a page, and signs in with a context. The default is that of root."""
        self.load(path)
        self.enter_token(json.loads((context or self.cluster.context).read_text())["token"])
        self.sees("Sign out", ".top")

    def sees(self, text, where="main"):
        """Waits until the element with the CSS selector `where` contains the text."""
        expect(self.page.locator(where)).to_contain_text(text)

    def click(self, role, name):
        self.page.get_by_role(role, name=name, exact=True).first.click()

    def resize(self, width):
        self.page.set_viewport_size({"width": width, "height": 900})
        fits = """() => [...document.querySelectorAll('.timeline')]
            .every((picture) => picture.width.baseVal.value === picture.parentNode.clientWidth)"""
        wait_until(lambda: self.page.evaluate(fits), "the timeline has the new width")


class ConsoleTest(unittest.TestCase):
    """Each class gets a cluster and a browser, and each test a tab."""

    node_options = ()
    clusters = []
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        for interruption in (signal.SIGINT, signal.SIGTERM):
            signal.signal(interruption, stop_all_processes)
        cls.cluster = cls.enterClassContext(Cluster(*cls.node_options, has_fast_timers=True))
        cls.clusters.append(cls.cluster)
        cls.browser = cls.enterClassContext(chromium(trust_authority(cls.cluster)))

    def setUp(self):
        self.tab = Tab(self.browser, self.cluster)
        self.page = self.tab.page
        # Patterns of the browser errors that don't fail the test. A test can add more.
        self.tolerated = [TOLERATED]
        self.addCleanup(self.page.close)

    def tearDown(self):
        self.assertEqual([error for error in self.tab.errors if not re.search("|".join(self.tolerated), error)], [])
        for address in [*self.tab.requests, self.page.url]:
            self.assertTrue(address.startswith(f"https://{self.cluster.endpoints[0]}/"), address)
            self.assertNotRegex(address, r"pal1\.|eyJ", "an address has an access token or a sequencer")

    def inspect(self, name, variants=(("dark", 420), ("light", 1440))):
        """Checks the accessibility and the layout of the current page, for each pair of a theme and a width in pixels."""
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(Axe().axe_script)
        for theme, width in variants:
            self.page.emulate_media(color_scheme=theme)
            self.tab.resize(width)
            if folder := os.environ.get("CONSOLE_SCREENSHOTS"):
                self.page.screenshot(path=f"{folder}/{name}-{theme}-{width}.png", full_page=True)
            self.assertEqual(self.page.evaluate(FIND_FLAWS), [], f"{name}, {theme}, {width} px")


# Returns the flaws of a page: violations that the accessibility checker axe finds, horizontal scrolling, and leaked values
# such as `undefined`. axe works in several steps, so `isFrozen` keeps the console from updating the page meanwhile.
FIND_FLAWS = """async () => {
    const parts = document.querySelectorAll('main, .top');
    parts.forEach((part) => (part.isFrozen = true));
    const { violations } = await axe.run({ resultTypes: ['violations'], preload: false });
    parts.forEach((part) => (part.isFrozen = false));
    const flaws = violations.map(({ id, nodes }) => `${id}: ${nodes[0].html} ${nodes[0].failureSummary}`);
    if (document.documentElement.scrollWidth > innerWidth) flaws.push('the page scrolls sideways');
    return flaws.concat(document.body.innerHTML.match(/.{0,40}(undefined|NaN|Infinity|\\bnull\\b|\\[object)/g) ?? []);
}"""
