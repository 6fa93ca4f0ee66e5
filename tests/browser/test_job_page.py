"""A team finds its jobs by tag or pattern, and a job's page begins with what its reader needs."""

import random
import re
from datetime import UTC, datetime, timedelta
from fnmatch import fnmatchcase

import pytest
from playwright.sync_api import expect

from tests.browser.checks import OVERFLOWING
from tests.browser.conftest import HOSTILE

BAD_NIGHT = (datetime.now(UTC) - timedelta(days=1, hours=12)).replace(second=0, microsecond=0)
GOOD_NIGHT = BAD_NIGHT + timedelta(days=1)
RUNBOOK = "https://wiki.example.org/billing?a=1&b=2"
DESCRIPTION = f"{HOSTILE} javascript:alert(1) (see {RUNBOOK})."
INVOICE = f"test $CRONSTABLE_SCHEDULED_DATE != {BAD_NIGHT:%F} || {{ echo no tax rates >&2; exit 3; }}; echo billed"
NIGHTLY = {"schedule": f"{BAD_NIGHT:%M %H} * * *", "captureStdout": True, "archiveOutput": True}
BILLING = ["billing-invoice", "billing-mail"]
JOBS = (
    {"name": BILLING[0], "command": INVOICE, "onMissed": "run-all", "description": DESCRIPTION, "tags": ["money"]},
    {"name": BILLING[1], "after": BILLING[0], "tags": ["money", "mail"]},
    {"name": "old-billing-files", "command": "echo 'billing-*: disk full' >&2; exit 1", "tags": ["ops"]},
    {"name": "refund", "command": "exit 2", "tags": ["money"]},
)


@pytest.fixture(scope="module")
def site(daemons, tmp_path_factory):
    node = daemons(*(job | NIGHTLY for job in JOBS), state={"path": str(tmp_path_factory.mktemp("state"))})
    node.wait_until_ready()

    def rerun(name, night, last):
        body = {"scheduledAt": night.isoformat(), "force": True}
        node.wait_until(lambda: node.request("POST", f"jobs/{name}/rerun", body), lambda got: "error" not in got)
        node.wait_for(f"jobs/{last}/runs", lambda got: night.isoformat() in [r["scheduled_at"] for r in got["runs"]])

    for night in (BAD_NIGHT, GOOD_NIGHT):
        rerun("billing-invoice", night, "billing-mail")
    for name in ("old-billing-files", "refund"):
        rerun(name, GOOD_NIGHT, name)
    node.wait_for("jobs/billing-mail", lambda job: job["health"] == "undone")
    node.request("POST", "jobs/billing-mail/pause", {"durationSeconds": 3600, "by": "ann", "note": HOSTILE})
    return node


def test_a_job_that_is_not_done_opens_the_night_to_repair(site, open_page):
    page = open_page(site.url, size=(390, 740))
    row, drawer = page.locator('[data-job="billing-invoice"]'), page.locator("#drawer")
    expect(page.locator(".causes li", has_text="billing-invoice").locator("code")).to_have_text("no tax rates")
    expect(row.locator(".below")).to_have_text(f"money{DESCRIPTION}")
    expect(row.locator(".c-last")).to_contain_text("ok in")
    row.locator(".name").click()
    expect(drawer.locator(".description")).to_have_text(DESCRIPTION)
    expect(drawer.locator(".description *")).to_have_attribute("href", RUNBOOK)
    expect(drawer.locator(".subject")).to_contain_text(f"{BAD_NIGHT:%F %R} UTC")
    expect(drawer.locator(".error-line")).to_be_in_viewport(ratio=1)
    expect(drawer.locator(".lines")).to_contain_text("no tax rates")
    expect(drawer.get_by_role("button", name="Rerun")).to_have_count(1)
    assert drawer.inner_text().count(f"{BAD_NIGHT:%F %R}") == 1
    assert page.evaluate(OVERFLOWING) == []
    drawer.get_by_role("button", name="Latest log").click()
    expect(drawer.locator(".lines")).to_contain_text("billed")

    drawer.get_by_role("tab", name="History").click()
    starts = [run["started_at"][:10] for run in site.get("jobs/billing-invoice/runs")["runs"]]
    expect(drawer.locator(".dates b")).to_have_text(starts[::-1])
    expect(drawer.locator(".scale span").last).to_have_text(re.compile(r"\d m?s"))
    drawer.locator(".bars .o-failed").click()
    expect(drawer.locator(".lines")).to_contain_text("no tax rates")


def test_the_night_has_its_date_in_the_zone_of_the_job(daemons, open_page):
    due = BAD_NIGHT.replace(hour=2, minute=30)
    local = due - timedelta(hours=5)
    node = daemons(
        {"name": "export", "command": "exit 1", "schedule": f"30 21 {local.day} * *", "timezone": "America/Bogota"}
    )
    node.wait_until_ready()
    body = {"scheduledAt": due.isoformat(), "force": True}
    node.wait_until(lambda: node.request("POST", "jobs/export/rerun", body), lambda got: "error" not in got)
    node.wait_for("jobs/export/runs", lambda got: got["runs"])
    (run,) = node.get("jobs/export/runs")["runs"]
    page = open_page(f"{node.url}#/jobs/job/export/log/{run['run_id']}", size=(390, 740))
    expect(page.locator("#drawer .subject")).to_contain_text(f"{due:%F %R} UTC ({local:%F %R}")
    assert page.evaluate(OVERFLOWING) == []
    page.locator(".occurrence").get_by_role("button", name="Rerun").click()
    expect(page.get_by_role("dialog", name="Rerun export?")).to_contain_text(f"({local:%F %R}")


def test_a_blocked_job_shows_no_other_log_and_a_failed_job_its_error(site, open_page):
    page = open_page(f"{site.url}#/jobs/job/billing-mail/log")
    drawer = page.locator("#drawer")
    expect(drawer.locator(".pause")).to_contain_text(f"by ann: {HOSTILE}")
    expect(drawer.locator(".subject")).to_contain_text(f"{BAD_NIGHT:%F}")
    expect(drawer.locator(".lines")).to_have_count(0)
    drawer.get_by_role("button", name="Open billing-invoice").click()
    expect(drawer.locator(".lines")).to_contain_text("no tax rates")
    page.locator('[data-job="old-billing-files"] .name').click()
    expect(drawer.locator("header .error-line")).to_contain_text("disk full")
    expect(drawer.locator(".summary")).to_contain_text(f"exit 1, {GOOD_NIGHT:%F}")


def test_the_address_of_each_former_tab_opens_its_section(site, open_page):
    page = open_page(site.url, size=(390, 740))
    places = {
        "flow": ("Why", "Parents"),
        "why": ("Why", "Decisions"),
        "schedule": ("Details", "Next run: in"),
        "resources": ("Details", "Nothing is measured"),
        "actions": ("Details", "Pause by"),
        "details": ("Details", "Command"),
        "history": ("History", "Duration of each run"),
    }
    for section, (tab, text) in places.items():
        page.goto(f"{site.url}#/jobs/job/billing-mail/{section}")
        expect(page.get_by_role("tab")).to_have_text(["Log", "History", "Why", "Details"])
        expect(page.get_by_role("tab", selected=True)).to_have_text(tab)
        expect(page.locator(f"[data-section={section}]").get_by_text(text)).to_be_in_viewport()
        expect(page.locator("#drawer header").get_by_role("button", name="Rerun")).to_have_count(1)


def test_a_tag_limits_each_view_and_is_in_the_address(site, open_page):
    page = open_page(site.url)
    page.locator(".row .job-tag", has_text="mail").click()
    expect(page.locator(".rows .name")).to_have_text(["billing-mail"])
    expect(page.locator(".causes b")).to_have_text(["billing-mail"])  # Its parent is hidden.
    page.get_by_label("Filter by tag").select_option("money")
    expect(page).to_have_url(f"{site.url}#/jobs?tag=money")
    page.reload()
    for view in ("Jobs", "Timeline", "Runs", "To repair"):
        page.get_by_role("link", name=view).click()
        expect(page.get_by_label("Filter by tag")).to_have_value("money")
        expect(page.locator("#main")).to_contain_text("billing-invoice")
        expect(page.locator("#main")).not_to_contain_text("old-billing-files")
    page.get_by_role("button", name="Rerun all…").click()
    expect(page.get_by_role("dialog")).to_contain_text("billing-invoice")
    expect(page.get_by_role("dialog")).not_to_contain_text("old-billing-files")
    page.keyboard.press("Escape")
    page.goto(f"{site.url}#/jobs?tag={HOSTILE}")
    expect(page.get_by_label("Filter by tag")).to_have_value(HOSTILE)
    page.get_by_role("button", name="Show all jobs").click()
    expect(page.locator(".rows .name")).to_have_count(len(JOBS))


def test_a_pattern_means_in_each_field_what_it_means_to_the_node(site, open_page):
    page = open_page(site.url)
    for view, names, count in (("Jobs", ".rows .name", 2), ("Timeline", ".rows .name", 2), ("Runs", "th .name", 4)):
        page.goto(f"{site.url}#/{view.lower()}")
        page.get_by_role("region", name=view).get_by_role("searchbox").fill("billing-*")
        expect(page.locator(names)).to_have_text([re.compile("^billing-")] * count)
    rng = random.Random(0)
    names = ["".join(rng.choices("abA-.!][^\\🙂", k=rng.randint(1, 3))) for _ in range(60)]
    parts = [*"ab.-\\[]!**??🙂", "[a-b]", "[!a]", "[^a]", "[]a]", "[!]]", "[b-a]", "[a-]"]
    drawn = ("".join(rng.choices(parts, k=rng.randint(1, 4))) for _ in range(500))
    patterns = [each for each in drawn if re.search(r"[*?[]", each)]
    script = """async ([patterns, names]) => {
        const { createMatcher } = await import("./ui/search.js");
        return patterns.map((pattern) => names.filter(createMatcher(pattern)));
    }"""
    for pattern, found in zip(patterns, page.evaluate(script, [patterns, names]), strict=True):
        assert found == [name for name in names if name == pattern or fnmatchcase(name, pattern)], pattern


LINKS = {
    "http://a.example/x, and HTTPS://b.example.": ["http://a.example/x", "HTTPS://b.example"],
    "[runbook](https://a.example/Cron_(Unix))": ["https://a.example/Cron_(Unix)"],
    '<https://a.example/#top>\n"http://[::1]"': ["https://a.example/#top", "http://[::1]"],
    "https://a.example/\u202egnp.exe": ["https://a.example/"],
    "javascript:alert(1) data:text/html,x ftp://a.example //a.example https://... http://[": [],
}


def test_only_web_addresses_become_links(site, open_page):
    page = open_page(site.url)
    script = """async (text) => {
        const box = document.createElement("p");
        box.append(...(await import("./ui/job/about.js")).renderLinks(text));
        return [box.textContent, [...box.children].map((link) => link.getAttribute("href"))];
    }"""
    for text, links in LINKS.items():
        assert page.evaluate(script, text) == [text, links]
