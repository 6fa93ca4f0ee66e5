"""The whole dashboard: escaping, access control, recovery and accessibility."""

import re
import signal
from datetime import datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import expect

from cronstable.model.decision import REASON_KINDS, STUCK
from cronstable.model.state_words import name_json_row
from tests.browser.checks import CHECKS, CLUSTER, FLEET, LAST, NODE, PEER, RUN, injected
from tests.browser.conftest import HOSTILE, confirm

ANIMATIONS_DONE = """() => Promise.all(document.getAnimations()
    .filter((one) => one.effect.getTiming().iterations !== Infinity).map((one) => one.finished.catch(() => null)))"""
TOO_TALL = """() => [...document.querySelectorAll('.rows > .row')]
    .filter((row) => row.scrollHeight > row.clientHeight + 1).map((row) => row.dataset.job)"""
BANNERS_GONE = """() => {
    window.gone = 0;
    new MutationObserver((all) => all.forEach((one) => { window.gone += one.removedNodes.length; }))
        .observe(document.getElementById('banners'), {childList: true});
}"""
HIDDEN_AND_HURRIED = """Object.defineProperty(document, 'hidden', { value: true });
    const wait = setTimeout;
    window.setTimeout = (call, delay) => wait(call, delay / 200);"""
CONFLICT = {"reason": "conflict", "severity": "error", "message": "the nodes conflict"}
SKIP_REASONS = (*REASON_KINDS, STUCK)
VIEWS = (
    "jobs",
    "cluster",
    "fleet",
    "timeline",
    "runs",
    "schedule",
    "incidents",
    "jobs/job/bad/log",
    "jobs/job/bad/history",
    "jobs/job/spring/schedule",
    "jobs/job/bad/why",
    "jobs/job/bad/resources",
)


# -- escaping --


def test_hostile_names_and_output_are_shown_and_do_nothing(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    row = page.locator("[role=row][data-job]").filter(has_text=HOSTILE)
    row.get_by_role("button", name="Run").click()
    confirm(page)
    expect(row).to_contain_text("ok in")
    row.locator(".name").click()
    expect(page.locator("#drawer h2")).to_have_text(f"{HOSTILE} a/b%2F\"'")
    expect(page.locator(".lines")).to_contain_text("<script>window.pwned=1</script>")
    for tab in ("History", "Why", "Details"):
        page.get_by_role("tab", name=tab).click()
        expect(page.get_by_role("tabpanel")).not_to_be_empty()
    page.reload()  # the address names the job
    expect(page.locator("#drawer h2")).to_contain_text(HOSTILE)
    assert injected(page) == [None, 0]


def test_hostile_data_of_peers_is_shown_and_does_nothing(node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank")
    peer = {
        **PEER,
        "node_name": HOSTILE,
        "host": HOSTILE,
        "status": HOSTILE,
        "last_error": HOSTILE,
        "job_set_id": HOSTILE,
    }
    bad = {**CLUSTER, "leader": HOSTILE, "peers": [peer], "conflict": True, "conflict_names": [HOSTILE]}
    mock_response(page, "cluster", bad)
    mock_response(
        page, "summary", {**node.get("summary"), "troubles": [CONFLICT | {"message": f"a peer has {HOSTILE}"}]}
    )
    there = {
        **NODE,
        "node_name": HOSTILE,
        "status": HOSTILE,
        "jobs": {HOSTILE: {**RUN, "last": {**LAST, "outcome": HOSTILE}}},
    }
    mock_response(page, "fleet", {**FLEET, "nodes": [there]})
    cell = {"index": 0, "standing": "not_done", "scheduled_at": LAST["finished_at"], "cause": HOSTILE, "text": HOSTILE}
    mock_response(page, "audit", {"problems": [HOSTILE], "jobs": [{"name": "a", "node": HOSTILE, "cells": [cell]}]})
    page.goto(f"{node.url}#/cluster")
    expect(page.get_by_role("table", name="Peers")).to_contain_text(HOSTILE)
    expect(page.locator(".banner")).to_contain_text(f"A peer has {HOSTILE}")
    expect(page.get_by_role("table", name="Jobs by nodes")).to_contain_text(HOSTILE)
    page.get_by_role("link", name="Timeline").click()
    expect(page.get_by_text(f"The timeline is incomplete: {HOSTILE}")).to_be_visible()
    expect(page.locator(".grid .f-missed")).to_have_attribute("title", re.compile(f"{re.escape(HOSTILE)}$"))
    assert injected(page) == [None, 0]


def test_the_browser_refuses_injected_markup_and_scripts(node: Any, open_page: Any, page_errors: Any) -> None:
    page_errors.expected = ("Content Security Policy", "TrustedHTML", "trusted-types", "Trusted Type")
    page = open_page(node.url)
    assert (
        page.evaluate("try { document.body.innerHTML = '<b>x</b>'; 'done' } catch (error) { error.name }")
        == "TypeError"
    )
    page.evaluate(
        "document.head.append(Object.assign(document.createElement('style'), { textContent: 'body { color: red }' }))"
    )
    assert page.evaluate("fetch('http://127.0.0.2:1/').catch((error) => error.name)") == "TypeError"
    assert len(page_errors.heard) >= 2
    page_errors.hosts.discard("127.0.0.2:1")


# -- access control --


def test_a_token_is_asked_for_kept_in_the_tab_and_its_scopes_are_respected(
    daemons: Any, open_page: Any, page_errors: Any
) -> None:
    page_errors.expected = ("401",)
    tokens = [
        {"value": "look", "scopes": ["view"], "label": "wall"},
        {"value": "act", "scopes": ["control"], "label": "ops"},
    ]
    node = daemons({"name": "a"}, name="guarded", web={"authTokens": tokens})
    node.wait_until_ready()
    page = open_page(node.url)
    asked = page.get_by_label("Token for")
    expect(asked).to_be_focused()
    page.keyboard.press("Escape")
    expect(page.get_by_text("You are not signed in.")).to_be_visible()
    page.get_by_role("button", name="Enter a token").click()
    for wrong in ("wrong", "\u201clook\u200b\u201d"):
        asked.fill(wrong)
        page.keyboard.press("Enter")
        expect(asked).to_be_empty()
        expect(page.get_by_role("alert")).to_contain_text("That token was not accepted.")
    asked.fill("look")
    page.keyboard.press("Enter")
    expect(page.locator("#access")).to_have_text("wall")
    run = page.get_by_role("button", name="Run a")
    expect(run).to_have_attribute("aria-disabled", "true")
    page.reload()
    expect(page.locator("#access")).to_have_text("wall")
    assert page.evaluate("[document.cookie, JSON.stringify(localStorage).includes('look'), sessionStorage.length]") == [
        "",
        False,
        1,
    ]
    page.locator("#access").click()
    asked.fill("act")
    page.keyboard.press("Enter")
    expect(page.locator("#access")).to_have_text("ops")
    expect(run).not_to_have_attribute("aria-disabled", "true")
    with page.expect_response(lambda reply: reply.request.method == "POST") as started:
        run.click()
        confirm(page)
    assert started.value.status == 200
    expect(page.locator('[data-job="a"]')).to_contain_text("ok in")


def test_a_visitor_without_a_token_is_asked_to_sign_in(daemons: Any, open_page: Any, page_errors: Any) -> None:
    page_errors.expected = ("401",)
    web = {"authTokens": [{"value": "act", "scopes": ["control"], "label": "ops"}], "anonymousScopes": ["view"]}
    node = daemons({"name": "a"}, name="public", web=web)
    node.wait_until_ready()
    page = open_page(f"{node.url}#/jobs/job/a")
    drawer = page.locator("#drawer")
    drawer.get_by_role("button", name="Sign in to run or repair jobs").click()
    expect(page.get_by_role("dialog")).to_contain_text("cronstable.token")
    page.get_by_label("Token for").fill("wrong")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("That token was not accepted.")
    confirm(page, "Not now")
    drawer.get_by_role("button", name="Sign in to run or repair jobs").click()
    page.get_by_label("Token for").fill("act")
    page.keyboard.press("Enter")
    expect(drawer.get_by_role("button", name="Run now")).to_be_visible()


# -- recovery --


def test_leadership_moves_on_the_open_page_and_a_lost_node_comes_back(
    daemons: Any, open_page: Any, page_errors: Any, tmp_path: Path
) -> None:
    page_errors.expected = (
        "ERR_CONNECTION_REFUSED",
        "ERR_CONNECTION_RESET",
        "ERR_INCOMPLETE_CHUNKED",
        "ERR_EMPTY_RESPONSE",
        "ERR_SOCKET_NOT_CONNECTED",  # killed just after it accepted a connection
        "ERR_CONTENT_LENGTH_MISMATCH",  # killed in the middle of an answer
    )
    shared = {"backend": "filesystem", "filesystem": {"path": str(tmp_path), "ttl": 900}}
    job = {"name": "a", "clusterPolicy": "Leader", "schedule": "* * * * * * *"}
    first = daemons(job, name="first", cluster={**shared, "nodeName": "first"})
    first.wait_until_ready()
    page_of_first = open_page(f"{first.url}#/cluster")
    expect(page_of_first.locator("#lead")).to_have_text("this node leads")
    second = daemons(job, name="second", cluster={**shared, "nodeName": "second"})
    second.wait_until_ready()
    page = open_page(f"{second.url}#/cluster")
    page_errors.hosts.discard(first.url.split("/")[2])
    expect(page.locator("#lead")).to_have_text("first leads")
    # A new claim log starts no runs for five seconds, and those occurrences are not caught up. The first append opens
    # the term, and the second is a claim.
    expect(page_of_first.get_by_label("Cluster")).to_contain_text(re.compile(r"Claims won([2-9]|\d\d)"))
    page.evaluate("window.same = true")
    # A short freeze makes the leader miss occurrences without losing its lease.
    first.signal(signal.SIGSTOP)
    for _ in range(3):
        expect(page.locator("#zone")).not_to_have_text(page.locator("#zone").inner_text())
    expect(page.locator("#lead")).to_have_text("first leads")
    first.signal(signal.SIGKILL)
    first.process.wait(30)
    # Takeover comes long before the ttl ends, because the process lock proves that the leader is dead.
    expect(page.locator("#lead")).to_have_text("this node leads")
    expect(page.get_by_label("Cluster")).to_contain_text("second leads")
    expect(page.get_by_label("Cluster")).to_contain_text("a: started late")
    expect(page.get_by_label("Cluster")).to_contain_text(re.compile(r"won[1-9]\d*Claims not won\d+Late starts\D+[1-9]"))
    assert page.evaluate("window.same") is True
    expect(page_of_first.locator(".banner")).to_have_text([re.compile("No contact with first")])
    expect(page_of_first.get_by_role("table", name="Members").locator(".chip")).to_have_text(["unknown"])
    expect(page_of_first.locator("#link")).to_have_text("no contact")
    # The banner must stay while the node is down. A few clock ticks cover several polls.
    page_of_first.evaluate(BANNERS_GONE)
    for _ in range(3):
        expect(page_of_first.locator("#zone")).not_to_have_text(page_of_first.locator("#zone").inner_text())
    assert page_of_first.evaluate("window.gone") == 0
    first.start()
    first.wait_until_ready()
    expect(page_of_first.locator(".banner")).to_have_text([re.compile("nothing connects")])
    expect(page_of_first.locator("#lead")).to_have_text("second leads")
    expect(page_of_first.locator("#link")).to_have_text("live")
    # The page keeps polling until it is closed.
    page_of_first.close()
    page_errors.hosts.discard(first.url.split("/")[2])


def test_an_empty_list_to_repair_says_that_it_is_incomplete(daemons: Any, open_page: Any, tmp_path: Any) -> None:
    cluster = {"backend": "filesystem", "filesystem": {"path": str(tmp_path)}, "nodeName": "apart"}
    node = daemons({"name": "a"}, name="apart", cluster=cluster)
    node.wait_until_ready()
    page = open_page(f"{node.url}#/incidents")
    expect(page.locator("#main .big")).to_have_text(
        re.compile("^The list is empty, but incomplete: .*nothing connects")
    )


def test_an_empty_list_to_repair_is_incomplete_while_a_peer_is_down(daemons, open_page, mock_response):
    node = daemons({"name": "a"}, name="peer")
    node.wait_until_ready()
    for source, up, text in ("peers", 2, "incomplete"), ("peers", 3, "Nothing to"), ("store", 2, "Nothing to"):
        page = open_page("about:blank")
        summary = node.get("summary")
        nodes = {"up": up, "total": 3, "silent": [], "drained": []}
        mock_response(page, "summary", summary | {"runs": {"source": source, "note": None}, "nodes": nodes})
        page.goto(f"{node.url}#/incidents")
        expect(page.locator("#main .big")).to_contain_text(text)


def test_it_works_below_a_prefix(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    page.route("**/ops/cron/**", lambda route: route.continue_(url=route.request.url.replace("/ops/cron/", "/")))
    page.goto(f"{node.url}ops/cron/")
    expect(page.locator('[data-job="spring"]')).to_be_visible()
    expect(page.locator("#link")).to_have_text("live")
    bad = page.locator('[data-job="bad"]')
    with page.expect_response(lambda reply: reply.request.method == "POST") as started:
        bad.get_by_role("button", name="Run bad").click()
        confirm(page)
    assert started.value.status == 200
    expect(bad).to_contain_text("exit 3")


def test_the_page_polls_when_events_are_unavailable(node: Any, open_page: Any, page_errors: Any) -> None:
    page_errors.expected = ("ERR_FAILED",)
    page = open_page("about:blank")
    page.route("**/events*", lambda route: route.abort())
    page.goto(node.url)
    expect(page.locator("#link")).to_have_text("polling")
    ticker = page.locator('[data-job="ticker"]')
    before = ticker.locator("time").first.get_attribute("title")
    expect(ticker.locator("time").first).not_to_have_attribute("title", str(before))


def test_a_hidden_page_closes_its_event_stream(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    page.add_init_script("Object.defineProperty(document, 'hidden', { get: () => window.tabHidden === true })")
    page.goto(node.url)
    expect(page.locator("#link")).to_have_text("live")
    page.evaluate("window.tabHidden = true; document.dispatchEvent(new Event('visibilitychange'))")
    expect(page.locator("#link")).to_have_text("polling")
    page.evaluate("window.tabHidden = false; document.dispatchEvent(new Event('visibilitychange'))")
    expect(page.locator("#link")).to_have_text("live")


def test_a_hidden_page_polls_the_jobs_for_its_title_but_not_the_summary(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    page.add_init_script(HIDDEN_AND_HURRIED)
    paths = []
    page.on("request", lambda request: paths.append(request.url.partition("?")[0].rpartition("/")[2]))
    page.goto(node.url)
    while paths.count("jobs") < 5:
        page.wait_for_event("request")
    assert paths.count("summary") <= 2  # Both are part of the start.


def test_times_are_shown_in_utc_or_in_the_zone_of_the_reader(
    node: Any, open_page: Any, spring_occurrences: list[datetime]
) -> None:
    due = spring_occurrences[0]
    shown = "%Y-%m-%d %H:%M"
    page = open_page(f"{node.url}#/jobs/job/bad/why", zone="Asia/Tokyo")
    expect(page.locator("#zone")).to_contain_text("UTC")
    expect(page.locator('[data-job="spring"] .at')).to_have_text(due.strftime(f"{shown} UTC"))
    page.locator("#zone").click()
    page.goto("about:blank")
    page.goto(node.url)  # The choice outlasts the address.
    expect(page.locator("#zone")).to_contain_text("Asia/Tokyo")
    local = due.astimezone(ZoneInfo("Asia/Tokyo"))
    expect(page.locator('[data-job="spring"] .at')).to_have_text(local.strftime(f"{shown} GMT+9"))


# -- accessibility --


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_every_view_has_names_roles_and_contrast(scheme: Any, node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank", color_scheme=scheme)
    mock_response(page, "cluster", {**CLUSTER, "conflict": True, "conflict_names": ["node-b"]})
    mock_response(page, "fleet", FLEET)
    mock_response(page, "summary", {**node.get("summary"), "troubles": [CONFLICT]})
    for view in VIEWS:
        page.goto(f"{node.url}#/{view}")
        expect(page.locator(".banner")).to_contain_text("conflict")
        expect(page.locator("#panel" if "/job/" in view else "#main")).not_to_be_empty()
        expect(page.locator("text=Loading… >> visible=true")).to_have_count(0)
        page.evaluate(ANIMATIONS_DONE)
        assert page.evaluate(CHECKS) == [], view


def test_the_accessibility_checks_detect_violations(node: Any, open_page: Any) -> None:
    page = open_page(node.url)
    expect(page.locator('[data-job="bad"]')).to_be_visible()
    page.evaluate("document.querySelector('.brand h1').style.color = 'rgb(160, 160, 160)'")
    page.evaluate("document.querySelector('#theme').removeAttribute('aria-label')")
    page.evaluate("document.querySelector('#search').tabIndex = 3")
    page.evaluate(
        "document.querySelector('#help').style.height = document.querySelector('#help').style.minHeight = '12px'"
    )
    found = " ".join(page.evaluate(CHECKS))
    for kind in (
        "contrast 2",
        "no name: button#theme",
        "tabindex above 0: input#search",
        "too small to hit: button#help",
    ):
        assert kind in found


def test_nothing_overflows_at_phone_width(node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank", size=(360, 740))
    mock_response(page, "cluster", CLUSTER)
    mock_response(page, "fleet", FLEET)
    for view in VIEWS:
        page.goto(f"{node.url}#/{view}")
        expect(page.locator("#panel" if "/job/" in view else "#main")).not_to_be_empty()
        expect(page.locator("text=Loading… >> visible=true")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth - window.innerWidth") <= 0, view
        assert page.evaluate(TOO_TALL) == [], view
    page.goto(f"{node.url}#/jobs")
    expect(page.locator('[data-job="bad"]').get_by_role("button", name="Run bad")).to_be_in_viewport()
    for part in (".mark", "h1", "#lead", "#theme", "[data-view=schedule]"):
        expect(page.locator(part)).to_be_in_viewport(ratio=1)
    assert page.locator("h1").bounding_box()["width"] > 50
    assert page.locator("#main").bounding_box()["y"] < 110  # The leader's name takes a second line.


def test_reduced_motion_disables_animations(node: Any, open_page: Any) -> None:
    page = open_page(f"{node.url}#/jobs/job/bad/history", reduced_motion="reduce")
    expect(page.locator("#panel")).not_to_be_empty()
    assert page.evaluate("document.getAnimations().length") == 0


def test_the_fleet_matrix_shows_runs_and_silent_nodes(node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank")
    mock_response(page, "cluster", CLUSTER)
    mock_response(page, "fleet", FLEET)
    page.goto(f"{node.url}#/fleet")
    table = page.get_by_role("table", name="Jobs by nodes")
    expect(page.locator("#views [aria-current=page]")).to_have_text("Cluster")
    expect(table).to_be_in_viewport(ratio=1)
    expect(table.get_by_role("columnheader").nth(2)).to_contain_text("node-b")
    expect(table.get_by_role("columnheader").nth(2)).to_contain_text("leads")
    expect(table.get_by_role("columnheader").nth(3)).to_contain_text("unreachable, never seen")
    bad = table.locator('[data-job="bad"] [role=cell]')
    expect(bad).to_have_text(["no run yet", re.compile("^failed.* ago$"), "?"])
    expect(table.locator('[data-job="only-b"] [role=cell]').nth(1)).to_contain_text("running")
    expect(bad.nth(1)).to_have_attribute("title", re.compile("^2026-01-01 00:00 UTC"))
    page.locator("#zone").click()
    expect(bad.nth(1)).to_have_attribute("title", re.compile("^2026-01-01 01:00 "))


def test_the_header_has_no_word_for_a_usual_role(node: Any, open_page: Any, mock_response: Any) -> None:
    page = open_page("about:blank")
    mock_response(page, "cluster", {**CLUSTER, "distribution": "spread"})
    page.goto(f"{node.url}#/cluster")
    expect(page.locator(".card .big")).to_have_text("each job has its node")
    expect(page.locator("#lead")).to_be_hidden()


def test_the_page_prints_the_nodes_word_or_else_the_outcome(node: Any, open_page: Any) -> None:
    rows = [{"outcome": outcome} for outcome in ("success", "failure", "cancelled", "unknown", "skipped")]
    rows += [{"outcome": "skipped", "missed": True}, {"outcome": "skipped", "missed": True, "word": "of a newer node"}]
    script = "async (rows) => rows.map((await import('./ui/format.js')).getWord)"
    words = open_page(node.url).evaluate(script, rows)
    assert list(zip(rows, words, strict=True)) == [(row, name_json_row(row)) for row in rows]


def test_the_timeline_paints_only_what_is_known(node: Any, open_page: Any) -> None:
    page = open_page(f"{node.url}#/timeline?period=day")
    cells = page.locator('[data-job="ticker"] .fate')
    expect(cells).to_have_count(24)
    expect(page.locator('[data-job="ticker"] [data-at]')).not_to_have_count(0)
    # The tests started the node, so the earlier hours are shown as unknown.
    expect(cells.first).to_have_attribute("title", re.compile("^not known before "))
    expect(cells.first).to_have_css("background-image", re.compile("gradient"))
    list_classes = "cells => cells.map((cell) => cell.className)"
    shown = page.locator(".grid .fate[title]").evaluate_all(list_classes)
    assert set(shown) <= set(page.get_by_label("Legend").locator(".fate").evaluate_all(list_classes))
