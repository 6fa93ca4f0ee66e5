"""The dashboard's loading states, and its updates when delayed data arrives."""

from typing import Any

import pytest
from playwright.sync_api import Page, Route, expect

from tests.browser.conftest import match_path


class DelayedRequests:
    """Holds a page's requests for one path until the test releases them."""

    def __init__(self, page: Page, path: str) -> None:
        self.routes: list[Route] = []
        self.open = False
        page.route(match_path(path), self._delay)

    def _delay(self, route: Route) -> None:
        if self.open:
            route.continue_()
        else:
            self.routes.append(route)

    def let_go(self) -> None:
        self.open = True
        for route in self.routes:
            route.continue_()


# -- the fleet --------------------------------------------------------------------------------------------------------


def test_the_address_of_the_fleet_says_how_to_share_the_job_status(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    delayed = DelayedRequests(page, "cluster")
    page.goto(f"{node.url}#/fleet")
    view = page.get_by_role("region", name="Cluster")
    expect(view).to_contain_text("set cluster.observability")
    expect(view).not_to_contain_text("runs alone")
    delayed.let_go()
    expect(view).to_contain_text("This node runs alone")


def test_the_fleet_matrix_follows_a_leader_change(node: Any, open_page: Any, mock_response: Any) -> None:
    status = {"status": "agreed", "as_of": "2026-01-01T00:00:00+00:00", "truncated": False, "node_stats": None}
    nodes = [
        {
            **status,
            "node_name": name,
            "host": name,
            "self": name == "node-a",
            "jobs": {"a": {"running": 0, "last": None}},
        }
        for name in ("node-a", "node-b")
    ]
    cluster = {"enabled": True, "node_name": "node-a", "elect_leader": True, "quorate": True, "peers": []}
    page = open_page("about:blank")
    mock_response(page, "fleet", {"enabled": True, "node_name": "node-a", "nodes": nodes})
    mock_response(page, "cluster", {**cluster, "leader": "node-b"})
    page.goto(f"{node.url}#/fleet")
    heads = page.get_by_role("table", name="Jobs by nodes").get_by_role("columnheader")
    expect(heads.nth(2)).to_contain_text("leads")
    mock_response(page, "cluster", {**cluster, "leader": "node-a"})
    expect(heads.nth(1)).to_contain_text("leads")
    expect(heads.nth(2)).not_to_contain_text("leads")


# -- caller and reason texts --


@pytest.mark.parametrize("fault", ["no answer", "an error"])
def test_whoami_is_retried_until_it_succeeds(fault: str, node: Any, open_page: Any, page_errors: Any) -> None:
    page_errors.expected = ("ERR_FAILED", "503")
    page = open_page("about:blank")
    refused: list[Route] = []
    lost = True

    def refuse(route: Route) -> None:
        if not lost:
            route.continue_()
            return
        refused.append(route)
        if fault == "an error":
            route.fulfill(status=503, body="{}", content_type="application/json")
        else:
            route.abort()

    for path in ("whoami", "ui/reasons.json"):
        page.route(match_path(path), refuse)
    page.goto(f"{node.url}#/jobs/job/a/details")
    run = page.get_by_role("button", name="Run a", exact=True)
    expect(run).to_have_attribute("title", "your permissions are still loading")
    drawer = page.locator("#drawer")
    expect(drawer).to_contain_text("Your permissions are still loading.")
    assert refused
    lost = False
    expect(run).not_to_have_attribute("aria-disabled", "true")
    expect(drawer.get_by_role("button", name="Run now")).to_be_visible()


@pytest.mark.parametrize("jobs_arrive", [True, False])
def test_reason_texts_are_retried_until_they_load(
    jobs_arrive: bool, node: Any, open_page: Any, mock_response: Any, page_errors: Any
) -> None:
    page_errors.expected = ("ERR_FAILED",)
    page = open_page("about:blank")
    row = {"outcome": "skipped", "skip_reason": "paused", "fail_reason": None, "run_id": None, "trigger": None}
    row |= {"scheduled_at": None, "attempt": None, "exit_code": None, "started_at": None, "node": "node-a"}
    row |= {"finished_at": "2026-01-01T00:00:00+00:00", "duration": None, "resources": None}
    real = node.get("jobs/a/runs")
    mock_response(page, "jobs/a/runs", {**real, "runs": [row]})
    lost = True
    page.route("**/reasons.json", lambda route: route.abort() if lost else route.continue_())
    DelayedRequests(page, "jobs").open = jobs_arrive
    page.goto(f"{node.url}#/jobs/job/a/history")
    runs = page.get_by_role("region", name="Runs")
    expect(runs).to_contain_text("the explanation is still loading")
    lost = False
    expect(runs).to_contain_text("the job is paused")
