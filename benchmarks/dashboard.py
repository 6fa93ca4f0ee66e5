"""Measures the time from opening the dashboard to its first rows. The target is one second with 2,000 jobs."""

import argparse
import shutil
import socket
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

import yaml
from playwright.sync_api import sync_playwright

CRONSTABLE = [sys.executable, "-m", "cronstable"]
WATCH_ROWS = """window.firstRows = new Promise((resolve) => new MutationObserver(() => {
    if (document.querySelector("[data-job]")) requestAnimationFrame(() => resolve(performance.now()));
}).observe(document, { childList: true, subtree: true }))"""


def measure(url: str, chromium: str, rounds: int) -> list[float]:
    """Return the milliseconds until the first rows, each time with an empty browser cache."""
    times = []
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium)
        for _ in range(rounds):
            with browser.new_page() as page:
                page.add_init_script(WATCH_ROWS)
                page.goto(url)
                page.wait_for_selector("[data-job]")
                times.append(page.evaluate("window.firstRows"))
    return times


def main() -> None:
    """Start a daemon on a free port and print the times."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--jobs", type=int, default=2000)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    chromium = shutil.which("chromium") or sys.exit("Chromium is not installed: apt-get install chromium")
    with socket.create_server(("127.0.0.1", 0)) as probe:
        url = f"http://127.0.0.1:{probe.getsockname()[1]}"
    jobs = [{"name": f"job-{n}", "schedule": "H H * * *", "command": "true"} for n in range(args.jobs)]
    with tempfile.TemporaryDirectory() as directory:
        config = Path(directory, "cronstable.yaml")
        config.write_text(yaml.safe_dump({"jobs": jobs, "web": {"listen": [url]}}))
        with subprocess.Popen([*CRONSTABLE, "-c", config, "-l", "critical"]) as daemon:
            try:
                subprocess.run([*CRONSTABLE, "health", "--url", url, "--wait", "60"], check=True)
                times = measure(url, chromium, args.rounds)
            finally:
                daemon.terminate()
    print(f"first rows of {args.jobs} jobs: median {statistics.median(times):.0f} ms, slowest {max(times):.0f} ms")


if __name__ == "__main__":
    main()
