"""An open Timeline fetches only the times that can have changed, and shows what a new page shows."""

import time
from datetime import UTC, datetime, timedelta
from urllib.parse import parse_qs, urlsplit

import pytest
from playwright.sync_api import expect

NIGHT = (datetime.now(UTC) - timedelta(days=2, hours=12)).replace(second=0, microsecond=0)
DESCRIBE_CELLS = "cells => cells.map((cell) => [cell.className, cell.title])"
HIDE = "hidden => Object.defineProperty(document, 'hidden', { value: hidden, configurable: true })"


@pytest.fixture(scope="module")
def site(daemons, tmp_path_factory):
    folder = tmp_path_factory.mktemp("site")
    nightly = {"schedule": f"{NIGHT:%M %H} * * *", "utc": True}
    jobs = [{"name": "once", "command": f"test -e {folder}/seen || ! touch {folder}/seen"}, {"name": "quiet"}]
    jobs.append({"name": "twice", "command": f"test -e {folder}/failed || ! touch {folder}/failed"})
    ticker = {"name": "ticker", "schedule": "* * * * * * *"}
    node = daemons(*(job | nightly for job in jobs), ticker, state={"path": f"{folder}/state"})
    node.wait_until_ready()
    return node


def rerun(node, job, at):
    run = node.request("POST", f"jobs/{job}/rerun", {"scheduledAt": at.isoformat(), "force": True})
    assert "error" not in run
    node.wait_for(f"jobs/{job}/runs", lambda found: at.isoformat() in [row["scheduled_at"] for row in found["runs"]])


def is_audit(request):
    return urlsplit(request.url).path == "/audit"


def test_a_refresh_asks_only_for_the_last_minutes_of_the_jobs_that_have_run(site, open_page):
    page = open_page(f"{site.url}#/timeline")
    expect(page.locator('[data-job="ticker"] [data-at]')).not_to_have_count(0)
    for _ in range(2):
        query = parse_qs(urlsplit(page.wait_for_event("request", is_audit).url).query)
        assert query["job"] == ["ticker"]
        assert int(query["from"][0]) > time.time() - 600


@pytest.mark.parametrize(("job", "period"), [("once", ""), ("quiet", f"&period=day&end={NIGHT:%Y-%m-%d}")])
def test_the_rerun_of_an_earlier_night_is_shown(site, open_page, job, period):
    url = f"{site.url}#/timeline?job={job}{period}"
    if job == "once":
        rerun(site, job, NIGHT)
    page = open_page(url, zone="UTC")
    expect(page.locator(".totals")).to_contain_text(" due")
    rerun(site, job, NIGHT)
    expect(page.locator(f'[data-at="{NIGHT.isoformat()}"]')).to_have_class("fate f-repaired")
    site.run(job)
    page.wait_for_event("requestfinished", is_audit)
    fresh = open_page(url, zone="UTC")
    expect(fresh.locator(".totals")).to_contain_text(" due")
    expect(page.locator(".totals")).to_have_text(fresh.locator(".totals").inner_text())
    shown, expected = (each.locator(".grid .fate").evaluate_all(DESCRIBE_CELLS) for each in (page, fresh))
    assert shown == expected


def test_a_failure_is_no_longer_red_once_a_later_night_has_made_up_for_it(site, open_page):
    rerun(site, "twice", NIGHT)
    page = open_page(f"{site.url}#/timeline?job=twice", zone="UTC")
    cell = page.locator(f'[data-at="{NIGHT.isoformat()}"]')
    expect(cell).to_have_class("fate f-failed")
    expect(page.locator(".totals")).to_have_text("1 due: 1 not done")
    rerun(site, "twice", NIGHT + timedelta(days=1))
    expect(cell).to_have_class("fate f-recovered")
    expect(page.locator(".totals")).to_have_text("2 due: 1 ok, 1 made up for")
    cells = page.locator(".key :is(.f-recovered, .f-done)")
    assert len({*cells.evaluate_all("(cells) => cells.map((cell) => getComputedStyle(cell).backgroundColor)")}) == 2
    cell.click()
    expect(page.get_by_role("group", name="This occurrence")).to_contain_text("A later run has made up for it")
    expect(page.locator("#drawer .title")).to_contain_text("now ok")
    page.get_by_role("button", name="Only not done").click()
    expect(page.locator(".empty")).to_have_text("Later runs made up for all that is not done.")


def test_trimmed_rows_are_too_old_to_check(daemons, tmp_path, open_page):
    node = daemons({"name": "a", "schedule": "* * * * * * *"}, state={"path": f"{tmp_path}/state", "maxRunsPerJob": 1})
    node.wait_for("audit", lambda audit: audit and audit.get("unknown"))
    totals = open_page(f"{node.url}#/timeline").locator(".totals")
    expect(totals).to_contain_text("too old to check")
    expect(totals).not_to_contain_text("may have run")


def test_a_hidden_tab_fetches_no_account(site, open_page):
    page, requests = open_page(f"{site.url}#/timeline?job=quiet"), []
    expect(page.locator(".totals")).to_contain_text(" due")
    page.evaluate(HIDE, True)
    page.on("request", lambda request: is_audit(request) and requests.append(request))
    page.evaluate("location.hash = '#/timeline?job=quiet&period=month'")
    expect(page.get_by_role("button", name="Month")).to_have_attribute("aria-pressed", "true")
    page.evaluate("fetch('version')")
    assert requests == []
    page.evaluate(HIDE, False)
    expect(page.locator(".totals")).to_contain_text(" due")
