"""The dashboard with tokens that are limited to some jobs or to starting them, and the record of actions."""

import re
import signal
from datetime import UTC, datetime, timedelta

import pytest
import yaml
from playwright.sync_api import expect

from tests.browser.checks import CHECKS, injected
from tests.browser.conftest import HOSTILE, confirm

CONTROLS = re.compile(r"^(Rerun|Dismiss|Pause|Resume|Cancel|Confirm|Release)")


@pytest.fixture(scope="module")
def teams(daemons, tmp_path_factory):
    """A node on which web-own has failed, and db-dump has failed and blocks web-report. db-hold fills the pool."""
    folder = tmp_path_factory.mktemp("teams")
    tokens = [
        {"label": "ops", "value": "ops", "scopes": ["control"]},
        {"label": "web", "value": "web", "scopes": ["control"], "jobs": ["web-*"]},
        {"label": "support", "value": "support", "scopes": ["view", "start"], "jobs": ["web-*"]},
        {"label": "shop", "value": "shop", "scopes": ["start"], "jobs": ["web-sync"]},
        {"label": "guest", "value": "guest", "scopes": ["view"]},
    ]
    night = datetime.now(UTC).replace(second=0, microsecond=0) - timedelta(hours=12)
    failing = {"schedule": f"{night:%M %H} * * *", "command": "exit 3"}
    jobs = [
        {"name": "db-dump", **failing},
        {"name": "db-hold", "schedule": "@manual", "command": "sleep 300", "pool": "db"},
        {"name": "web-own", **failing},
        {"name": "web-report", **failing, "after": ["db-dump"], "pool": "db"},
        {"name": "web-sync", "schedule": "@yearly", "command": "sleep 300"},
    ]
    state = {"path": str(folder / "state")}
    node = daemons(*jobs, name="teams", web={"authTokens": tokens}, state=state, pools={"db": {"limit": 1}})
    node.headers = {"Authorization": "Bearer ops"}
    node.wait_until_ready()
    node.wait_until(
        lambda: node.request("POST", "jobs/db-dump/rerun", {"dryRun": True, "force": True}),
        lambda plan: "occurrences" in plan and "refusal" not in plan,
    )
    for name in ("web-own", "db-dump"):
        node.request("POST", f"jobs/{name}/rerun", {"scheduledAt": night.isoformat(), "force": True})
        node.wait_for(f"jobs/{name}", lambda job: job["health"] == "failing")
    node.wait_for("jobs/web-report", lambda job: job.get("undone"))
    node.request("POST", "jobs/db-hold/start")
    yield node
    node.request("POST", "jobs/db-hold/cancel")


@pytest.fixture
def open_as(teams, open_page):
    def opened(token, address=""):
        stored = [{"origin": teams.url[:-1], "localStorage": [{"name": "cronstable-token:/", "value": token}]}]
        return open_page(teams.url + address, storage_state={"cookies": [], "origins": stored})

    return opened


def test_a_team_sees_its_jobs_and_only_the_names_of_others(open_as):
    page = open_as("web")
    expect(page.locator("#limit")).to_have_text("only web-*")
    expect(page.locator("[data-job] .name")).to_have_text(["web-own", "web-report", "web-sync"])
    for view in ("Timeline", "Runs", "Schedule", "To repair"):
        page.get_by_role("link", name=view).click()
        expect(page.locator("main")).to_contain_text("web-")
    blocked = page.locator('[data-name="web-report"]')
    expect(blocked).to_contain_text("Your token does not reach db-dump")
    expect(blocked.get_by_role("button", name=CONTROLS)).to_have_text(["Dismiss…"])
    expect(page.get_by_role("button", name="Rerun all…")).to_be_hidden()
    blocked.get_by_role("button", name="web-report", exact=True).click()
    page.get_by_role("tab", name="Why").click()
    drawer = page.locator("#drawer")
    expect(drawer).to_contain_text("db-dump: not among your token's jobs")
    expect(drawer).to_contain_text("In use bydb-hold")
    expect(drawer.get_by_role("button", name=re.compile("db-|Rerun"))).to_have_count(0)
    assert page.evaluate(CHECKS) == []


def test_the_scope_start_offers_only_a_start_and_never_force(open_as, page_errors):
    page_errors.expected = ("503", "409")  # the pool is full
    page = open_as("support")
    row = page.locator('[data-job="web-report"]')
    expect(row).to_be_visible()
    expect(page.get_by_role("button", name=CONTROLS)).to_have_count(0)
    expect(page.get_by_role("checkbox")).to_have_count(0)
    row.locator(".name").press("p")
    expect(page.locator("#toasts")).to_contain_text("your token may only start jobs")
    page.keyboard.press("r")
    expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["Cancel", "Run"])
    confirm(page)
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("pool db is full")
    expect(page.get_by_role("dialog").get_by_role("button")).to_have_text(["Cancel", "Run"])
    confirm(page, "Cancel")
    expect(page.get_by_role("dialog")).to_have_count(0)
    page.get_by_role("link", name="To repair").click()
    page.locator('[data-name="web-own"] .name').first.click()
    page.get_by_role("tab", name="History").click()
    expect(page.locator("#panel tbody tr").last).to_contain_text("exit 3")
    expect(page.get_by_role("button", name="Run now")).to_have_count(1)
    expect(page.get_by_role("button", name=CONTROLS)).to_have_count(0)


def test_a_token_that_may_not_view_gets_an_explanation(open_as):
    page = open_as("shop", "#/timeline/job/web-sync/log")
    expect(page.locator("main")).to_contain_text("the scope view. Your token may start only these jobs: web-sync.")
    page.get_by_role("button", name="Enter a token").click()
    page.get_by_label("Token for").fill("web")
    page.keyboard.press("Enter")
    expect(page.locator("#drawer").get_by_role("button", name="Run now")).to_be_visible()


def test_a_job_lists_who_has_done_what_and_why(teams, open_as):
    teams.request("POST", "jobs/web-sync/pause", {"by": HOSTILE, "note": "migration"})
    who = f"by ops (as “{HOSTILE}”, unverified)"
    page = open_as("web", "#/jobs/job/web-sync/actions")
    expect(page.locator("#drawer .pause")).to_contain_text(f"{who}: migration")
    newest = page.get_by_role("list", name="Actions").get_by_role("listitem").first
    expect(newest).to_contain_text(f"Pause {who}")
    for button, yes, action in (("Run now", "Run", "Start"), ("Cancel", "Cancel the run", "Cancel")):
        page.locator("#drawer").get_by_role("button", name=button).click()
        page.get_by_label("Reason (optional)").fill(f"{action} {HOSTILE}")
        confirm(page, yes)
        expect(newest).to_contain_text(f"{action} by webReason: {action} {HOSTILE}done: ")
    assert injected(page) == [None, 0]
    assert page.evaluate(CHECKS) == []
    # A rerun sends its reason, although its dry run has none.
    page.goto(f"{teams.url}#/jobs/job/web-own/actions")
    page.locator("#drawer").get_by_role("button", name="Rerun…").click()
    page.get_by_label("Reason (optional)").fill("disk replaced")
    confirm(page, "Rerun")
    expect(newest).to_contain_text(re.compile(r"Rerun by web · for [\d-]+ [\d:]+ UTCReason: disk replaced"))


def test_an_incomplete_list_of_actions_says_so(open_as, mock_response):
    page = open_as("web", "#/jobs/job/web-sync/log")
    mock_response(page, "actions", {"actions": [], "problems": ["node-b cannot be asked"]})
    page.get_by_role("tab", name="Details").click()
    expect(page.locator("#panel")).to_contain_text("The list is incomplete: node-b cannot be asked.")


def test_a_revoked_token_is_forgotten_with_all_that_it_has_shown(teams, open_as, page_errors):
    page_errors.expected = ("401", "net::ERR_")  # the reload restarts the web service
    page = open_as("guest")
    expect(page.locator('[data-job="db-dump"]')).to_be_visible()
    page.keyboard.press("?")
    expect(page.get_by_role("dialog")).to_contain_text("Keys")
    config = yaml.safe_load(teams.config.read_text())
    config["web"]["authTokens"].pop()
    teams.write(**config)
    teams.signal(signal.SIGHUP)
    expect(page.locator("dialog")).to_have_text([re.compile("You are signed out, because your token is not accepted.")])
    expect(page.locator(".banner, #lead:visible, #link:visible")).to_have_count(0)  # No node is blamed.
    expect(page.locator("main")).not_to_contain_text("db-dump")
    assert page.evaluate("localStorage.getItem('cronstable-token:/')") is None
    page.get_by_label("Token for").fill("web")
    page.keyboard.press("Enter")
    expect(page.locator("[data-job]")).to_have_count(3)


def test_the_header_names_the_leader_if_two_nodes_answer(daemons, open_page, mock_response, tmp_path):
    def start(name):
        cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path), "ttl": 60}, "nodeName": name}
        node = daemons({"name": "a", "clusterPolicy": "Leader"}, name=name, cluster=cluster)
        node.wait_until_ready()
        return node

    leader = start("first")
    leader.wait_for("cluster", lambda view: view["is_leader"])
    page = open_page(start("second").url)
    expect(page.locator("#lead")).to_have_text("first leads")
    # As behind a load balancer, the leader answers this route, and the follower all others.
    mock_response(page, "cluster", leader.request("GET", "cluster"))
    page.reload()
    expect(page.locator("#lead")).to_have_text("first leads")
    page.get_by_role("link", name="Cluster", exact=True).click()
    expect(page.get_by_text("Answered by", exact=True)).to_be_visible()
    expect(page.locator(".cards")).not_to_contain_text(re.compile(r"This node|on this node|this node.s"))
    expect(page.locator("#node")).to_be_empty()
    expect(page.get_by_label("Members").locator("tbody th").last).to_have_text("second")


def test_a_pause_names_what_it_stops_and_a_resume_names_the_pause_of_another(teams, open_as, page_errors):
    page_errors.expected = ("409",)
    page = open_as("ops")
    page.get_by_role("button", name="Pause db-dump").click()
    expect(page.get_by_role("dialog")).to_contain_text("This also stops web-report.")
    page.get_by_label("Protect it").check()
    teams.request("POST", "pause", {"all": True, "durationSeconds": 90_000, "note": HOSTILE})
    confirm(page, "Pause")
    expect(page.get_by_role("dialog", name="Shorten this pause?")).to_contain_text(HOSTILE)
    assert injected(page) == [None, 0]
    confirm(page, "Shorten")
    teams.wait_for("jobs/db-dump", lambda job: job["paused"].get("protected_until"))
    page = open_as("web")
    page.get_by_role("button", name="Resume web-sync").click()
    expect(page.get_by_role("dialog")).to_contain_text("web-sync: paused by ops")
    confirm(page, "Cancel")
    assert teams.get("jobs/web-sync")["paused"]
    teams.request("POST", "jobs/web-sync/pause", {"protect": True})
    page.get_by_role("button", name="Resume web-sync").click()
    expect(page.locator("#toasts")).to_contain_text("the protected pause of web-sync by ops")
    page.get_by_label("Select web-sync").check()
    page.get_by_role("button", name=re.compile("^Pause")).first.click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile("web-sync is already paused .* access to all jobs"))
    teams.request("POST", "resume", {"all": True})
