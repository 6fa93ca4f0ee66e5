"""Friday failed, and Saturday and Sunday succeeded. A follower shows that, and repairs or dismisses Friday."""

import json
import re
import signal
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.parse import quote
from zoneinfo import ZoneInfo

import pytest
from playwright.sync_api import expect

from tests.browser.checks import AXE, CHECKS, OVERFLOWING, VIOLATIONS, injected
from tests.browser.conftest import HOSTILE, Daemon, confirm, running_daemons

WIDE, PHONE = (1280, 800), (390, 740)
STEPS = ("invoice", "charge", "mail")


@dataclass
class Nights:
    """Two nodes. The nights are the last three occurrences of a daily schedule, whatever today's weekday is."""

    follower: Daemon
    folder: Path
    friday: datetime

    def play(self, chain):
        """Run the three nights of a chain. Friday's invoice fails, and a rerun of it would succeed."""
        for days, outcome in enumerate(("skipped", "success", "success")):
            at = (self.friday + timedelta(days)).isoformat()
            (self.folder / f"{chain}.broken").write_text("" if days else "yes")
            answer = self.follower.request("POST", f"jobs/{chain}-invoice/rerun", {"scheduledAt": at, "force": True})
            assert "error" not in answer
            self.follower.wait_for(
                f"jobs/{chain}-mail/runs",
                lambda found, row=(at, outcome): row in [(r["scheduled_at"], r["outcome"]) for r in found["runs"]],
            )
        for step in STEPS:
            self.follower.wait_for(f"jobs/{chain}-{step}", lambda job: job["health"] == "undone")

    def list_steps(self, chain):
        """Return the steps that have succeeded for Friday."""
        lines = (self.folder / chain).read_text().splitlines()
        return [line.split()[0] for line in lines if line.endswith(f"{self.friday:%Y-%m-%dT%H:%M:%SZ}")]

    def find_cell(self, page, job, days=0):
        at = (self.friday + timedelta(days)).isoformat()
        return page.locator(f'[data-job="{job}"] [data-at="{at}"]')

    @property
    def label(self):
        return f"{self.friday:%Y-%m-%d %H:%M} UTC"


def make_chain(chain, folder, friday):
    for before, step in zip((None, *STEPS), STEPS, strict=False):
        command = f"echo {step} $CRONSTABLE_SCHEDULED_AT >> {folder}/{chain}"
        if before:
            yield {"name": f"{chain}-{step}", "command": command, "after": [f"{chain}-{before}"]}
        else:
            command = f"if test -s {folder}/{chain}.broken; then echo '{HOSTILE}' >&2; exit 3; fi; {command}"
            yield {"name": f"{chain}-{step}", "command": command, "onMissed": "run-all", "archiveOutput": True}


@pytest.fixture(scope="module")
def nights(tmp_path_factory, free_ports):
    folder = tmp_path_factory.mktemp("nights")
    friday = (datetime.now(UTC) - timedelta(days=2, hours=12)).replace(second=0, microsecond=0)
    chains = (make_chain(chain, folder, friday) for chain in ("wide", "phone", "lost", "seen"))
    jobs = [job | {"schedule": f"{friday:%M %H} * * *"} for chain in chains for job in chain]
    election = {"backend": "filesystem", "filesystem": {"path": str(folder / "election"), "ttl": 60}}
    state = {"path": str(folder / "state"), "topology": "shared"}
    with running_daemons(tmp_path_factory, free_ports) as start:
        nodes = [start(*jobs, name=name, cluster={**election, "nodeName": name}, state=state) for name in "ab"]
        for node in nodes:
            node.wait_for("cluster", lambda view: view and view.get("leader"))
            node.wait_for("summary", lambda summary: summary.get("nodes", {}).get("up") == 2)
        follower = next(node for node in nodes if not node.get("cluster")["is_leader"])
        probe = {"dryRun": True, "force": True}
        follower.wait_until(
            lambda: follower.request("POST", "jobs/seen-invoice/rerun", probe),
            lambda plan: "occurrences" in plan and "refusal" not in plan,
        )
        found = Nights(follower, folder, friday)
        found.play("seen")  # The tests only look at this chain.
        yield found


@pytest.mark.parametrize(("chain", "size"), [("wide", WIDE), ("phone", PHONE)])
def test_the_first_screen_shows_friday_and_three_clicks_repair_it(nights, open_page, chain, size):
    nights.play(chain)
    page = open_page(nights.follower.url, size=size)
    expect(page.locator(".causes li")).to_have_text([f"2 jobs failed: exit 3 {HOSTILE}"])
    expect(page.locator(f'[data-job="{chain}-invoice"] .chip')).to_have_text("to repair")
    page.locator(f'[data-job="{chain}-invoice"] .name').click()
    friday = page.get_by_role("group", name="This occurrence")
    expect(friday).to_contain_text(re.compile(f"{nights.label} failed exit 3.*Blocks {chain}-charge, {chain}-mail."))
    expect(friday).to_be_in_viewport(ratio=1)
    friday.get_by_role("button", name="Rerun").click()
    expect(page.get_by_role("dialog").get_by_role("listitem")).to_contain_text([f"{chain}-charge", f"{chain}-mail"])
    assert nights.list_steps(chain) == []
    confirm(page, "Rerun")
    nights.follower.wait_for(f"audit?job={chain}-*&since=604800", lambda audit: audit["done"] == 9)
    assert nights.list_steps(chain) == [*STEPS]
    expect(friday).to_have_count(0)
    page.keyboard.press("Escape")
    expect(page.locator("#incident-count")).to_have_text("3")
    expect(page.locator("[data-filter=undone]")).to_have_text(re.compile(r"to repair\s*3"))
    expect(page.locator(".causes li")).to_have_text([f"seen-invoice failed: exit 3 ({nights.label}) {HOSTILE}"])
    expect(page.locator('[data-filter="undone"] b')).to_have_text("3")
    page.goto(f"{nights.follower.url}#/timeline")
    expect(nights.find_cell(page, f"{chain}-mail")).to_have_class("fate f-repaired")
    expect(page.locator(".totals")).to_contain_text("due: 3 not done, ")


def test_an_interrupted_charge_is_confirmed_and_its_chain_goes_on(tmp_path_factory, tmp_path, free_ports, open_page):
    night = (datetime.now(UTC) - timedelta(hours=12)).replace(second=0, microsecond=0)
    hold = f"until test -e {tmp_path}/end; do sleep 0.1; done"
    jobs = [
        {"name": "z-charge", "command": f"echo charge >> {tmp_path}/done; {hold}", "onMissed": "run-all"},
        {"name": "a-mail", "command": f"echo mail >> {tmp_path}/done", "after": "z-charge"},
        {"name": "m-other", "command": hold},
        {"name": "n-other", "command": hold},
    ]
    with running_daemons(tmp_path_factory, free_ports) as start:
        node = start(*(job | {"schedule": f"{night:%M %H} * * *"} for job in jobs), state={"path": f"{tmp_path}/state"})
        node.wait_until_ready()
        for name in "m-other", "n-other", "z-charge":
            node.request("POST", f"jobs/{name}/rerun", {"force": True})
        node.wait_for("jobs/a-mail", lambda job: job and job.get("waiting") and (tmp_path / "done").exists())
        node.wait_for("state", lambda state: not state["pending_writes"])
        # The list of active runs is written a moment after a start.
        node.wait_until(
            lambda: "".join(map(Path.read_text, tmp_path.rglob("running*.json"))), lambda text: "z-charge" in text
        )
        node.signal(signal.SIGKILL)
        node.process.wait(60)
        (tmp_path / "end").touch()
        node.start()
        node.wait_for("jobs/a-mail", lambda job: job and job.get("undone"))
        page = open_page(f"{node.url}#/jobs/job/z-charge")
        series = page.locator(".occurrence .series")
        expect(series.get_by_role("button")).to_contain_text(["Confirm as succeeded…", "Rerun", "Dismiss…"])
        expect(series.locator(".primary")).to_have_count(0)
        series.get_by_role("button", name="Confirm as succeeded").click()
        expect(page.get_by_role("dialog")).to_contain_text("then starts: a-mail.")
        page.get_by_label("What you have checked").fill(HOSTILE)
        confirm(page, "Confirm as succeeded")
        node.wait_for("audit", lambda audit: audit["done"] == 2)
        expect(series).to_have_count(0)
        page.goto(f"{node.url}#/incidents")
        page.get_by_role("button", name="Confirm all").click()
        expect(page.get_by_role("dialog").get_by_role("listitem")).to_contain_text(["m-other", "n-other"])
        confirm(page, "Confirm as succeeded")
        expect(page.locator("#toasts")).to_contain_text("Confirmed 2 occurrences")
        expect(page.get_by_role("button", name="Confirm all")).to_be_hidden()
        confirmation, interrupted = node.get("jobs/z-charge/runs")["runs"]
        assert (confirmation["confirmed"], node.get("jobs/z-charge/logs/page")["run_id"]) == (
            True,
            interrupted["run_id"],
        )
        page.goto(f"{node.url}#/")
        expect(page.locator(".c-name .name")).to_have_text(["m-other", "n-other", "z-charge", "a-mail"])
        page.goto(f"{node.url}#/timeline")
        page.locator('[data-job="z-charge"] .f-repaired').click()
        card = page.get_by_role("group", name="This occurrence")
        expect(card).to_contain_text(re.compile(f"confirmed {re.escape(HOSTILE)}.*interrupted.*confirmed by anonymous"))
        expect(page.locator(".log-status")).to_contain_text(interrupted["run_id"])
        assert node.get("jobs/z-charge/runs")["stats"]["total"] == 1
        page.get_by_role("tab", name="Why").click()
        expect(page.locator("#panel .decisions")).to_contain_text(f"confirmed by anonymous: {HOSTILE}")
        assert ((tmp_path / "done").read_text().split(), injected(page)) == (["charge", "mail"], [None, 0])
        page.close()  # It would outlive its node.


def test_rerun_all_waits_for_a_repair_that_is_under_way(tmp_path_factory, free_ports, tmp_path, open_page):
    night = datetime.now(UTC) - timedelta(hours=12)
    command = f"cd {tmp_path}; test -e mended || exit 3; echo ran >> done; until test -e end; do sleep 0.1; done"
    job = {"name": "charge", "command": command, "schedule": f"{night:%M %H} * * *", "onMissed": "run-all"}
    with running_daemons(tmp_path_factory, free_ports) as start:
        node = start(job, job | {"name": "export"}, state={"path": f"{tmp_path}/state"})
        node.wait_until_ready()
        for name in "charge", "export":
            node.request("POST", f"jobs/{name}/rerun", {"force": True})
            node.wait_for(f"jobs/{name}", lambda job: job and job.get("undone"))
        page = open_page(f"{node.url}#/incidents")
        page.get_by_role("button", name="Rerun all").click()
        expect(page.get_by_role("dialog")).to_contain_text("Rerun 2 occurrences")
        (tmp_path / "mended").touch()
        node.request("POST", "jobs/charge/rerun")
        with page.expect_response(lambda got: got.url.endswith("/rerun/step") and "charge" in got.request.post_data):
            confirm(page, "Rerun")
        (tmp_path / "end").touch()
        expect(page.locator("#toasts")).to_contain_text("Repaired 2 occurrences")
        assert (tmp_path / "done").read_text() == "ran\n" * 2
        page.close()  # It would outlive its node.


def test_a_chain_under_repair_runs_and_waits(tmp_path_factory, free_ports, tmp_path, open_page):
    night = (datetime.now(ZoneInfo("Etc/GMT+8")) - timedelta(hours=12)).replace(second=0, microsecond=0)
    hold = f"while kill -0 $PPID && ! test -e {tmp_path}/end; do sleep 0.1; done"
    timing = {"schedule": f"{night:%M %H} * * *", "timezone": "Etc/GMT+8"}
    jobs = [
        {"name": "extract", "command": f"test -e {tmp_path}/mended", "onMissed": "run-all"},
        {"name": "transform", "command": hold, "after": "extract"},
        {"name": "load", "after": "transform"},
    ]
    with running_daemons(tmp_path_factory, free_ports) as start:
        node = start(*(job | timing for job in jobs), state={"path": f"{tmp_path}/state"})
        node.wait_until_ready()
        node.request("POST", "jobs/extract/rerun", {"force": True})
        node.wait_for("jobs/load", lambda job: job and job.get("undone"))
        page = open_page(f"{node.url}#/timeline")
        cell = page.locator('[data-job="extract"] .f-failed')
        expect(cell).to_have_attribute("title", re.compile(rf"UTC \(.*{night:%H:%M} GMT-8\): failed"))
        page.goto(f"{node.url}#/incidents")
        page.locator('[data-name="extract"]').get_by_role("button", name="Rerun").click()
        expect(page.get_by_role("dialog")).to_contain_text("This runs again")
        (tmp_path / "mended").touch()
        node.request("POST", "jobs/extract/rerun")  # A colleague is quicker.
        card = page.locator('.run[data-name="transform"]')
        expect(card.locator(".subject")).to_have_text(re.compile("^transform running .* Waiting: load.$"))
        confirm(page, "Rerun")
        expect(page.locator("#toasts")).to_contain_text(re.compile("Nothing was rerun.* extract for .* has succeeded"))
        expect(page.get_by_role("dialog")).to_have_count(0)
        expect(page.locator("p.big")).to_have_text("2 to repair (2 in progress)")
        expect(page.get_by_role("button", name="Rerun")).to_have_count(0)
        (tmp_path / "end").touch()
        expect(page.locator("p.big")).to_have_text("Nothing to repair.")
        page.close()  # It would outlive its node.


def test_a_confirmation_is_for_the_child_and_never_its_parent(tmp_path_factory, free_ports, tmp_path, open_page):
    night = (datetime.now(UTC) - timedelta(hours=12)).replace(second=0, microsecond=0)
    jobs = [
        {"name": "invoice", "command": "true", "onMissed": "run-all"},
        {"name": "charge", "command": "false", "after": "invoice"},
        {"name": "mail", "command": "true", "after": "charge"},
    ]
    with running_daemons(tmp_path_factory, free_ports) as start:
        node = start(*(job | {"schedule": f"{night:%M %H} * * *"} for job in jobs), state={"path": f"{tmp_path}/state"})
        node.wait_until_ready()
        node.request("POST", "jobs/invoice/rerun", {"force": True})
        node.wait_for("jobs/mail", lambda job: job and job.get("undone"))
        page = open_page(f"{node.url}#/timeline")
        series = page.get_by_role("group", name="This occurrence").locator(".series")
        page.locator('[data-job="mail"] .f-blocked').click()
        expect(series).to_contain_text("It needs a rerun of charge.")
        expect(series.get_by_role("button")).to_have_text(["Rerun…", "Dismiss…"])
        page.keyboard.press("Escape")
        page.locator('[data-job="charge"] .f-failed').click()
        series.get_by_role("button", name="Confirm as succeeded").click()
        page.get_by_label("What you have checked").fill("the payments")
        confirm(page, "Confirm as succeeded")
        node.wait_for("audit", lambda audit: audit["done"] == 3)
        assert [step for step in STEPS if "the payments" in json.dumps(node.get(f"jobs/{step}/runs"))] == ["charge"]
        page.close()  # It would outlive its node.


def test_an_incident_is_dismissed_with_a_reason(nights, open_page):
    nights.play("lost")
    page = open_page(f"{nights.follower.url}#/incidents")
    card = page.locator('[data-name="lost-invoice"]')
    expect(page.locator(".group .error-line")).to_have_text(HOSTILE)
    expect(card).to_contain_text("Blocks lost-charge, lost-mail.")
    card.get_by_role("button", name="Details").click()
    expect(page.locator('[data-name="lost-charge"]')).to_have_count(0)
    card.get_by_role("button", name="Dismiss").click()
    confirm(page, "Dismiss")  # It needs a reason.
    page.get_by_label("Reason").fill(HOSTILE)
    confirm(page, "Dismiss")
    expect(card).to_have_count(0)
    page.get_by_role("link", name="Timeline").click()
    expect(nights.find_cell(page, "lost-mail")).to_have_class("fate f-spared")
    cause = f"skipped: lost-invoice was dismissed by anonymous: {HOSTILE}"
    expect(nights.find_cell(page, "lost-mail")).to_have_attribute("title", f"{nights.label}: {cause}")
    nights.find_cell(page, "lost-invoice").click()
    occurrence = page.get_by_role("group", name="This occurrence")
    expect(occurrence).to_contain_text(f"Dismissed by anonymous: {HOSTILE}.")
    assert (nights.list_steps("lost"), injected(page)) == ([], [None, 0])


@pytest.mark.parametrize("job", ["seen-invoice", "seen-charge"])
def test_run_now_offers_the_rerun_first(nights, open_page, job):
    page = open_page(nights.follower.url)
    page.get_by_role("button", name=f"Run {job}").click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text(nights.label)
    expect(dialog.get_by_role("button")).to_have_text(["Cancel", "Rerun…", "Start a new run"])
    dialog.locator(".primary").click()
    expect(dialog).to_contain_text(f"This runs again: seen-invoice for {nights.friday:%Y-%m-%d %H:%M}")


def test_the_grid_shows_a_chain_in_its_order_and_a_cell_opens_its_run(nights, open_page):
    page = open_page(f"{nights.follower.url}#/timeline?job=seen")
    expect(page.get_by_role("rowheader")).to_have_text([f"seen-{step}" for step in STEPS])
    expect(page.locator(".totals")).to_have_text("9 due: 3 not done, 6 ok")
    fates = {"seen-invoice": "failed", "seen-charge": "blocked", "seen-mail": "blocked"}
    for job, fate in fates.items():
        expect(nights.find_cell(page, job)).to_have_class(f"fate f-{fate}")
        expect(nights.find_cell(page, job, 2)).to_have_class("fate f-repaired")  # `play` uses reruns.
        expect(page.locator(f'[data-job="{job}"] .fate').first).to_have_class("fate f-none")
    nights.find_cell(page, "seen-invoice").click()
    [failure] = nights.follower.get("runs?job=seen-invoice&outcome=failure")["runs"]
    assert f"/job/seen-invoice/log/{failure['run_id']}" in page.url
    page.reload()
    occurrence = page.get_by_role("group", name="This occurrence")
    facts = f"{nights.label} failed exit 3.*on {failure['node']}.*Rerun"
    expect(occurrence).to_contain_text(re.compile(facts))
    expect(page.locator(".lines .content")).to_have_text([HOSTILE])
    page.keyboard.press("Escape")
    page.get_by_title(f"Show the hours of {nights.friday:%Y-%m-%d}").click()
    expect(page.locator(".totals")).to_have_text("3 due: 3 not done")
    expect(page.locator('[data-job="seen-mail"] .fate').nth(nights.friday.hour)).to_have_class("fate f-blocked")
    page.get_by_role("button", name="Later").click()
    expect(page.locator(".totals")).to_have_text("3 due: 3 ok")


def test_the_list_of_runs_is_filtered_by_pattern_outcome_and_time(nights, open_page):
    page = open_page(f"{nights.follower.url}#/runs")
    jobs = page.get_by_role("table", name="Runs of all jobs").get_by_role("rowheader")
    page.get_by_label("Job", exact=True).fill("seen-[ic]*")
    expect(jobs).to_have_text(["seen-charge", "seen-invoice"] * 3)
    page.get_by_label("Until").fill(f"{nights.friday:%Y-%m-%dT%H:%M}")  # A skip or a late run counts when it was due.
    expect(jobs).to_have_text(["seen-charge", "seen-invoice"])
    page.get_by_label("Until").fill("")
    page.get_by_label("Since").fill(f"{nights.friday + timedelta(days=1):%Y-%m-%dT%H:%M}")
    expect(jobs).to_have_count(5)
    page.get_by_label("Outcome").select_option(label="failed")
    expect(jobs).to_have_text(["seen-invoice"])
    page.reload()
    expect(jobs).to_have_text(["seen-invoice"])
    page.locator(".run-list time").click()
    expect(page.locator(".lines .content")).to_have_text([HOSTILE])
    page.goto(f"{nights.follower.url}#/runs?job={quote(HOSTILE)}&outcome=%&since=x")
    expect(page.get_by_text("No matching jobs.")).to_be_visible()


DELAYED_JOBS = """
    const [ask, wait] = [window.fetch, window.setTimeout];
    const released = new Promise((resolve) => (window.release = resolve));
    window.fetch = async (url, options) => {
        if (new URL(url).pathname === "/jobs") await released;
        return ask(url, options);
    };
    // The delay after typing never ends.
    window.setTimeout = (call, ms) => wait(call, ms === 300 ? 1e7 : ms);
"""


def test_a_filter_that_is_being_typed_outlasts_the_arrival_of_the_jobs(nights, open_page):
    page = open_page("about:blank")
    page.add_init_script(DELAYED_JOBS)
    page.goto(f"{nights.follower.url}#/runs")
    page.get_by_label("Job", exact=True).fill("seen-invoice")
    page.evaluate("window.release()")
    jobs = page.get_by_role("table", name="Runs of all jobs").get_by_role("rowheader")
    expect(jobs).to_have_text(["seen-invoice"] * 3)


def test_a_rerun_is_no_late_start_and_the_details_name_the_policy(nights, open_page):
    assert nights.follower.get("handover")["occurrences"] == []
    page = open_page(f"{nights.follower.url}#/jobs/job/seen-invoice/details")
    expect(page.locator("#panel")).to_contain_text("TimeoutnoneIf missedrun-all: every occurrence counts")


@pytest.mark.parametrize(("scheme", "size"), [("light", WIDE), ("dark", PHONE)])
def test_undone_work_is_accessible_and_fits_the_screen(nights, open_page, scheme, size):
    [failure] = nights.follower.get("runs?job=seen-invoice&outcome=failure")["runs"]
    views = {
        "jobs": ".causes code",
        "incidents": ".series",
        "timeline": ".grid .f-failed",
        "timeline?period=month": ".grid:not(.roomy) .f-failed",
        "runs": ".run-list",
        f"jobs/job/seen-invoice/log/{failure['run_id']}": ".occurrence .series",
    }
    page = open_page(nights.follower.url, size=size, color_scheme=scheme)
    checks = [CHECKS, OVERFLOWING]
    if AXE.exists():
        checks.append(VIOLATIONS)
        page.evaluate(AXE.read_text("utf-8"))
    for view, selector in views.items():
        page.goto(f"{nights.follower.url}#/{view}")
        expect(page.locator(selector).first).to_be_visible()
        problems = [problem for check in checks for problem in page.evaluate(check)]
        # On a phone, the drawer covers the h1.
        assert problems == (["not one h1"] if size == PHONE and "/job/" in view else []), view


# -- a grid of many jobs, with made-up answers --

MANY = """(entry) => {
    const ask = window.fetch;
    const list = Array.from({ length: 2000 }, (_, at) => ({ ...entry, name: `job-${at}` }));
    const createCell = (standing, cause) => ({ index: 3, standing, cause, text: cause, due: 1, [standing]: 1,
        scheduled_at: "2026-01-01T00:00:00+00:00", run_id: null });
    const history = { begins: new Date().toISOString(), reason: "restart", text: "no state store" };
    const done = { due: 1, done: 1, history, cells: [createCell("done", "success")] };
    const missed = { due: 1, not_done: 1, cells: [createCell("not_done", "downtime")] };
    window.asked = new Set();
    window.fetch = (url, options) => {
        const { pathname, searchParams } = new URL(url);
        const names = searchParams.getAll("job");
        const answer = (body) => Promise.resolve(new Response(JSON.stringify(body)));
        if (pathname === "/jobs") return answer(list);
        if (pathname !== "/audit") return ask(url, options);
        names.forEach((name) => window.asked.add(name));
        // One job runs on two nodes, and was missed on one of them.
        const parts = (name) => (name === "job-1999" ? [{ ...missed, node: "b" }, { ...done, node: "a" }] : [done]);
        return answer({ problems: [], jobs: names.flatMap((name) => parts(name).map((part) => ({ ...part, name }))) });
    };
}"""


def test_a_long_grid_reads_only_its_visible_rows_and_works_by_keyboard(nights, open_page):
    page = open_page("about:blank")
    page.add_init_script(f"({MANY})({json.dumps(nights.follower.get('jobs/seen-invoice') | {'undone': None})})")
    page.goto(f"{nights.follower.url}#/timeline?period=month")
    expect(page.get_by_role("grid")).to_have_attribute("aria-rowcount", "2001")
    expect(page.locator('[data-job="job-0"] .f-done[data-partial]')).to_be_visible()
    page.locator("#main").focus()
    for key in ("j", *["ArrowRight"] * 4, *["PageDown"] * 6):
        page.keyboard.press(key)
    expect(page.locator('[data-job="job-60"] .f-done')).to_be_focused()
    assert page.locator("[data-job]").count() < 60
    assert page.evaluate("window.asked.size") < 150
    page.get_by_role("button", name="Only not done").click()
    expect(page.locator(".totals")).to_have_text("2,001 due: 1 not done, 2,000 ok")
    expect(page.get_by_role("rowheader")).to_have_text(["job-1999"])
    expect(page.locator(".grid .f-missed")).to_have_attribute("title", re.compile("on b: downtime\n1 not done, 1 ok"))
