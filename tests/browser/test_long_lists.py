"""The buttons that reach past the first page: "Show more", "Show older runs" and "Select all"."""

import pytest
from playwright.sync_api import expect

FAILING = {f"bad-{i}" for i in range(41)}
RUNS = 105


@pytest.fixture(scope="module")
def busy(daemons, tmp_path_factory):
    failing = [
        {"name": name, "schedule": "@reboot", "command": f"echo code {name[4:]} >&2; exit 1"} for name in FAILING
    ]
    node = daemons({"name": "often"}, *failing, name="busy", state={"path": str(tmp_path_factory.mktemp("state"))})
    node.wait_until_ready()
    for _ in range(RUNS):
        node.request("POST", "jobs/often/start")
    node.wait_for("jobs/often/runs?limit=500", lambda found: len(found["runs"]) == RUNS)
    node.wait_for("summary", lambda found: found["jobs"]["failing"] == len(FAILING))
    yield node
    node.stop()


def test_show_more_adds_incidents_with_their_output_and_moves_the_focus_there(busy, open_page):
    page = open_page(f"{busy.url}#/incidents")
    names, more = page.locator(".incidents .name"), page.get_by_role("button", name="Show more")
    for shown in (20, 40):
        expect(names).to_have_count(shown)
        more.press("Enter")
    expect(more).to_be_hidden()
    assert set(names.all_inner_texts()) == FAILING
    errors = page.locator(".error-line")
    for index in range(len(FAILING)):  # The page fetches one log at a time, so each gets its own timeout.
        expect(errors.nth(index)).to_be_attached()
    expect(errors).to_have_text([f"code {name[4:]}" for name in names.all_inner_texts()])
    expect(names.nth(40)).to_be_focused()


def test_show_older_runs_extends_the_history_in_place(busy, open_page):
    page = open_page(f"{busy.url}#/jobs/job/often/history")
    ids = page.get_by_role("region", name="Runs").locator("button.name")
    older = page.get_by_role("button", name="Show older runs")
    expect(ids).to_have_count(100)
    older.click()
    expect(ids).to_have_text([run["run_id"] for run in busy.get("jobs/often/runs?limit=500")["runs"]])
    expect(older).to_have_count(0)
    expect(ids.nth(99)).to_be_in_viewport()


def test_show_older_runs_extends_the_list_of_all_runs(busy, open_page):
    page = open_page(f"{busy.url}#/runs")
    times, older = page.locator(".run-list td .name"), page.get_by_role("button", name="Show older runs")
    expect(times).to_have_count(100)
    older.press("Enter")
    expect(times).to_have_count(RUNS + len(FAILING))
    expect(older).to_be_hidden()
    expect(times.nth(100)).to_be_focused()


def test_the_address_of_the_oldest_run_shows_it(busy, open_page):
    oldest = busy.get("jobs/often/runs?limit=500")["runs"][-1]
    page = open_page(f"{busy.url}#/jobs/job/often/log/{oldest['run_id']}")
    card = page.get_by_role("group", name="This occurrence")
    expect(card).to_contain_text("Without a scheduled time ok")
    expect(card.locator("time")).to_contain_text(oldest["started_at"][11:16])
    page.goto(f"{busy.url}#/jobs/job/often/log/gone")
    expect(card).to_have_text("The history has no run gone. It may have been trimmed.")


def test_select_all_covers_the_matching_jobs_that_are_off_screen(busy, open_page):
    def list_paused():
        return {job["name"] for job in busy.get("jobs") if job["paused"]}

    page = open_page(f"{busy.url}#/jobs?filter=failing")
    bar = page.get_by_role("group", name="Selected jobs")
    page.get_by_label("Select bad-0", exact=True).check()
    bar.get_by_role("button", name="Select all").click()
    expect(bar).to_contain_text("41 jobs selected")
    assert 1 < page.locator(".rows input:checked").count() < len(FAILING)
    bar.get_by_role("button", name="Pause…").click()
    page.get_by_role("dialog").get_by_role("button", name="Pause").click()
    expect(page.locator("#toasts")).to_contain_text("Paused 41 jobs")
    assert list_paused() == FAILING
    page.locator("#search").fill("bad-4")
    expect(bar).to_contain_text("41 jobs selected (not in this list: bad-0, bad-1 and 37 more)")
    bar.get_by_role("button", name="Clear").click()
    page.get_by_role("button", name="Select all").click()
    bar.get_by_role("button", name="Resume").click()
    expect(page.locator("#toasts")).to_contain_text("Resumed 2 jobs")
    assert list_paused() == FAILING - {"bad-4", "bad-40"}
