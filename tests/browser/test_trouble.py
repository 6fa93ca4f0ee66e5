"""A follower shows a hung job, a missed job, a pending retry and a dead node on its first screen."""

import re
import signal
from datetime import UTC, datetime, timedelta
from urllib.request import ProxyHandler, build_opener

import pytest
import yaml
from playwright.sync_api import expect

from cronstable_daemon.cli.main import run

RETRY = {"retry": {"maximumRetries": 2, "initialDelay": 900, "maximumDelay": 900, "backoffMultiplier": 1}}
HEALTH = {"backup": "stuck", "export": "missed", "payout": "retrying"}


@pytest.fixture(scope="module")
def follower(daemons, tmp_path_factory):
    folder = tmp_path_factory.mktemp("trouble")
    cluster = {"backend": "filesystem", "filesystem": {"path": str(folder / "election")}}
    state = {"path": str(folder / "state"), "topology": "shared"}
    backup = {"name": "backup", "command": "echo copying >&2; sleep 300", "schedule": "* * * * * * *", "killTimeout": 1}
    backup |= {"concurrencyPolicy": "Forbid", "pool": "database"}
    pools = {"database": {"limit": 1}}
    nodes = []
    for name in ("node-a", "node-b", "node-c"):
        nodes.append(daemons(backup, name=name, cluster={**cluster, "nodeName": name}, state=state, pools=pools))
        nodes[-1].wait_for("cluster", lambda view: view and view.get("leader") == "node-a")
    # The backup must hold the pool before the export is due.
    nodes[0].wait_for("jobs/backup", lambda job: job.get("running"))
    due = f"{datetime.now(UTC) + timedelta(seconds=8):%S %M %H} * * * *"
    jobs = [
        backup,
        {"name": "export", "command": "true", "schedule": due, "pool": "database", "startingDeadlineSeconds": 2},
        {"name": "payout", "command": "echo 503 >&2; false", "schedule": due, "onFailure": RETRY},
        {"name": "payout-receipt", "command": "true", "after": ["payout"]},
        *({"name": f"a-healthy-{n}", "command": "true", "schedule": "0 9 * * mon-fri"} for n in range(12)),
    ]
    for node in nodes:
        node.write(**yaml.safe_load(node.config.read_text()) | {"jobs": jobs})
        node.signal(signal.SIGHUP)
    nodes[1].wait_for("summary", lambda summary: summary["nodes"]["up"] == 3)
    nodes[2].signal(signal.SIGKILL)
    for name, health in HEALTH.items():
        nodes[1].wait_for(f"jobs/{name}", lambda job, health=health: job.get("health") == health)
    nodes[1].wait_for("summary", lambda summary: summary["nodes"]["up"] == 2)
    yield nodes[1]
    nodes[1].stop()
    nodes[0].request("POST", "jobs/backup/pause")
    nodes[0].request("POST", "jobs/backup/cancel")
    nodes[0].stop()


@pytest.mark.parametrize("size", [(1280, 800), (390, 740)], ids=["wide", "phone"])
def test_the_first_screen_shows_all_trouble(follower, open_page, size):
    page = open_page(follower.url, size=size)
    banner = page.locator('[data-key="nodes"]')
    expect(banner).to_have_text(re.compile(r"2 of 3 nodes up; node-c silent since .* \d\d:\d\d.* UTC"))
    expect(banner).to_be_in_viewport(ratio=1)
    for name, health in HEALTH.items():
        expect(page.locator(f'[data-job="{name}"] .chip')).to_have_text(health)
        expect(page.locator(f'[data-job="{name}"] .c-last')).to_be_in_viewport(ratio=1)
    expect(page.locator('[data-job="payout"] .c-next')).to_contain_text("retry 1 in")
    expect(page.locator("#incident-count")).to_have_text("2")  # A job that will be retried needs no repair yet.
    if size[0] < size[1]:
        # Two lines of causes are above the jobs, and the trouble still leaves room for a healthy job.
        expect(page.locator(".causes li")).to_have_count(2)
        expect(page.locator(".rows .name").nth(4)).to_be_in_viewport(ratio=1)


def test_schedules_are_whole_and_times_are_exact(follower, open_page):
    row = open_page(follower.url).locator('[data-job="a-healthy-0"]')
    expect(row.locator(".c-next .at")).to_contain_text(" 09:00 UTC")
    assert row.locator(".words").evaluate("words => words.scrollWidth <= words.clientWidth")


def test_each_incident_says_what_to_do(follower, open_page):
    page = open_page(f"{follower.url}#/incidents")
    cards = {name: page.locator(f'[data-name="{name}"]') for name in HEALTH}
    expect(cards["backup"]).to_contain_text(re.compile("copying.*later occurrences cannot start.*Cancel the run"))
    expect(cards["export"]).to_contain_text(re.compile("missed .* UTC.*startingDeadlineSeconds.*Rerun"))
    expect(cards["payout"]).to_contain_text(re.compile("503.*retry 1 of 2, .* on node-a"))


def test_status_and_the_metrics_agree_with_the_page(follower, capsys):
    assert run(("status", "--url", follower.url)) == 0
    lines = capsys.readouterr().out.splitlines()
    assert re.fullmatch(r"2 of 3 nodes up; node-c silent since .*\d\d:\d\d UTC", lines[0])
    assert "1 stuck, 1 missed, 1 retrying" in lines[1]
    table = lines[next(n for n, line in enumerate(lines) if line.startswith("STATE")) + 1 :]
    assert {line.split()[1]: line.split()[0] for line in table[:3]} == HEALTH
    with build_opener(ProxyHandler({})).open(f"{follower.url}metrics") as response:
        found = re.findall(r'job_health\{health="(\w+)",job_name="(.*)"\} 1', response.read().decode())
    assert {name: health for health, name in found if health != "ok"} == HEALTH
