"""Freezes a holder in a test cluster until it loses its lock, and saves the screenshots for docs/use/console.md."""

import scenes
from browser import Tab, chromium, lock_page, trust_authority
from cluster import REPOSITORY, Cluster

# The console uses the font of the system. The pictures use Inter if it is installed (fonts-inter).
FONT = "document.body.style.fontFamily = 'Inter, system-ui'"


def save(tab, path, last):
    """Saves a screenshot of the page, from its top down to the element with the CSS selector `last`."""
    tab.page.evaluate(FONT)
    tab.resize(1200)
    box = tab.page.locator(last).bounding_box()
    area = {"x": 0, "y": 0, "width": 1200, "height": box["y"] + box["height"] + 32}
    tab.page.screenshot(path=REPOSITORY / path, clip=area, full_page=True)


with Cluster() as cluster, chromium(trust_authority(cluster)) as browser:
    scenes.everyday_locks(cluster)
    tab = Tab(browser, cluster, device_scale_factor=1.5)
    tab.open(lock_page(scenes.INVOICES))
    scenes.frozen_holder(cluster, pause=0.6)
    tab.sees("10 writes accepted")
    save(tab, "docs/images/console-incident.png", ".steps")
    tab.click("link", "Overview")
    tab.page.mouse.move(0, 0)
    tab.sees("rejected 3 late writes")
    save(tab, "docs/images/console-overview.png", ".nodes")
