"""The dashboard tells a missed run from a skip that was asked for."""

from pathlib import Path

import pytest
from playwright.sync_api import expect

from cronstable_daemon.builtin.web.documents.job_state import add_states
from tests.browser.checks import CLUSTER

CHECKS = Path(__file__).with_name("checks.js").read_text("utf-8")
CLAUSE = "no daemon was running when it was due"


def find_downtime(document):
    return next((row for row in document["runs"] if row["skip_reason"] == "downtime"), None)


@pytest.fixture(scope="module")
def restarted(daemons, tmp_path_factory):
    """A daemon whose job "tick" fell due while it was down."""
    state = {"path": str(tmp_path_factory.mktemp("state")), "catchUpWindow": 0}
    node = daemons({"name": "tick", "schedule": "* * * * * * *"}, name="missed", state=state)
    node.wait_until_ready()
    node.wait_for("jobs/tick/runs", lambda found: found["runs"])
    for _ in range(20):  # A quick restart can fit between two occurrences.
        node.stop()
        node.start()
        node.wait_until_ready()
        node.run("tick")
        if find_downtime(node.get("jobs/tick/runs")):
            break
    yield node
    node.stop()


def test_downtime_is_shown_as_missed_in_the_history_and_the_decisions(restarted, open_page):
    page = open_page(f"{restarted.url}#/jobs/job/tick/history")
    expect(page.locator("#panel tbody tr", has_text=CLAUSE).first.locator(".chip.bad")).to_have_text("missed")
    expect(page.locator("#panel .bars .o-missed").first).to_be_visible()
    page.goto(f"{restarted.url}#/jobs/job/tick/why")
    expect(page.locator("#panel .decisions li", has_text=CLAUSE).first.locator(".chip.bad")).to_have_text("missed")
    page.goto(f"{restarted.url}#/timeline")
    expect(page.locator('[data-job="tick"] .fate').first).to_have_attribute("title", "nothing due")  # It is new.


def test_a_missed_run_is_marked_in_the_job_table_and_the_handover_list(restarted, open_page, mock_response):
    missed = find_downtime(restarted.get("jobs/tick/runs?limit=1000"))
    missed |= {"scheduled_at": "2026-01-02T03:00:00+00:00", "started_at": None, "skipped_until": None}
    skipped = {key: value for key, value in missed.items() if key != "missed"}
    skipped |= {"skip_reason": "paused", "skip_detail": "paused by ops", "word": "skipped"}
    job = restarted.get("jobs/tick") | {"running": False, "running_on": None}
    doubtful = missed | {"skip_reason": "fate-unknown", "word": "may have run"}
    rows = {"lost": missed, "spared": skipped, "doubtful": doubtful}
    late = {"job": "lost", "node": "node-b", "scheduled_at": missed["scheduled_at"], "count": 2, "missed": True}
    page = open_page("about:blank")
    health = {"lost": "missed", "spared": "ok", "doubtful": "missed"}
    jobs = [
        job | {"name": name, "last_run": row, "history": [row], "health": health[name]} for name, row in rows.items()
    ]
    for entry in jobs:
        if entry["health"] == "missed":
            entry["incident"] = entry["last_run"]
        add_states(entry)
    mock_response(page, "jobs", jobs)
    for entry in jobs:  # The page fetches a job again when its next time has passed.
        mock_response(page, f"jobs/{entry['name']}", entry)
    mock_response(page, "cluster", CLUSTER)
    mock_response(page, "handover", {"occurrences": [{**late, "reason": "outside-window"}]})
    page.goto(f"{restarted.url}#/jobs")
    expect(page.locator('[data-job="lost"] .chip.bad')).to_have_text("missed")
    expect(page.locator('[data-job="spared"] .chip.dim')).to_have_text("skipped")
    expect(page.locator('[data-job="doubtful"] .chip')).to_have_text("may have run")
    expect(page.locator('[data-job="lost"] .c-last')).to_contain_text(CLAUSE)
    expect(page.locator('[data-job="lost"] .spark')).to_have_attribute("aria-label", "last 1: 1 missed or may have run")
    expect(page.locator('[data-job="spared"] .spark title')).to_have_text("without a recorded run")
    due = page.locator('[data-job="lost"] .c-last time')
    expect(due).to_have_attribute("datetime", "2026-01-02T03:00:00.000Z")
    expect(page.locator('[data-job="spared"] .c-last .outcome')).to_have_text("paused by ops")
    expect(page.locator("[data-filter=failing]")).to_have_text("may have run or missed2")
    assert page.evaluate(CHECKS) == []
    page.goto(f"{restarted.url}#/cluster")
    expect(page.locator(".transitions li", has_text="lost")).to_contain_text("2 occurrences missed: no leader could")


def test_the_card_of_a_missed_job_sends_the_repair_that_the_node_names(restarted, open_page, mock_response):
    missed = find_downtime(restarted.get("jobs/tick/runs?limit=1000"))
    repair = {"action": "rerun", "job": "parent", "from": "2026-01-02T03:00:00+00:00"}
    job = restarted.get("jobs/tick") | {"health": "missed", "incident": missed, "to_repair": 1}
    job |= {"next_repair": {"node": None, "repair": repair}}
    page = open_page("about:blank")
    for path, answer in {"jobs": [job], "jobs/tick": job, "jobs/parent": job}.items():
        mock_response(page, path, answer)
    page.route("**/rerun", lambda route: route.fulfill(json={"occurrences": [], "refusal": "not now"}))
    page.goto(f"{restarted.url}#/incidents")
    with page.expect_request("**/jobs/parent/rerun") as sent:
        page.locator('[data-name="tick"]').get_by_role("button", name="Rerun").click()
    assert sent.value.post_data_json == {"dryRun": True, "scheduledAt": repair["from"]}
    expect(page.get_by_text("parent: not now")).to_be_visible()
