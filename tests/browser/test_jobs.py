"""The job table, the job drawer, and the incidents and schedule views in a real browser."""

import json
import re
import signal
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlsplit

import pytest
from playwright.sync_api import Page, Route, expect

from tests.browser.conftest import confirm

MANY = """(entry, count) => {
    // Made in the page: ten thousand entries would take longer on their way through the driver than all that is tested.
    const ask = window.fetch;
    const list = Array.from({ length: count }, (_, at) => ({ ...entry, name: `job-${String(at).padStart(5, "0")}` }));
    window.fetch = (url, options) =>
        new URL(url).pathname === "/jobs" ? Promise.resolve(new Response(JSON.stringify(list))) : ask(url, options);
}"""
DELAY_LOGS = """(path) => {
    const [ask, released] = [window.fetch, new Promise((resolve) => (window.releaseLogs = resolve))];
    window.fetch = (url, options) =>
        new URL(url).pathname.includes(path) ? released.then(() => ask(url, options)) : ask(url, options);
}"""


def rows(page: Page) -> Any:
    return page.locator("[role=row][data-job]")


def row(page: Page, name: str) -> Any:
    return page.locator(f'[role=row][data-job="{name}"]')


def test_a_node_without_jobs_shows_an_empty_state(node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank")
    mock_response(page, "jobs", [])
    page.goto(node.url)
    expect(page.get_by_text("This node has no jobs yet.")).to_be_visible()
    expect(page.locator("#link")).to_have_text("live")
    expect(page.locator("#lead")).to_be_hidden()


def test_tabs_and_filters_with_nothing_in_them_are_hidden(node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank")
    mock_response(page, "jobs", [node.get("jobs/idle")])
    mock_response(page, "actions", {"actions": [], "problems": []})
    page.goto(node.url)
    expect(page.locator(".pill:visible")).to_have_text(["all1", "disabled1"])
    expect(page.get_by_role("navigation").get_by_role("link")).to_have_text(["Jobs", "Timeline", "Runs", "Schedule"])
    row(page, "idle").locator(".name").click()
    expect(page.get_by_role("tab")).to_have_text(["Details"])
    expect(page.locator("#panel h3")).to_have_text(["Schedule"])
    # What the address names is shown, even if it is empty.
    page.goto(f"{node.url}#/jobs/job/idle/log?filter=running")
    expect(page.locator(".pill:visible")).to_have_text(["all1", "running0", "disabled1"])
    expect(page.get_by_role("tab")).to_have_text(["Log", "Details"])


def test_the_empty_state_is_not_shown_while_jobs_load(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    delayed: list[Route] = []
    holds = True

    def delay(route: Route) -> None:
        if holds:
            delayed.append(route)
        else:
            route.continue_()

    page.route(lambda url: urlsplit(url).path == "/jobs", delay)
    page.goto(node.url)
    expect(page.locator("#node")).not_to_have_text("")
    expect(page.get_by_text("Loading…")).to_be_visible()
    expect(page.get_by_text("This node has no jobs yet.")).to_have_count(0)
    holds = False
    for route in delayed:
        route.continue_()
    expect(row(page, "a")).to_be_visible()


def test_a_run_is_started_followed_searched_and_cancelled(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    expect(row(page, "long")).to_contain_text("no run yet")
    with page.expect_response(lambda reply: reply.request.method == "POST") as started:
        row(page, "long").get_by_role("button", name="Run long").click()
        confirm(page)
    assert started.value.status == 200
    expect(row(page, "long")).to_contain_text("running")
    row(page, "long").get_by_role("button", name="Log of long").click()
    lines = page.locator(".lines .content")
    expect(lines).to_have_count(201)
    expect(page.locator(".lines .fg1")).to_have_text("red")
    expect(page.locator(".s-stderr .content")).to_have_text("red")
    expect(page.locator(".lines .line").last).to_be_in_viewport()  # followed to its end
    page.get_by_label("Search the log").fill("line 1[59]$")
    expect(page.locator(".found")).to_have_text("2 of 2 lines")
    expect(page.locator(".line.now")).to_contain_text("line 19")
    page.keyboard.press("Enter")
    expect(page.locator(".line.now")).to_contain_text("line 15")
    expect(page.get_by_label("follow")).not_to_be_checked()
    page.locator("#drawer").get_by_role("button", name="Cancel").click()
    page.get_by_role("dialog").get_by_role("button", name="Cancel the run").click()
    expect(page.locator("#drawer .chip").first).to_have_text("cancelled")
    assert node.get("jobs/long")["last_run"]["outcome"] == "cancelled"


def test_a_job_is_paused_with_a_note_and_resumed_by_keyboard_alone(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    expect(row(page, "a")).to_be_visible()
    row(page, "a").locator(".name").focus()
    page.keyboard.press("p")
    expect(page.get_by_label("For")).to_be_focused()
    page.keyboard.press("Tab")
    page.keyboard.type("disk is full")
    page.keyboard.press("Enter")
    expect(row(page, "a")).to_contain_text("paused")
    expect(row(page, "a")).to_contain_text("disk is full")
    assert node.get("jobs/a")["paused"]["note"] == "disk is full"
    expect(row(page, "a").locator(".name")).to_be_focused()  # the focus is restored
    page.keyboard.press("p")
    expect(row(page, "a")).not_to_contain_text("paused")
    assert node.get("jobs/a")["paused"] is None


def test_a_job_is_muted_on_its_page_and_unmuted_from_the_selection(node: Any, open_page: Any) -> None:
    page = open_page(f"{node.url}#/jobs/job/a")
    page.locator("#drawer").get_by_role("button", name="Mute…").click()
    page.get_by_label("For").select_option("4 hours")
    page.get_by_label("Note").fill("<b>upgrade</b>")
    page.get_by_role("dialog").get_by_role("button", name="Mute").click()
    expect(page.locator("#drawer .pause")).to_contain_text(re.compile("Muted until .*: <b>upgrade</b>"))
    expect(page.locator("#drawer").get_by_role("button", name="Unmute")).to_be_focused()
    job = node.get("jobs/a")
    assert (job["paused"], job["muted"]["note"]) == (None, "<b>upgrade</b>")
    page.keyboard.press("Escape")
    expect(row(page, "a")).to_contain_text("muted until")
    page.locator("[data-filter=muted]").click()
    expect(page.locator(".rows .name")).to_have_text(["a"])
    row(page, "a").get_by_role("checkbox").check()
    page.get_by_role("group", name="Selected jobs").get_by_role("button", name="Unmute").click()
    expect(page.locator(".rows .name")).to_have_count(0)
    assert "muted" not in node.get("jobs/a")


def test_the_log_follows_the_next_scheduled_run(node: Any, open_page: Any) -> None:
    page = open_page(f"{node.url}#/jobs/job/ticker/log")
    expect(page.locator(".lines")).to_contain_text("tick")
    expect(page.locator(".s-note").first).to_contain_text("run ")
    page.get_by_role("tab", name="History").click()
    expect(page.locator("#panel .figures")).to_contain_text("Success100 %")
    newest = page.locator("#panel .scroll tbody tr").first
    expect(newest).to_contain_text("schedule")
    # New runs shift the rows, so click the run by its id.
    run = newest.locator(".name").inner_text()
    page.locator("#panel .scroll tbody").get_by_role("button", name=run, exact=True).click()
    expect(page.locator(".log-status")).to_have_text(f"Run {run}: the output is complete.")
    expect(page.locator(".lines .content")).to_have_text(["tick"])


def test_the_drawer_shows_history_schedule_and_decisions(
    node: Any, open_page: Any, spring_occurrences: list[datetime]
) -> None:
    page = open_page(f"{node.url}#/jobs/job/spring/details")
    panel = page.get_by_role("tabpanel")
    expect(panel).to_contain_text("Europe/Berlin")
    page.locator("#drawer").get_by_role("button", name="Run now").click()
    confirm(page)
    page.get_by_role("tab", name="History").click()
    expect(panel.locator(".scroll tbody tr")).to_contain_text("manual")
    for tab in ("Why", "Details"):
        page.keyboard.press("ArrowRight")
        expect(page.get_by_role("tab", name=tab)).to_be_focused()
    expect(panel).to_contain_text("at 02:30 on day 28 of the month in March")
    expect(panel.locator("tbody tr")).to_have_count(10)
    # In this year it is the last Sunday of March, and there is no 02:30. Until 2038 one of the next ten is such a year.
    gap = next(due for due in spring_occurrences if due.strftime("%H:%M") == "01:00")
    moved = panel.locator("tbody tr").filter(has_text=f"{gap:%Y}-03-28 01:00 UTC")
    expect(moved).to_contain_text(f"{gap:%Y}-03-28 03:00 CEST")
    expect(moved).to_contain_text("DST clocks go forward")
    page.get_by_role("tab", name="Why").click()
    expect(panel).to_contain_text("it was started manually")
    page.go_back()
    expect(page.get_by_role("tab", name="Details")).to_have_attribute("aria-selected", "true")
    page.keyboard.press("Escape")
    expect(page.locator("#drawer")).to_be_hidden()


def test_the_why_tab_shows_decisions_and_unanswered_nodes(node: Any, open_page: Any) -> None:
    row = {
        "scheduled_at": "2027-01-15T08:00:00+00:00",
        "decided_at": "2027-01-15T08:00:00.250000+00:00",
        "evidence": {},
    }
    ran = {**row, "node": "node-b", "verdict": "run", "reason": "leader", "run_id": "0123", "provisional": False}
    skipped = {**row, "node": "node-a", "verdict": "skip", "reason": "not-leader", "run_id": None, "provisional": True}
    asked = {"host": "node-c:8443", "self": False, "answered": False, "count": 0, "problem": "no answer in time"}
    told = {"job": "spring", "decisions": [ran, skipped], "channel": "gossip", "nodes": [{"node": "node-c", **asked}]}
    node.run("spring")
    page = open_page(f"{node.url}#/jobs/job/spring/details")
    page.route("**/decisions?limit=50&fleet=true", lambda route: route.fulfill(json=told))
    page.route("**/runs?limit=100", lambda route: route.fulfill(json={"runs": []}))
    page.get_by_role("tab", name="Why").click()
    rows = page.locator("#panel .decisions li")
    expect(rows).to_have_count(1)
    expect(rows.locator("p").first).to_contain_text("started on node-b")
    expect(rows).to_contain_text("node-a: another node leads")
    expect(page.locator("#panel .error")).to_have_text("No answer from node-c: no answer in time")
    told |= {"decisions": []}
    page.get_by_role("tab", name="Details").click()
    page.get_by_role("tab", name="Why").click()
    expect(page.locator("#panel .empty")).to_have_text("This node has no decision for this job yet.")


def test_the_keyboard_filters_searches_and_moves(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    row(page, "bad").get_by_role("button", name="Run bad").click()
    confirm(page)
    expect(row(page, "bad")).to_contain_text("exit 3")
    expect(page).to_have_title(f"(1 to repair) {node.get('summary')['node_name']} · cronstable")
    page.locator("#main").focus()
    page.keyboard.press("2")
    expect(rows(page)).to_have_count(1)
    expect(row(page, "bad")).to_be_visible()
    page.keyboard.press("6")
    expect(row(page, "idle")).to_be_visible()
    expect(rows(page)).to_have_count(1)
    page.keyboard.press("1")
    page.keyboard.press("/")
    expect(page.locator("#search")).to_be_focused()
    page.keyboard.type("spri march")
    expect(rows(page)).to_have_count(1)
    page.keyboard.press("ArrowDown")
    expect(row(page, "spring").locator(".name")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.locator("#drawer h2")).to_have_text("spring")
    expect(page.locator("#drawer h2")).to_be_focused()
    page.keyboard.press("Escape")
    expect(row(page, "spring").locator(".name")).to_be_focused()
    page.keyboard.press("/")
    page.keyboard.press("Escape")
    expect(rows(page)).to_have_count(7)
    page.locator("#main").focus()
    page.keyboard.press("?")
    expect(page.get_by_role("dialog", name="Keys")).to_be_visible()


@pytest.mark.parametrize("count", [1_000, 10_000])
def test_only_visible_rows_are_drawn_but_search_covers_all_jobs(count: int, node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    page.add_init_script(f"({MANY})({json.dumps(node.get('jobs/idle'))}, {count})")
    page.goto(node.url)
    expect(page.get_by_role("table", name="Jobs")).to_have_attribute("aria-rowcount", str(count + 1))
    assert 0 < rows(page).count() < 60
    page.locator("#main").focus()
    page.keyboard.press("j")
    page.keyboard.press("End")
    last = f"job-{count - 1:05}"
    expect(row(page, last).locator(".name")).to_be_focused()
    expect(row(page, last)).to_be_in_viewport()
    assert rows(page).count() < 60
    for _ in ("ascending", "descending"):
        page.get_by_role("columnheader", name="Job").get_by_role("button").click()
    expect(row(page, last)).to_be_in_viewport()  # it is first in descending order
    page.locator("#search").fill(str(count - 7))
    expect(rows(page)).to_have_count(1)
    expect(page.get_by_text(f"1 of {count} jobs")).to_be_attached()


def test_a_column_sorts_both_ways_and_shows_its_direction(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    heading = page.get_by_role("columnheader", name="Next")
    heading.get_by_role("button").click()
    expect(heading).to_have_attribute("aria-sort", "ascending")
    expect(heading.get_by_role("button")).to_be_focused()
    expect(rows(page).first).to_contain_text("ticker")
    heading.get_by_role("button").click()
    expect(heading).to_have_attribute("aria-sort", "descending")
    expect(rows(page).last).to_contain_text("ticker")


def test_a_reload_that_fails_is_a_banner_with_file_and_line_until_one_succeeds(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    good = node.config.read_text("utf-8")
    node.config.write_text(good + "\nnonsense: 1\n", encoding="utf-8")
    node.signal(signal.SIGHUP)
    banner = page.locator(".banner")
    expect(banner).to_contain_text("The configuration could not be reloaded")
    expect(banner).to_contain_text(f"{node.config.name}:{len(good.splitlines()) + 2}:1")
    expect(rows(page)).to_have_count(7)
    node.config.write_text(good.replace("name: idle", "name: another"), encoding="utf-8")
    node.signal(signal.SIGHUP)
    expect(banner).to_have_count(0)
    expect(row(page, "another")).to_be_visible()
    node.config.write_text(good, encoding="utf-8")
    node.signal(signal.SIGHUP)
    expect(row(page, "idle")).to_be_visible()


# -- incidents, schedule and resources --


def test_a_group_has_its_error_once_and_is_copied_as_markdown(daemons: Any, open_page: Any) -> None:
    bad = {"command": "echo '`tick` | pipe'; exit 3", "captureStdout": True}
    node = daemons({"name": "one|two", **bad}, {"name": "bad", **bad}, {"name": "good"}, name="incident")
    node.wait_until_ready()
    page = open_page(f"{node.url}#/incidents", permissions=["clipboard-read", "clipboard-write"])
    expect(page.get_by_text("Nothing to repair.")).to_be_visible()
    page.evaluate(DELAY_LOGS, "/logs")
    page.get_by_role("link", name="Jobs").click()
    for name in ("one|two", "bad", "good"):
        row(page, name).get_by_role("button", name="Run").click()
        confirm(page)
        expect(row(page, name)).to_contain_text("ago")
    page.get_by_role("link", name="To repair").click()
    expect(page.locator("#main .big")).to_have_text("2 to repair")
    incidents = page.locator("#main .decisions li")
    expect(incidents).to_have_count(2)
    expect(incidents.first).to_contain_text("bad failed: exit 3")  # the newest first
    # The output shows that both have one error, so they become a group.
    page.evaluate("releaseLogs()")
    expect(page.locator("#main .group h2")).to_have_text("2 jobs failed: exit 3")
    expect(page.locator("#main .incidents .name")).to_have_text(["bad", "one|two"])
    for name in ("bad", "one|two"):
        page.get_by_role("button", name=f"Details of {name}").click()
    assert page.locator("#main").inner_text().count("`tick` | pipe") == 1
    page.get_by_role("button", name="Copy as Markdown").click()
    expect(page.get_by_role("button", name="Copied")).to_be_visible()
    text = page.evaluate("navigator.clipboard.readText()")
    assert text.startswith("**2 to repair**")
    assert "| one\\|two | failed: exit 3 | " in text
    assert text.count("`tick` | pipe") == 2
    # One job recovers, and the page updates on its own.
    incidents.first.get_by_role("button", name="bad", exact=True).click()
    node.write(jobs=[{"name": "bad", "command": "true", "schedule": "@yearly"}], web={"listen": [node.url]})
    node.signal(signal.SIGHUP)
    expect(page.locator("#main .decisions li")).to_have_count(1)
    page.locator("#drawer").get_by_role("button", name="Run now").first.click()
    confirm(page)
    expect(page.get_by_text("Nothing to repair.")).to_be_visible()


def test_a_group_is_complete_before_its_button_appears_and_then_stays(daemons: Any, open_page: Any) -> None:
    names = ("a", "b", "c", "late")
    node = daemons(*({"name": name, "command": "echo no route >&2; exit 3"} for name in names), name="fixed")
    node.wait_until_ready()
    for name in ("c", "b", "a"):  # The newest failure is read first.
        node.run(name)
    page = open_page("about:blank")
    page.add_init_script(f"({DELAY_LOGS})('/c/logs')")
    page.goto(f"{node.url}#/incidents")
    heading, rerun = page.locator(".group h2"), page.get_by_role("button", name="Rerun these")
    expect(heading).to_have_text("2 jobs failed: exit 3")
    expect(rerun).to_have_count(0)
    page.evaluate("releaseLogs()")
    expect(rerun).to_be_visible()
    expect(heading).to_have_text("3 jobs failed: exit 3")

    node.run("late")
    expect(page.locator(".group")).to_contain_text("Since then also late.")
    expect(heading).to_have_text("3 jobs failed: exit 3")
    with page.expect_request("**/repair-plan?*") as sent:
        rerun.click()
    assert sent.value.url.endswith("?job=a&job=b&job=c")
    confirm(page, "Close")
    page.get_by_role("button", name="Add to the group").click()
    expect(heading).to_have_text("4 jobs failed: exit 3")
    page.get_by_role("link", name="Jobs").click()
    expect(page.locator(".causes li")).to_have_text(["4 jobs failed: exit 3 no route"])


def test_an_incident_is_reported_even_if_its_details_fail_to_load(
    daemons: Any, open_page: Any, page_errors: Any
) -> None:
    page_errors.expected = ("404",)
    node = daemons({"name": "bad", "command": "exit 3"}, name="dark")
    node.wait_until_ready()
    page = open_page(node.url)
    page.route("**/jobs/bad/logs/page*", lambda route: route.fulfill(status=404, json={"error": "no such run"}))
    row(page, "bad").get_by_role("button", name="Run").click()
    confirm(page)
    expect(row(page, "bad")).to_contain_text("ago")
    page.get_by_role("link", name="To repair").click()
    expect(page.locator(".incidents")).to_contain_text("bad failed: exit 3")
    expect(page.locator(".incidents")).to_contain_text("Output is missing: no such run.")


def test_the_schedule_view_shows_next_runs_load_and_the_week(daemons: Any, open_page: Any) -> None:
    # The hourly jobs are far from due, so that "beat" is always the next job.
    minute = f"{(datetime.now(UTC).minute + 30) % 60:02}"
    hourly, name = {"schedule": f"{minute} * * * *"}, 'a, "b"; c\\d'
    node = daemons(
        {"name": name, **hourly}, {"name": "also", **hourly}, {"name": "beat", "schedule": "* * * * *"}, name="plan"
    )
    node.wait_until_ready()
    page = open_page(f"{node.url}#/schedule")
    plan = page.get_by_role("region", name="Schedule")
    expect(plan.get_by_text("with 3 jobs")).to_be_visible()
    expect(plan.locator(".minute span[title]")).to_have_count(1440)
    expect(plan.locator(".minute .l4")).to_have_count(24)
    # A day that starts on the hour fills 24 rows. Any other has a partial row at each end.
    hours, blanks = (plan.locator(selector).count() for selector in (".minute", ".minute .none"))
    assert (hours, blanks) in ((24, 0), (25, 60))
    starts = plan.get_by_label("Jobs of the chosen minute").get_by_role("button")
    plan.locator(".minute .l4").nth(1).click()
    expect(starts).to_have_text([name, "also", "beat"])
    page.keyboard.press("ArrowRight")
    expect(starts).to_have_text(["beat"])
    plan.get_by_label("What runs at").fill(f"02:{minute}")
    expect(plan.get_by_text(re.compile(f"^3 jobs at .* 02:{minute} UTC"))).to_be_visible()
    expect(plan.locator(".day")).to_have_count(7)
    expect(plan.locator(".day").nth(2)).to_contain_text(f"00:{minute} {name} and 23 more")
    expect(plan.get_by_text("Too frequent to show: beat.")).to_be_visible()
    expect(plan.get_by_text("Once a day:")).to_contain_text("(1 start)")
    with page.expect_download() as given:
        plan.get_by_role("button", name="Download as a calendar (iCal)").click()
    assert given.value.path().read_text("utf-8").startswith("BEGIN:VCALENDAR")
    starts.first.click()
    expect(page.locator("#drawer h2")).to_have_text(name)
    plan.get_by_role("button", name="List the jobs by their next run").click()
    expect(rows(page).first).to_contain_text("beat")


def test_resource_use_is_charted(daemons: Any, open_page: Any) -> None:
    node = daemons(
        {"name": "busy", "command": "sleep 300", "monitorResources": {"interval": 0.1}},
        {"name": "other"},
        name="measured",
    )
    node.wait_until_ready()
    page = open_page(f"{node.url}#/jobs/job/other/resources")
    expect(page.locator("#panel")).to_contain_text("Nothing is measured. Add monitorResources: true to the job.")
    page.goto(f"{node.url}#/jobs/job/busy/resources")
    expect(page.locator("#panel")).to_contain_text("No run was measured yet.")
    page.locator("#drawer").get_by_role("button", name="Run now").first.click()
    confirm(page)
    node.wait_for("jobs/busy/resources", lambda found: any(len(run["series"]) >= 2 for run in found["live"]))
    node.request("POST", "jobs/busy/cancel")
    expect(page.locator("#panel .curve polyline")).to_have_count(2)
    expect(page.get_by_role("region", name="Measured runs").locator("tbody tr")).to_have_count(1)
