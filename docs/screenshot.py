"""Takes docs/dashboard.png from a real daemon. Run it with `make screenshot`; it needs Chromium."""

import shutil
import socket
import subprocess
import sys
import tempfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

import yaml
from playwright.sync_api import Page, sync_playwright

from cronstable.cron.expression import Schedule

CRONSTABLE = [sys.executable, "-m", "cronstable"]
NOW = datetime.now(UTC)  # noqa: TID251 - the picture shows the real last week
JOBS = (
    {"name": "billing-usage", "schedule": "30 2 * * *", "onMissed": "run-all"},
    {"name": "billing-invoice", "after": ["billing-usage"]},
    {"name": "billing-charge", "after": ["billing-invoice"]},
    {"name": "billing-mail", "after": ["billing-charge"]},
    {"name": "backup-db", "schedule": "0 1 * * *"},
    {"name": "backup-verify", "after": ["backup-db"]},
    {"name": "export-orders", "schedule": "15 */6 * * *"},
    {"name": "renew-certificates", "schedule": "15 4 * * *"},
    {"name": "send-reminders", "schedule": "0 8 * * *"},
)
FAILURES = (("billing-invoice", 3, "T02"), ("export-orders", 5, "T12"), ("send-reminders", 2, "T08"))
"""The job, how many days ago it failed, and the hour."""


def write_config(directory: Path, url: str) -> Path:
    """Write a configuration whose jobs do nothing, and fail at the times in ``FAILURES``."""
    failures = directory / "failures"
    failures.write_text("".join(f"{job} {NOW - timedelta(days):%Y-%m-%d}{hour}\n" for job, days, hour in FAILURES))
    command = f'! echo "$CRONSTABLE_JOB_NAME $CRONSTABLE_SCHEDULED_AT" | grep -qFf {failures}'
    config = {
        "jobs": [{**job, "command": command} for job in JOBS],
        "cluster": {"backend": "filesystem", "nodeName": "cron-a", "filesystem": {"path": f"{directory}/shared"}},
        "state": {"path": f"{directory}/state", "topology": "shared"},
        "web": {"listen": [url]},
    }
    path = directory / "cronstable.yaml"
    path.write_text(yaml.safe_dump(config))
    return path


def fill_history(page: Page, url: str) -> None:
    """Run each occurrence of the last week. A rerun takes the children along."""
    api = page.request
    for job in (job for job in JOBS if "schedule" in job):
        schedule = Schedule.parse(job["schedule"], job_name=job["name"], zone=UTC)
        for at in schedule.fires(int((NOW - timedelta(7)).timestamp()), int(NOW.timestamp()), 100):
            body = {"scheduledAt": datetime.fromtimestamp(at, UTC).isoformat(), "force": True}
            while not api.post(f"{url}/jobs/{job['name']}/rerun", data=body).ok:  # A new leader refuses at first.
                page.wait_for_timeout(500)
            while api.get(f"{url}/audit?since=604800").json()["open"]:
                page.wait_for_timeout(100)
    body = {"from": (NOW - timedelta(7)).isoformat(), "to": NOW.isoformat(), "reason": "sent by hand"}
    api.post(f"{url}/jobs/send-reminders/dismiss", data=body, fail_on_status_code=True)


def take_picture(url: str, chromium: str) -> None:
    """Fill the history, and save the timeline."""
    with sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=chromium).new_page(viewport={"width": 1280, "height": 625})
        fill_history(page, url)
        page.goto(f"{url}/#/timeline")
        page.locator(".grid .f-failed").first.wait_for()
        page.wait_for_timeout(1500)
        page.screenshot(path=Path(__file__).with_name("dashboard.png"))


def main() -> None:
    """Start a daemon on a free port and take the picture."""
    chromium = (
        shutil.which("chromium-headless-shell")
        or shutil.which("chromium")
        or sys.exit("Chromium is not installed: apt-get install chromium")
    )
    with socket.create_server(("127.0.0.1", 0)) as probe:
        url = f"http://127.0.0.1:{probe.getsockname()[1]}"
    with tempfile.TemporaryDirectory() as directory:
        command = [*CRONSTABLE, "-c", write_config(Path(directory), url), "-l", "critical", "--shutdown-grace", "0"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as daemon:
            try:
                subprocess.run([*CRONSTABLE, "health", "--url", url, "--wait", "60"], check=True)
                take_picture(url, chromium)
            finally:
                daemon.terminate()


if __name__ == "__main__":
    main()
