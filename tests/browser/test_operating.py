"""The dashboard of one node operates the whole cluster, and says what it knows."""

import re
import signal

import pytest
import yaml
from playwright.sync_api import expect

from cronstable_daemon.cli.main import run
from tests.browser.conftest import confirm, match_path

DUE = "2026-01-01T02:30:00Z"
JOBS = (
    {"name": "single", "command": "echo begun; sleep 300", "captureStdout": True, "concurrencyPolicy": "Forbid"},
    {
        "name": "export",
        "command": "exit 1",
        "description": "<b>Exports</b> a region.",
        "params": {"REGION": {"default": "eu", "choices": ["eu", "us"]}},
        "alert": {"repeatAfter": 3600},
    },
    {"name": "leaving", "command": "sleep 300"},
)


@pytest.fixture(scope="module")
def pair(daemons, tmp_path_factory):
    shared = tmp_path_factory.mktemp("shared")
    election = {"backend": "filesystem", "filesystem": {"path": str(shared)}}
    state = {"path": str(shared / "state"), "topology": "shared"}
    nodes = [daemons(*JOBS, name=name, cluster={**election, "nodeName": name}, state=state) for name in "ab"]
    for node in nodes:
        node.wait_until_ready()
    yield nodes
    for node in nodes:
        node.stop()


def test_a_run_on_another_node_is_followed_asked_about_and_cancelled(pair, open_page, page_errors):
    a, b = pair
    page_errors.expected = ("409",)
    a.request("POST", "jobs/single/start")
    page = open_page(f"{b.url}#/jobs/job/single/log")
    drawer = page.locator("#drawer")
    expect(drawer.locator(".lines .content")).to_have_text(["begun"])
    drawer.get_by_role("button", name="Run now").click()
    confirm(page, "Run")
    expect(page.get_by_role("dialog")).to_contain_text("already running on a")
    assert b.get("jobs/single")["running"] is False
    confirm(page, "Run anyway")
    expect(drawer.locator(".summary")).to_contain_text("on a, b")
    drawer.get_by_role("button", name="Cancel").click()
    confirm(page, "Cancel the selected")
    expect(page.locator("#toasts")).to_contain_text(re.compile("Cancelled single on (a, b|b, a)"))
    a.wait_for("jobs/single", lambda job: not job["running"])


def test_a_row_of_the_history_is_explained_and_run_again(pair, open_page, page_errors):
    a, b = pair
    page_errors.expected = ("409",)
    page = open_page(f"{b.url}#/jobs/job/export/details")
    expect(page.locator("#drawer .description")).to_have_text("<b>Exports</b> a region.")
    expect(page.locator("#panel")).to_contain_text("by the log only; reminds every 1 h")
    page.request.post(f"{a.url}jobs/export/start", data={"scheduledAt": DUE, "params": {"REGION": "us"}})
    page.get_by_role("tab", name="Why").click()
    expect(page.locator("#panel li")).to_contain_text(re.compile("failed on a.*exit 1"))
    page.get_by_role("tab", name="History").click()
    rows = page.get_by_role("region", name="Runs").locator("tbody tr")

    def try_rerun():
        rows.first.get_by_role("button", name="Rerun").click()
        expect(page.get_by_label("REGION")).to_have_value("us")
        with page.expect_response(match_path("jobs/export/start")) as answer:
            confirm(page, "Run")
        if not answer.value.ok:
            # A run's row can be read a moment before the nodes know that the run is over.
            expect(page.get_by_role("dialog")).to_contain_text("waits or is running")
            confirm(page, "Cancel")
        return answer.value.ok

    for count in (2, 3):
        b.wait_until(try_rerun, bool)
        expect(rows).to_have_count(count)
    expect(rows.first).to_contain_text("exit 1for 2026-01-01 02:30 UTCREGION=usstarted by anonymous")


def test_the_run_of_a_removed_job_can_be_cancelled(pair, open_page, page_errors):
    a, _ = pair
    page_errors.expected = ("404",)
    a.request("POST", "jobs/leaving/start")
    config = yaml.safe_load(a.config.read_text())
    a.write(**{**config, "jobs": config["jobs"][:-1]})
    a.signal(signal.SIGHUP)
    row = open_page(a.url).locator("[role=row][data-job=leaving]")
    expect(row.locator(".tag")).to_have_text("removed")
    row.get_by_role("button", name="Cancel leaving").click()
    confirm(row.page, "Cancel the run")
    expect(row).to_have_count(0)


def test_a_click_on_a_member_survives_a_refresh(daemons, open_page, mock_response):
    a = daemons({"name": "idle"})  # A single node has no banner that could move the link.
    a.wait_until_ready()
    page = open_page("about:blank")
    answer = a.get("members")
    member = {**answer["members"][0], "address": f"{a.url}elsewhere", "version": "1.0", "last_contact": None}
    mock_response(page, "members", {**answer, "members": [member]})
    mock_response(page, "elsewhere/", {})
    page.goto(f"{a.url}#/cluster")
    members = page.get_by_role("table", name="Members")
    members.get_by_role("link").hover()
    page.mouse.down()
    mock_response(page, "members", {**answer, "members": [{**member, "version": "2.0"}]})
    expect(members).to_contain_text("2.0")
    page.mouse.up()
    expect(page).to_have_url(f"{a.url}elsewhere/#/cluster")


def test_an_outage_leaves_room_on_a_phone_and_an_unconfirmed_pause_says_so(pair, open_page, mock_response):
    _, b = pair
    page = open_page("about:blank", size=(390, 844))
    cause = "connection refused; " * 20
    troubles = [{"reason": "cluster-store", "severity": "error", "message": f"the cluster's store fails: {cause}"}]
    mock_response(page, "summary", {**b.get("summary"), "troubles": troubles})
    mock_response(page, "cluster", {**b.get("cluster"), "quorate": False})
    mock_response(page, "pause", {"confirmed": False, "message": "this node only"})
    page.goto(b.url)
    expect(page.locator(".banner")).to_contain_text(cause)
    assert page.locator("#banners").bounding_box()["height"] < 844 / 4
    page.get_by_role("button", name="Pause export").click()
    confirm(page, "Pause")
    expect(page.locator("#toasts")).to_have_text("Pause of export: this node only")
    page.get_by_role("link", name="Cluster").click()
    expect(page.locator("dt:text-is('Held by') + dd")).to_have_text("unknown")


def test_a_start_is_forced_into_a_full_pool_and_an_occurrence_is_rerun(daemons, open_page, page_errors):
    page_errors.expected = ("409",)
    jobs = (
        {"name": "hog", "command": "sleep 300", "pool": "db"},
        {"name": "orders", "command": "exit 1", "pool": "db", "schedule": "@yearly"},
        {"name": "report", "command": "true", "after": ["orders"], "schedule": "@yearly"},
    )
    node = daemons(*jobs, pools={"db": {"limit": 1}})
    node.wait_until_ready()
    node.request("POST", "jobs/hog/start")
    page = open_page(f"{node.url}#/jobs/job/orders/log")
    drawer, dialog, toasts = page.locator("#drawer"), page.get_by_role("dialog"), page.locator("#toasts")
    drawer.get_by_role("button", name="Rerun").click()
    expect(dialog).to_contain_text("It may already have succeeded.")
    confirm(page, "Cancel")

    drawer.get_by_role("button", name="Run now").click()
    confirm(page, "Run")
    expect(dialog).to_contain_text("Not started: pool db is full: hog.")
    confirm(page, "Run anyway")
    expect(toasts).to_contain_text("Started orders")

    rerun = ("rerun", "orders", "--force", "--url", node.url)
    assert run(rerun) == 0
    expect(drawer.locator(".summary")).to_contain_text("pool db is full: hog (")
    drawer.get_by_role("button", name="Cancel").click()
    expect(dialog).to_contain_text("waiting attempts are cancelled")
    confirm(page, "Cancel the run")
    node.wait_for("jobs/report", lambda job: "waiting" not in job)

    node.request("POST", "jobs/hog/cancel")
    drawer.get_by_role("button", name="Rerun").click()
    expect(dialog).to_contain_text(re.compile("This runs again: orders for .*skipped"))
    expect(dialog.get_by_role("listitem")).to_have_text([re.compile("report for .*skipped")])
    confirm(page, "Rerun")
    node.wait_for("jobs/orders/runs", lambda rows: any(row["attempt"] == 2 for row in rows["runs"]))
