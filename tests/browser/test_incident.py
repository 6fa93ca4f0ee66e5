"""The dashboard during an incident: failures, slow runs, safe actions and a failover."""

import re
import signal
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from playwright.sync_api import expect

from tests.browser.checks import OVERFLOWING
from tests.browser.conftest import confirm

VIEWS = ("jobs", "incidents", "cluster", "timeline", "schedule", "jobs/job/x-exit/history", "jobs/job/x-exit/log")
LONG_NAME = "z_" + "inventory_snapshot_" * 5
WHILE_DAEMON_LIVES = "while kill -0 $PPID; do sleep 1; done"


def row(page, name):
    return page.locator(f'[role=row][data-job="{name}"]')


def list_problems(page, url, check):
    problems = {}
    for view in VIEWS:
        page.goto(f"{url}#/{view}")
        expect(page.locator("#incident-count")).to_have_text("4")
        expect(page.locator("#panel" if "/job/" in view else "#main")).not_to_be_empty()
        expect(page.locator("text=Loading… >> visible=true")).to_have_count(0)
        if found := page.evaluate(check):
            problems[view] = found
    return problems


@pytest.fixture(scope="module")
def troubled(daemons, tmp_path_factory):
    """A daemon with four failures, a slow run and a late job."""
    hang = tmp_path_factory.mktemp("slow") / "hang"
    jobs = (
        {"name": "a-fine"},
        {"name": "b-late", "sla": {"maxTimeSinceSuccessSeconds": 1}},
        {"name": "c-slow", "command": f"test ! -e {hang} || sleep 300", "concurrencyPolicy": "Forbid"},
        {"name": "w-missing", "command": ["/no/such/program"]},
        {"name": "x-exit", "command": "echo disk full >&2; echo >&2; echo bye; exit 3", "captureStdout": True},
        {"name": "y-timeout", "command": "sleep 300", "executionTimeout": 0.1},
        {"name": LONG_NAME, "command": f"echo {LONG_NAME} >&2"},
    )
    node = daemons(*jobs, name="troubled")
    node.wait_until_ready()
    for name in (*(job["name"] for job in jobs), "c-slow", "c-slow", "x-exit"):
        node.run(name)
    hang.touch()
    for _ in range(25):  # One run, and enough skips to fill the history.
        node.request("POST", "jobs/c-slow/start")
    yield node
    node.request("POST", "jobs/c-slow/cancel")


def test_urgent_jobs_come_first_with_their_reasons_in_words(troubled, open_page):
    page = open_page(troubled.url)
    words = ["could not start", "exit 3", "timed out after 0.1 s", "wrote to stderr", "usually"]
    expect(page.locator(".rows .c-last")).to_contain_text([*words, "no success within 1 s", "ok in"])
    expect(row(page, "c-slow").locator(".tag")).to_have_text("slow")
    expect(row(page, "b-late").locator(".chip, .tag")).to_have_text(["ok", "late"])
    assert 'cronstable_job_slow{job_name="c-slow"} 1.0' in page.request.get(f"{troubled.url}metrics").text()
    expect(page.get_by_role("list", name="Causes").get_by_role("listitem").last).to_have_text("and 1 more job")
    page.locator("#views a").nth(1).click()
    incident = page.locator('[data-name="x-exit"]')
    expect(incident.locator(".error-line")).to_have_text("disk full")
    expect(incident).to_contain_text("2 runs in a row since")


@pytest.mark.parametrize(("target", "key"), [(".name", "r"), ("[data-act=run]", "Enter"), ("[data-act=run]", "Space")])
def test_no_key_starts_a_job_without_confirmation(troubled, open_page, target, key):
    before = len(troubled.get("jobs/a-fine")["history"])
    page = open_page(troubled.url)
    for answer in (["Enter"], ["Tab", "Enter"]):
        expect(page.locator("dialog")).to_have_count(0)
        row(page, "a-fine").locator(target).press(key)
        expect(page.get_by_role("dialog")).to_contain_text("Run a-fine on")
        assert len(troubled.get("jobs/a-fine")["history"]) == before
        for press in answer:
            page.keyboard.press(press)
    troubled.wait_for("jobs/a-fine", lambda job: len(job["history"]) == before + 1)


def test_the_keys_act_on_the_job_in_the_drawer(troubled, open_page):
    page = open_page(f"{troubled.url}#/timeline/job/c-slow/history")
    expect(page.locator("#drawer").get_by_role("button", name="Cancel")).to_be_visible()
    for key, title in ("r", "Run c-slow on"), ("c", "Cancel c-slow?"), ("p", "Pause c-slow"):
        page.locator("#drawer h2").press(key)
        expect(page.get_by_role("dialog")).to_contain_text(title)
        page.keyboard.press("Escape")
        expect(page.locator("dialog")).to_have_count(0)


def test_selected_jobs_are_paused_and_resumed_together(troubled, open_page):
    page = open_page(troubled.url)
    page.get_by_label("Select a-fine").check()
    row(page, "x-exit").locator(".name").press("x")
    page.get_by_label("Selected jobs").get_by_role("button", name="Pause").click()
    page.get_by_role("dialog").get_by_role("button", name="Pause").click()
    expect(page.get_by_text("Paused 2 jobs")).to_be_visible()
    assert [job["name"] for job in troubled.get("jobs") if job["paused"]] == ["a-fine", "x-exit"]
    page.get_by_label("Selected jobs").get_by_role("button", name="Resume").click()
    troubled.wait_for("summary", lambda summary: summary["jobs"]["paused"] == 0)


def test_the_address_keeps_zone_filter_search_and_order(troubled, open_page):
    page = open_page(f"{troubled.url}#/jobs?sort=nonsense&filter=%")
    page.locator("[data-filter=failing]").click()
    page.locator("#search").fill(">&2")
    for _ in ("ascending", "descending"):
        page.locator("[data-by=name]").click()
    page.locator("#zone").click()
    for view in ("Runs", "Jobs"):
        page.get_by_role("link", name=view).click()
    page.reload()
    expect(page.locator(".rows .name")).to_have_text([LONG_NAME, "x-exit"])
    expect(page.locator("[data-filter=failing]")).to_have_attribute("aria-pressed", "true")
    expect(page.locator("#zone")).to_contain_text("Europe/Berlin")


@pytest.mark.parametrize("width", [390, 1280])
def test_long_names_and_errors_do_not_overflow(troubled, open_page, width):
    page = open_page(troubled.url, size=(width, 844), reduced_motion="reduce")
    end = row(page, LONG_NAME).locator(".name").get_by_text(LONG_NAME[-8:], exact=True)
    expect(end).to_be_in_viewport(ratio=0.9)  # Names that begin alike differ there.
    assert list_problems(page, troubled.url, OVERFLOWING) == {}


def test_an_interrupted_occurrence_is_repeated_only_by_force(daemons, open_page, tmp_path):
    command = f"echo charged >> {tmp_path}/charges; test -e {tmp_path}/quick || {WHILE_DAEMON_LIVES}"
    schedule = f"{datetime.now(UTC) - timedelta(hours=12):%M %H} * * *"
    job = {"name": "charge", "command": command, "schedule": schedule, "onMissed": "run-all"}
    node = daemons(job, name="cut", state={"path": f"{tmp_path}/state"})
    node.wait_until_ready()
    node.wait_until(lambda: node.request("POST", "jobs/charge/rerun", {"force": True}), lambda got: "error" not in got)
    node.wait_until(lambda: tmp_path / "charges", Path.exists)
    node.wait_for("state/documents?prefix=running/", lambda found: found["documents"])
    node.signal(signal.SIGKILL)
    node.process.wait(30)
    (tmp_path / "quick").touch()
    node.start()
    node.wait_for("jobs/charge", lambda found: found and "undone" in found)
    page = open_page(node.url)
    page.get_by_role("list", name="Causes").get_by_role("button", name="charge interrupted").click()
    undone, dialog = page.get_by_role("group", name="This occurrence"), page.get_by_role("dialog")
    expect(undone).to_contain_text("It may have succeeded")
    undone.get_by_role("button", name="Rerun").click()
    expect(dialog).to_contain_text("It may already have succeeded.")
    confirm(page, "Rerun anyway")
    expect(dialog.get_by_label("Force it")).to_be_focused()
    assert (tmp_path / "charges").read_text() == "charged\n"
    dialog.get_by_label("Force it").check()
    confirm(page, "Rerun anyway")
    node.wait_for("jobs/charge", lambda found: found["health"] == "ok")
    assert (tmp_path / "charges").read_text() == "charged\n" * 2


def test_a_person_can_close_each_kind_of_incident(daemons, open_page, page_errors, tmp_path):
    page_errors.expected = ("409",)
    nightly = {"command": "exit 3", "schedule": f"{datetime.now(UTC) - timedelta(hours=12):%M %H} * * *"}
    held = {**nightly, "onlyIfLastSucceeded": True}
    jobs = {"manual": nightly, "finished": nightly, "held": held, "given-up": held}
    node = daemons(*({"name": name, **keys} for name, keys in jobs.items()), state={"path": str(tmp_path)})
    node.wait_until_ready()
    node.run("manual")
    for name in list(jobs)[1:]:
        node.request("POST", f"jobs/{name}/rerun", {"force": True})
    node.wait_for("summary", lambda summary: summary["jobs"]["failing"] == 4)
    page = open_page(f"{node.url}#/incidents")
    expect(page.locator(".group h2")).to_have_text("4 jobs failed: exit 3")
    page.get_by_role("button", name="Rerun all").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile("Rerun 3 occurrences.*Not included:manual"))
    confirm(page, "Cancel")
    for name in jobs:
        page.get_by_role("button", name=f"Details of {name}").click()
    expect(page.locator("[data-name=held]")).to_contain_text("onlyIfLastSucceeded")
    for name, button, title, left in [
        ("held", "Release the job", "Dismiss the failure", 3),
        ("manual", "Dismiss", "Dismiss the failure", 2),
        ("finished", "Confirm as succeeded", "Has finished succeeded", 1),
        ("given-up", "Dismiss", "Dismiss 1 occurrence", 1),
        ("given-up", "Dismiss", "Dismiss the failure", 0),
    ]:
        page.locator(f"[data-name={name}]").get_by_role("button", name=button).click()
        page.get_by_role("dialog", name=title).get_by_role("textbox").fill("checked")
        with page.expect_response("**/dismiss"):
            page.keyboard.press("Enter")
        expect(page.locator("#incident-count")).to_have_text(str(left))


def check_log_follows_another_node(page, runner, fixed):
    """The log opens one stream per run, although each run causes several events."""
    streams = []
    page.on("request", lambda request: "/logs?last=2000" in request.url and streams.append(request))
    row(page, "ledger").locator(".name").click()
    expect(page.locator(".log-status")).to_contain_text("on node-b: live")
    runner.request("POST", "jobs/ledger/cancel")
    runner.wait_for("jobs/ledger/runs", lambda found: any(row["outcome"] == "cancelled" for row in found["runs"]))
    expect(page.locator("#drawer .chip")).to_have_text("failed")
    fixed.unlink()
    runner.run("ledger")
    expect(page.locator("#drawer .content").last).to_have_text("ORA-01653")
    assert len(streams) == 2


def test_every_node_explains_the_failure_of_a_dead_leader(daemons, open_page, page_errors, tmp_path):
    page_errors.expected = ("net::ERR_",)
    fixed = tmp_path / "fixed"
    command = f"test -e {fixed} || {{ echo ORA-01653 >&2; exit 3; }}; {WHILE_DAEMON_LIVES}"
    jobs = {"name": "ledger", "command": command, "archiveOutput": True}, {"name": "cut", "command": WHILE_DAEMON_LIVES}
    nodes = []
    for name in ("node-a", "node-b", "node-c"):
        cluster = {"backend": "filesystem", "nodeName": name, "filesystem": {"path": f"{tmp_path}/lease", "ttl": 60}}
        nodes.append(
            daemons(*jobs, name=name, cluster=cluster, state={"path": f"{tmp_path}/state", "topology": "shared"})
        )
        nodes[-1].wait_until_ready()
        nodes[-1].wait_for("leadership", lambda found: found["changes"])
    dead, *survivors = nodes
    dead.request("POST", "jobs/cut/start")
    dead.run("ledger")
    dead.wait_for("state/records", lambda found: "logs/ledger" in found["streams"])
    stale = open_page(f"{dead.url}#/cluster")
    expect(stale.get_by_label("Members").locator("tbody tr")).to_contain_text(["leader", "follower", "follower"])
    dead.signal(signal.SIGKILL)
    dead.process.wait(30)
    expect(stale.locator("#lead")).to_have_text("leader not known")
    expect(stale.locator("#main")).to_have_css("filter", "grayscale(1)")
    assert (
        stale.locator(".banner").get_by_role("link", name="node-b").get_attribute("href") == f"{nodes[1].url}#/cluster"
    )
    stale.close()
    fixed.touch()

    for node in survivors:
        page_errors.hosts.clear()
        node.wait_for("cluster", lambda view: view["leader"] in ("node-b", "node-c"))
        view = node.get("cluster")
        page = open_page(node.url)
        page.get_by_role("link", name="To repair").click()  # click 1
        incident = page.locator('[data-name="ledger"]')
        expect(incident).to_contain_text(re.compile("ledger failed: exit 3 .* on node-aORA-01653"))
        expect(page.locator("#lead")).to_have_text(
            "this node leads" if view["is_leader"] else f"{view['leader']} leads"
        )
        if node is survivors[0]:
            expect(incident).to_contain_text("Next run: in ")
            incident.get_by_role("button", name="Run now").click()  # click 2
            confirm(page)
        expect(incident).to_contain_text(re.compile("running again for .* on node-b"))
        expect(page.locator('[data-name="cut"]')).to_contain_text("interrupted")
        expect(page.locator("#incident-count")).to_have_text("2")
        incident.get_by_role("button", name="Output").click()  # click 3
        expect(page.locator("#drawer .content")).to_have_text(["ORA-01653"])
        page.get_by_role("link", name="Timeline").click()  # click 4
        expect(page.get_by_label("Leadership changes")).to_contain_text(re.compile("node-[bc] leads.*node-a leads"))
        page.get_by_role("link", name="Runs").click()
        rows = page.get_by_role("table", name="Runs of all jobs").get_by_role("row")
        expect(rows.filter(has_text="exit 3")).to_contain_text(re.compile("ledgerfailed.*node-a"))
        expect(rows.filter(has_text="interrupted")).to_contain_text(re.compile("cut.*node-a"))
        page.close()
    check_log_follows_another_node(open_page(survivors[1].url), survivors[0], fixed)
    for node in survivors:
        node.stop()
