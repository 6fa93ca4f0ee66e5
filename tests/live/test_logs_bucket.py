"""Three real daemons keep their logs in a real bucket. The log of a run outlives its node."""

import json
import subprocess
import sys
from contextlib import closing

import pytest
from playwright.sync_api import expect, sync_playwright

from tests.browser.conftest import CHROMIUM, INSTALL, launch_chromium
from tests.integration.daemon import wait_until
from tests.live.backends import load_support
from tests.live.fleet import call

pytestmark = [pytest.mark.integration, pytest.mark.release]

ERROR = "ERROR: the ledger does not balance"
JOBS = f"""\
  - name: export
    command: 'seq 1 99999; echo "{ERROR}"; seq 100001 200000; exit 3'
    schedule: '0 0 29 2 *'
"""


def run_logs(node, *arguments):
    command = [sys.executable, "-m", "cronstable", "logs", "export", *arguments]
    url = f"http://127.0.0.1:{node.port}"
    done = subprocess.run([*command, "--url", url], capture_output=True, text=True, timeout=240, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.fixture
def bucket(tmp_path, free_ports, monkeypatch):
    server_class = load_support("logs", "server.py")["Server"]
    for name, value in server_class.ENVIRON.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "s3").mkdir()
    with server_class(tmp_path / "s3", free_ports) as server:
        yield server


@pytest.fixture
def survivor(bucket, make_fleet, tmp_path):
    """Run ``export``, whose line 100,000 is ``ERROR``. Then kill its node, and return another one."""
    fleet, section = make_fleet(3, jobs=JOBS), bucket.build_section()
    for node in fleet.nodes:
        logs = json.dumps(section | {"spool": str(tmp_path / f"{node.name}-spool")})
        node.config.write_text(
            f"{node.config.read_text()}state: {{path: {tmp_path}/state, topology: shared}}\nlogs: {logs}\n"
        )
    fleet.start()
    fleet.wait_until_whole(120)
    call(fleet.nodes[0], "/jobs/export/start", b"")

    def list_runs(node):
        return [run for run in call(node, "/jobs/export/runs")["runs"] if run.get("exit_code") == 3]

    def is_uploaded():
        return any(key.endswith(".log") and ".parts/" not in key for key in bucket.list_keys(section))

    wait_until(lambda: all(map(list_runs, fleet.nodes)), 240, "the end of the run")
    wait_until(is_uploaded, 120, "the upload")
    (run,) = list_runs(fleet.nodes[0])
    victim = next(node for node in fleet.nodes if node.name == run["node"])
    victim.kill()
    return next(node for node in fleet.nodes if node is not victim)


def check_dashboard(node):
    with sync_playwright() as playwright, closing(launch_chromium(playwright)) as browser:
        page = browser.new_page(reduced_motion="reduce")
        page.set_default_timeout(120_000)
        page.goto(f"http://127.0.0.1:{node.port}/#/jobs/job/export/log")
        page.get_by_text("to 200,000 of 200,000").wait_for()
        page.keyboard.press("/")
        page.keyboard.insert_text("error")
        assert page.locator(".line.now .content").inner_text() == ERROR
        expect(page.locator(".line.now")).to_be_in_viewport()
        assert page.locator(".line.now + .line .content").inner_text() == "100001"
        assert page.locator(".line").count() <= 5_000


def test_a_survivor_shows_the_error_in_the_middle_of_a_long_log(survivor):
    (match,) = run_logs(survivor, "--grep", "ERROR")
    assert match.endswith(f"  100000: {ERROR}")
    around = run_logs(survivor, "--run", match.split()[0], "--from-line", "95001", "--limit", "20000")
    assert around == [ERROR if number == 100_000 else str(number) for number in range(95_001, 115_001)]
    assert run_logs(survivor, "--tail", "2") == ["199999", "200000"]
    if CHROMIUM is None:
        pytest.skip(f"Chromium is not installed: {INSTALL}")
    check_dashboard(survivor)
