"""Takes the manual's screenshots of the dashboard. Run it with `make screenshot`; it needs Chromium and pngquant.

Whole daemons run a week of jobs on virtual time, as in the scenario tests. Only their processes and their store
are fake. Then time passes at its real speed, and Chromium opens the leader's dashboard.
"""

import logging
import shutil
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import anyio
from playwright.sync_api import Page, Route, expect, sync_playwright

from cronstable.leadership import LeaseTiming
from cronstable.testing.clock import real_time, run_virtual
from tests.browser.conftest import CHROMIUM, INSTALL, launch_chromium
from tests.daemons import Fleet

NODES = ("node-a", "node-b", "node-c")
NOW = datetime(2026, 11, 30, 8, 12, tzinfo=UTC)
WIDTH = 1400
BAD_NIGHT = "2026-11-28"
JOBS = (
    {"name": "backup", "schedule": "0 1 * * *", "command": "dump-database"},
    {"name": "backup-verify", "after": "backup", "command": "restore-test"},
    {"name": "invoice", "schedule": "0 3 * * *", "command": "make-invoices", "onMissed": "run-all"},
    {"name": "charge", "after": "invoice", "command": "charge-cards"},
    {"name": "receipts", "after": "charge", "command": "send-receipts"},
    {"name": "export-orders", "schedule": "0 */6 * * *", "command": "export-orders"},
    {"name": "send-reminders", "schedule": "0 8 * * 1-5", "command": "send-reminders"},
)
TAGS = {"backup": "ops", "backup-verify": "ops", "invoice": "billing", "charge": "billing", "receipts": "billing"}
DESCRIPTIONS = {
    "backup": "Dumps the database.",
    "backup-verify": "Restores the dump.",
    "invoice": "Bills the usage of the last day. Runbook: https://wiki.example.org/invoice",
    "charge": "Charges the cards.",
    "receipts": "Mails the receipts.",
    "export-orders": "Fills the warehouse.",
    "send-reminders": "Asks for late payments.",
}
SECONDS = {"backup": 754, "backup-verify": 412, "invoice": 96, "charge": 238, "receipts": 51}
"""How long a job usually runs."""
OUTPUT = f"""billing the night of {BAD_NIGHT}
read 18,204 usage records of 1,312 customers
fetching the tax rates
"""
ERROR = "tax.example.org: 503 Service Unavailable\n"


def describe(job: dict) -> dict:
    """Return the job with its tag and its description."""
    return job | {"tags": [TAGS.get(job["name"], "shop")], "description": DESCRIPTIONS[job["name"]]}


class Shop(Fleet):
    """A site whose invoices fail in one night."""

    def __init__(self):
        start = (NOW - timedelta(7)).replace(hour=23, minute=50)
        super().__init__(*map(describe, JOBS), state="shared", at=start.timestamp())
        self.sections["defaults"] = {"captureStdout": True, "archiveOutput": True}
        self.timing = LeaseTiming.for_ttl(15)

    def script(self, process):
        process.lasts = SECONDS.get(process.job, 18) * (1 + process.pid * 7 % 10 / 50)
        if (process.job, process.env["CRONSTABLE_SCHEDULED_DATE"]) == ("invoice", BAD_NIGHT):
            process.lasts, process.exit_code = 31, 1
            process.stdout, process.stderr = OUTPUT.encode(), ERROR.encode()


def find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return probe.getsockname()[1]


def save(page: Page, path: Path, last: str) -> None:
    """Save the page down to the end of the element ``last``."""
    expect(page.locator("#link")).to_have_text("live")
    expect(page.locator(".banner")).to_have_count(0)
    expect(page.locator("#zone")).to_contain_text(f"{NOW:%H}:1")  # The page begins with the browser's own clock.
    page.mouse.move(0, 0)
    box = page.locator(last).last.bounding_box()
    page.screenshot(path=path, clip={"x": 0, "y": 0, "width": WIDTH, "height": box["y"] + box["height"] + 12})


def name_addresses(route: Route) -> None:
    """Replace the members' loopback addresses with names such as ``node-a:8080``."""
    answer = route.fetch().json()
    for member in answer["members"]:
        member["address"] = f"http://{member['node']}:8080"
    route.fulfill(json=answer)


def take_pictures(url: str, folder: Path) -> None:
    """Walk through the dashboard, and check that each picture shows what the guide says."""
    with sync_playwright() as playwright, launch_chromium(playwright) as browser:
        page = browser.new_page(viewport={"width": WIDTH, "height": 800}, locale="en-GB", reduced_motion="reduce")
        page.route("**/members", name_addresses)
        page.goto(url)
        expect(page.locator(".causes li")).to_have_text(f"invoice failed: exit 1 ({BAD_NIGHT} 03:00 UTC) {ERROR}")
        save(page, folder / "pictures/jobs.png", ".rows .row")

        page.get_by_role("link", name="Cluster").click()
        expect(page.get_by_role("table", name="Members").locator(".chip")).to_have_text(["up"] * len(NODES))
        save(page, folder / "pictures/cluster.png", ".card:has([aria-label=Members])")

        page.get_by_role("link", name="Timeline").click()
        expect(page.locator("#main")).to_contain_text("66 due: 3 not done, 63 ok")
        expect(page.locator(".grid .f-done").first).to_be_visible()
        expect(page.locator(".grid .f-repaired")).to_have_count(0)
        save(page, folder / "dashboard.png", ".grid")

        page.locator(".grid .f-failed").click()
        expect(page.locator("#drawer .lines")).to_contain_text(ERROR)
        expect(page.locator(".occurrence button")).to_contain_text(["Rerun", "Dismiss", "Confirm as succeeded"])
        save(page, folder / "pictures/run.png", "#drawer .line")
        page.unroute_all(behavior="ignoreErrors")


async def run_week(shop: Shop) -> None:
    """Run the jobs until ``NOW``. The daemon works only around full hours and ends of runs, which saves its timers."""
    node = await shop.start(NODES[0], wait=2)
    while (now := shop.clock.now().wall) < NOW.timestamp():
        ends = (process.when + process.lasts for process in shop.processes.values())
        node.pause()
        await anyio.sleep(min(now - now % 3600 + 3600, NOW.timestamp(), *ends) - now - 0.5)
        node.heal()
        await anyio.sleep(2)
    await node.stop()


async def play(folder: Path) -> None:
    """Run the week, start the cluster on its history, and save the pictures in ``folder``."""
    async with Shop().running() as shop:
        await run_week(shop)
        shop.election = "claims"
        urls = [f"http://127.0.0.1:{find_free_port()}" for _ in NODES]
        for name, url in zip(NODES, urls, strict=True):
            shop.sections["web"] = {"listen": [url]}
            with real_time():  # A listener opens in a thread.
                await shop.start(name, wait=0.5)
        await anyio.sleep(40)
        with real_time():
            await anyio.to_thread.run_sync(take_pictures, urls[0], folder)


def main(folder: Path) -> None:
    if CHROMIUM is None or shutil.which("pngquant") is None:
        sys.exit(f"Chromium or pngquant is not installed: {INSTALL} pngquant")
    logging.disable()  # The failed night is no error of this script.
    run_virtual(lambda: play(folder))
    subprocess.run(["pngquant", "--force", "--nofs", "--ext", ".png", *folder.rglob("*.png")], check=True)


if __name__ == "__main__":
    main(Path(__file__).parent)
