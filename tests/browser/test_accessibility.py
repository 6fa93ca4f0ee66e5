"""axe checks the sign-in and each view, tab and dialog, with failures, a pause and output present."""

import pytest
from playwright.sync_api import expect

from tests.browser.checks import AXE, CLUSTER, FLEET, VIOLATIONS

pytestmark = pytest.mark.skipif(not AXE.exists(), reason="axe is not installed: make node_modules")

OUTPUT = "for n in 1 2 3 4 5 6; do printf '\\033[3%sm%s\\033[0m\\n' $n colour; done"
JOBS = (
    {"name": "bad", "command": f"{OUTPUT}; echo disk full >&2; exit 3", "captureStdout": True, "onMissed": "run-all"},
    {"name": "child", "after": ["bad"]},
    {"name": "halted", "params": {"DAY": {"default": "today", "description": "The day to export."}}},
    {"name": "late", "sla": {"maxTimeSinceSuccessSeconds": 1}},
    {"name": "long", "command": "sleep 300"},
    {"name": "missing", "command": ["/no/such/program"]},
    {"name": "off", "enabled": False},
)
TAB_TEXTS = {"Log": "disk full", "History": "exit 3", "Why": "Decisions", "Details": "Actions"}


@pytest.fixture(scope="module")
def site(daemons, tmp_path_factory):
    web = {"authTokens": [{"value": "sesame", "scopes": ["control"], "label": "ops"}]}
    about = {"tags": ["ops", "db"], "description": "See https://wiki.example.org/runbook first."}
    jobs = (job | about for job in JOBS)
    node = daemons(*jobs, name="site", web=web, state={"path": str(tmp_path_factory.mktemp("state"))})
    node.headers["Authorization"] = "Bearer sesame"
    node.wait_until_ready()
    node.wait_until(lambda: node.request("POST", "jobs/bad/rerun", {"force": True}), lambda got: "error" not in got)
    node.wait_for("jobs/bad", lambda job: "undone" in job)
    for name in ("missing", "halted"):
        node.run(name)
    node.request("POST", "jobs/halted/pause", {"durationSeconds": 3600, "note": "maintenance"})
    node.request("POST", "jobs/long/start")
    yield node
    node.request("POST", "jobs/long/cancel")


def visit_sign_in(page):
    expect(page.get_by_label("Token for")).to_be_focused()
    page.keyboard.press("Escape")
    yield "no token"
    page.get_by_role("button", name="Enter a token").click()
    page.get_by_label("Token for").fill("wrong")
    page.keyboard.press("Enter")
    expect(page.get_by_text("That token was not accepted.")).to_be_visible()
    yield "sign-in"
    page.get_by_label("Token for").fill("sesame")
    page.keyboard.press("Enter")
    expect(page.locator(".causes code").filter(has_text="disk full")).to_be_visible()
    # axe finds any control too small that happens to have scrolled half under the tabs.
    page.evaluate("scrollTo(0, 0)")
    yield "jobs"
    page.get_by_label("Select halted").check()
    yield "selection"


def visit_dialogs(page):
    for name in ("Run halted", "Cancel long", "Pause late", "ops", None, "Rerun…", "Dismiss…", "Confirm as succeeded…"):
        if name == "Rerun…":
            page.locator('[data-job="bad"] .name').click()
        if name:
            page.get_by_role("button", name=name, exact=True).first.click()
        else:
            page.keyboard.press("?")
        expect(page.get_by_role("dialog")).to_be_visible()
        yield f"dialog {name}"
        page.keyboard.press("Escape")
        expect(page.locator("dialog")).to_have_count(0)


def visit_tabs(page):
    expect(page.locator("#panel")).to_contain_text("disk full")
    for tab in page.get_by_role("tab").all():
        tab.click()
        expect(page.locator("#panel")).to_contain_text(TAB_TEXTS[tab.inner_text()])
        yield f"tab {tab.inner_text()}"
    page.keyboard.press("Escape")


def visit_views(page):
    for link in page.locator("#views a:visible").all()[1:]:
        link.click()
        expect(page.locator("#main")).not_to_be_empty()
        yield f"view {link.inner_text()}"


@pytest.mark.parametrize(
    ("scheme", "width"),
    [
        ("light", 1280),
        ("dark", 390),
        pytest.param("dark", 1280, marks=pytest.mark.release),
        pytest.param("light", 390, marks=pytest.mark.release),
        pytest.param("light", 800, marks=pytest.mark.release),
    ],
)
def test_axe_finds_nothing(site, open_page, page_errors, mock_response, scheme, width):
    page_errors.expected = ("401",)
    page = open_page("about:blank", size=(width, 844), color_scheme=scheme)
    page.add_init_script(path=AXE)
    mock_response(page, "cluster", {**CLUSTER, "conflict": True, "conflict_names": ["node-b"]})
    mock_response(page, "fleet", FLEET)
    page.goto(site.url)
    problems = {}
    for visit in (visit_sign_in, visit_dialogs, visit_tabs, visit_views):
        for place in visit(page):
            expect(page.locator("text=Loading… >> visible=true")).to_have_count(0)
            # Only the panel differs between the tabs, and checking the whole page takes longer.
            part = "#panel" if visit is visit_tabs and place != "tab Log" else None
            if place == "selection":
                part = ".selection"  # The bar floats over the list, so it may half cover a button of any row.
            for problem in page.evaluate(VIOLATIONS, part):
                problems.setdefault(problem, []).append(place)
    assert not problems, "\n".join(f"{places}: {problem}" for problem, places in problems.items())
