"""A dialog says what will happen and keeps its text, a list follows its filter, and an answer counts what changed."""

import signal

import pytest
import yaml
from playwright.sync_api import expect

from tests.browser.conftest import confirm, match_path

DEVICES = {"mouse": {}, "touch": {"size": (390, 720), "has_touch": True, "is_mobile": True}}
IDLE = [f"idle-{number}" for number in range(9)]
OVERLAPS = """() => {
    const tops = [...document.querySelectorAll(".rows > .row")].map((row) => row.getBoundingClientRect().top);
    return tops.length - new Set(tops).size;
}"""


@pytest.fixture(scope="module")
def site(daemons):
    jobs = [
        {"name": "sync", "command": "echo begun; sleep 300"},
        {"name": "export", "params": {"REGION": {"default": "eu"}}},
        {"name": "swap", "command": "sleep 300", "concurrencyPolicy": "Replace"},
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
    return open_page(site.url, **DEVICES[request.param])


def press(target):
    if target.page.viewport_size["width"] < 1000:
        target.tap()
    else:
        target.click()


def find_button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def test_run_names_the_active_run_and_a_new_command_and_cancel_ends_the_chosen_run(site, open_page):
    page = open_page(site.url)
    dialog = page.get_by_role("dialog")
    find_button(page, "Run swap").click()
    expect(dialog).not_to_contain_text("is running")
    site.request("POST", "jobs/swap/start")
    expect(dialog).to_contain_text("Its concurrencyPolicy is Replace. A new run ends the active one.")
    site.request("POST", "jobs/swap/cancel")
    config = yaml.safe_load(site.config.read_text())
    config["jobs"][2] |= {"command": "echo new", "params": {"DAY": {"default": "today"}}}
    site.write(**config)
    site.signal(signal.SIGHUP)
    expect(dialog).to_contain_text("Since this dialog opened, swap has a new command; swap has new parameters.")
    expect(dialog.locator("code")).to_have_text("echo new")
    expect(page.get_by_label("DAY")).to_have_value("today")
    confirm(page, "Cancel")

    # The page learns of this run only when the dialog is confirmed.
    find_button(page, "Run sync").click()
    page.evaluate("() => { EventTarget.prototype.dispatchEvent = () => true }")
    runs = [site.request("POST", "jobs/sync/start")["run_id"] for _ in range(3)]
    site.wait_for("jobs/sync", lambda job: len(job.get("running_on", ())) == 3)
    confirm(page)
    expect(dialog).to_contain_text("sync has 3 active runs")
    expect(dialog).to_contain_text("A new run starts beside it.")

    page.reload()
    find_button(page, "Cancel sync").click()
    for run in (runs[0], runs[2]):
        dialog.get_by_label(run).uncheck()
    confirm(page, "Cancel the selected")
    expect(page.locator("#toasts")).to_have_text("Cancelled 1 of 3 runs of sync")
    site.wait_for("jobs/sync", lambda job: {run["run_id"] for run in job["running_on"]} == {runs[0], runs[2]})
    site.request("POST", "jobs/sync/cancel")
    site.wait_for("jobs/sync", lambda job: not job["running"])


def test_a_selection_outlasts_a_search_and_a_note_outlasts_a_lost_network_and_a_question(site, open_page, page_errors):
    page_errors.expected = ("ERR_FAILED",)
    for name in IDLE[6:8]:
        site.request("POST", "pause", {"jobs": [name], "durationSeconds": 86_400, "note": f"for {name}"})
    page = open_page(site.url)
    dialog, selection = page.get_by_role("dialog"), page.get_by_role("group", name="Selected jobs")
    for name in IDLE[6:8]:
        page.get_by_role("searchbox").fill(name)
        page.get_by_label(f"Select {name}").check()
    expect(page.locator("[data-filter=paused] b")).to_have_text("1")
    expect(selection).to_contain_text("2 jobs selected (not in this list: idle-6)")
    find_button(selection, "Pause…").click()
    expect(dialog.locator(".note")).to_contain_text(["idle-6 is already paused", "idle-7 is already paused"])
    page.get_by_label("Note").fill("new disks")
    confirm(page, "Pause")
    expect(dialog).to_contain_text("Shorten these pauses?")
    confirm(page, "Cancel")
    expect(page.get_by_label("Note")).to_have_value("new disks")
    page.route(match_path("pause"), lambda route: route.abort())
    confirm(page, "Pause")
    expect(dialog.get_by_role("alert")).to_contain_text("the command may have taken effect")
    expect(page.get_by_label("Note")).to_have_value("new disks")
    confirm(page, "Cancel")

    page.locator("[data-job=idle-7] .name").click()
    find_button(page.locator("#drawer"), "Mute…").click()
    expect(dialog).to_be_visible()
    page.go_back()
    expect(dialog).to_have_count(0)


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
