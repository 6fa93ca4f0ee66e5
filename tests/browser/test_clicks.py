"""A click or a tap reaches only what was on the screen, a list follows its filter, and an answer counts what changed.

A second click is sent to coordinates, because a locator would wait until its target takes clicks.
"""

import pytest
from playwright.sync_api import expect

from tests.browser.conftest import confirm, match_path

DEVICES = {"mouse": {}, "touch": {"size": (390, 720), "has_touch": True, "is_mobile": True}}
IDLE = [f"idle-{number}" for number in range(9)]
OVERLAPS = """() => {
    const tops = [...document.querySelectorAll(".rows > .row")].map((row) => row.getBoundingClientRect().top);
    return tops.length - new Set(tops).size;
}"""
NOTE_CLICKS = """() => {
    window.reached = [];
    const note = ({ target }) => target.closest("button") && window.reached.push(target.closest("button").textContent);
    document.addEventListener("click", note, true);
}"""
PUT_BUTTON_BELOW = """([x, y]) => {
    const button = Object.assign(document.createElement("button"), { textContent: "below" });
    Object.assign(button.style, { position: "fixed", left: `${x - 20}px`, top: `${y - 15}px`, zIndex: 9 });
    document.body.append(button);
}"""
STOP_TIMERS = """() => {
    const wait = setTimeout;
    window.setTimeout = (call, delay) => wait(call, delay === 500 ? 3_600_000 : delay);
}"""
"""Makes each hold of the clicks last, so that a slow machine still sends the second click in time."""


@pytest.fixture(scope="module")
def site(daemons):
    jobs = [
        {"name": "sync", "command": "echo begun; sleep 300"},
        {"name": "export", "params": {"REGION": {"default": "eu"}}},
        {"name": "off", "enabled": False},
        *({"name": name, "schedule": "0 3 * * *"} for name in IDLE),
    ]
    node = daemons(*jobs)
    node.wait_until_ready()
    return node


@pytest.fixture(params=DEVICES)
def page(request, site, open_page, page_errors):
    page_errors.expected = ("400", "404", "409")
    site.request("POST", "resume", {"all": True})
    page = open_page(site.url, **DEVICES[request.param])
    page.press_at = page.touchscreen.tap if request.param == "touch" else page.mouse.click
    return page


def find_middle(target):
    """Wait until the target takes clicks, and return its coordinates."""
    target.hover()
    box = target.bounding_box()
    return box["x"] + box["width"] / 2, box["y"] + box["height"] / 2


def press(target):
    if target.page.viewport_size["width"] < 1000:
        target.tap()
    else:
        target.click()


def find_button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def test_a_second_click_neither_confirms_a_new_dialog_nor_falls_through_a_closed_one(site, page):
    before = len(site.get("jobs/idle-0")["history"])
    press(find_button(page, "Run idle-0"))
    run = find_middle(find_button(page, "Run"))
    page.evaluate(PUT_BUTTON_BELOW, run)
    page.evaluate(NOTE_CLICKS)
    page.evaluate(STOP_TIMERS)
    for _ in range(2):
        page.press_at(*run)
    site.wait_for("jobs/idle-0", lambda job: len(job["history"]) == before + 1)
    assert page.evaluate("reached") == ["Run"]

    page.reload()
    opener = find_middle(find_button(page, "Pause idle-1"))
    page.evaluate(STOP_TIMERS)
    page.press_at(*opener)
    box = find_button(page, "Pause").bounding_box()
    page.press_at(box["x"] + 9, box["y"] + 9)
    expect(page.get_by_label("For")).to_be_focused()
    assert site.get("jobs/idle-1")["paused"] is None


def test_a_stale_question_cancels_no_later_run(site, page):
    first = site.request("POST", "jobs/sync/start")["run_id"]
    expect(page.locator("[data-job=sync] .chip")).to_have_text("running")
    press(find_button(page, "Cancel sync"))
    expect(page.get_by_role("dialog")).to_contain_text(first)
    expect(find_button(page, "Keep it")).to_be_focused()
    site.request("POST", "jobs/sync/cancel")
    # The row moves down now, and the focus keeps it there. It must not move up under the next press.
    expect(page.locator("[data-job=sync] .chip")).to_have_text("cancelled")
    second = site.request("POST", "jobs/sync/start")["run_id"]
    press(find_button(page, "Cancel the run"))
    expect(page.locator("#toasts")).to_contain_text("that run has ended")
    assert [run["run_id"] for run in site.get("jobs/sync")["running_on"]] == [second]
    press(page.locator("#toasts").get_by_role("button", name="Close"))
    press(find_button(page, "Cancel sync"))
    press(find_button(page, "Cancel the run"))
    expect(page.locator("#toasts")).to_have_text("Cancelled sync")
    site.wait_for("jobs/sync", lambda job: not job["running"])


def test_a_refused_form_keeps_its_values_and_a_disabled_job_asks_nothing(site, open_page, page_errors):
    page_errors.expected = ("400",)
    page = open_page(f"{site.url}#/jobs/job/export/details")
    find_button(page, "Run now").click()
    page.get_by_label("REGION").fill("x" * 3000)
    page.get_by_label("Reason").fill("a test")
    confirm(page)
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("allowed: 2048")
    expect(page.get_by_label("Reason")).to_have_value("a test")
    page.get_by_label("REGION").fill("us")
    confirm(page)
    expect(page.get_by_role("tab", name="Log")).to_have_attribute("aria-selected", "true")  # for the first run
    run = site.get("jobs/export/runs")["runs"][0]["run_id"]
    expect(page.get_by_role("link", name="Link to this run")).to_have_attribute("href", f"#/jobs/job/export/log/{run}")
    expect(find_button(page, "Run now")).to_be_focused()
    page.locator("[data-job=off] .name").press("r")
    expect(page.locator("#toasts")).to_contain_text("off is disabled")
    expect(page.get_by_role("dialog")).to_have_count(0)


def test_a_list_follows_its_filter_under_the_focus_and_a_resume_counts_the_paused(site, page):
    names = page.locator(".rows .name")
    site.request("POST", "pause", {"jobs": IDLE[1:3], "durationSeconds": 2 * 86_400})
    page.locator("[data-job=idle-0] .name").press("5")
    expect(names).to_have_text(IDLE[1:3])
    assert page.evaluate(OVERLAPS) == 0
    expect(page.locator("[data-job=idle-1] .c-next .count")).to_contain_text("in 2 d")
    expect(page.locator("[data-job=idle-1] .until")).to_contain_text("paused until")

    press(names.first)
    press(page.get_by_role("tab", name="Details"))
    expect(page.get_by_role("list", name="Actions")).to_contain_text("Pause")
    site.request("POST", "pause", {"jobs": IDLE[1:5], "note": "new disks"})
    expect(page.get_by_role("list", name="Actions").locator("li").first).to_contain_text("new disks")
    press(find_button(page, "Close"))
    expect(names.first).to_be_focused()
    site.request("POST", "pause", {"jobs": [IDLE[5]]})
    expect(names).to_have_text(IDLE[1:6])
    expect(page.locator("[data-filter=paused] b")).to_have_text("5")

    page.goto(f"{site.url}#/jobs?search=IDLE-*")
    press(find_button(page, "Select all"))
    selection = page.get_by_role("group", name="Selected jobs")
    expect(selection).to_contain_text("9 jobs selected")
    if page.viewport_size["width"] > 1000:
        press(names.first)  # The drawer must leave the buttons free.
    press(selection.get_by_role("button", name="Resume"))
    expect(page.locator("#toasts")).to_have_text("Resumed 5 jobs")


@pytest.mark.parametrize("device", DEVICES)
def test_stop_ends_a_plan_of_reruns_and_says_what_goes_on(daemons, open_page, tmp_path, device):
    command = f"test -e {tmp_path}/slow || exit 1; echo run >> {tmp_path}/runs; sleep 300"
    node = daemons({"name": "bill", "command": command, "schedule": "0 3 1 1 *", "onMissed": "run-all"})
    node.wait_until_ready()
    for count, year in enumerate((2024, 2025), 1):
        node.request("POST", "jobs/bill/rerun", {"scheduledAt": f"{year}-01-01T03:00:00Z", "force": True})
        node.wait_for("jobs/bill", lambda job, count=count: len(job["history"]) == count)
    (tmp_path / "slow").touch()
    page = open_page(f"{node.url}#/incidents", **DEVICES[device])
    expect(page.locator("[data-name=bill] .subject")).to_contain_text("2 to repair since 2024-01-01 03:00 UTC")
    plans = []
    page.route(match_path("audit/repair-plan"), lambda route: plans.append(route))
    for _ in range(2):  # The node is slow, so the person tries again.
        press(find_button(page, "Rerun all…"))
    expect(page.locator("#toasts")).to_have_text("Planning…")
    (plan,) = plans
    plan.continue_()
    press(find_button(page, "Rerun"))
    node.wait_for("jobs/bill", lambda job: job["running"])
    press(find_button(page, "Stop"))
    expect(page.locator("#toasts")).to_contain_text("Stopped: 1 occurrence not started, 0 ended. 1 rerun had started")
    node.request("POST", "jobs/bill/cancel")
    assert (tmp_path / "runs").read_text() == "run\n"
