"""The ``timeline`` scenario of ``make bench``: what PostgreSQL sends for one open Timeline of the usual site."""

import shutil
import time

from harness import Case, MeasurementFailed
from playwright.sync_api import sync_playwright
from usual_site import DAY, count_sent, run_site

COLUMNS = ("Without a dashboard (MB a day)", "Opening the Timeline (MB)", "Keeping it open (MB a day)")
IDLE_SECONDS = 60
OPEN_SECONDS = 300
"""The longest pause between two requests for a row that is out of sight."""


def measure(case: Case) -> tuple[float, ...]:
    """Return the figures of ``COLUMNS``. The last one is on top of the first."""
    if (chromium := shutil.which("chromium-headless-shell")) is None:
        raise MeasurementFailed("needs Chromium: apt-get install chromium-headless-shell")
    with run_site(case) as setup, sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--no-sandbox", "--disable-gpu"])
        page = browser.new_page(viewport={"width": 1920, "height": 1080}, reduced_motion="reduce")
        start = count_sent(setup.server)
        time.sleep(IDLE_SECONDS)
        idle = count_sent(setup.server)
        page.goto(f"http://127.0.0.1:{setup.nodes[-1].port}/#/timeline")
        page.locator(".totals", has_text=" due", has_not_text="jobs read").wait_for(timeout=1000 * case.timeout)
        opened = count_sent(setup.server)
        page.wait_for_timeout(1000 * OPEN_SECONDS)
        base, whole = (idle - start) / IDLE_SECONDS, (count_sent(setup.server) - opened) / OPEN_SECONDS
    return base * DAY / 1e6, (opened - idle) / 1e6, (whole - base) * DAY / 1e6
