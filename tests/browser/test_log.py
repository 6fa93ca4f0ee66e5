"""The log tab in a real browser: reconnects, time zones, and paging, search and download of a long log."""

import json
import re
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from playwright.sync_api import Page, Route, expect

from tests.browser.checks import AXE, OVERFLOWING, VIOLATIONS


def drop_once(page: Page, path: str, *lines: str, run: str) -> None:
    """Let the first connection to the log at ``path`` break after these lines."""
    texts = [f'event: run\ndata: {{"run_id":"{run}","started_at":null}}\n\n']
    for number, line in enumerate(lines, 1):
        data = {"stream": "stdout", "line": line, "number": number, "at": "2026-01-01T00:00:00+00:00"}
        texts.append(f"id: {run}:{number}\nevent: line\ndata: {json.dumps(data)}\n\n")
    asked: list[Route] = []

    def dropped(route: Route) -> None:
        asked.append(route)
        if len(asked) == 1:
            route.fulfill(body="".join(texts), content_type="text/event-stream")
        else:
            route.continue_()

    page.route(f"**/{path}?*", dropped)


@pytest.fixture(scope="module")
def node_with_output(daemons: Any) -> Any:
    """A daemon whose only job has printed three lines."""
    one = daemons(
        {"name": "talker", "schedule": "@reboot", "command": "seq 3; sleep 300", "captureStdout": True}, name="talker"
    )
    one.wait_until_ready()
    return one


def test_the_log_resumes_after_a_lost_connection(node_with_output: Any, open_page: Any) -> None:
    page = open_page(node_with_output.url)
    expect(page.locator('[data-job="talker"]')).to_contain_text("running")
    [decision] = node_with_output.get("jobs/talker/decisions")["decisions"]
    drop_once(page, "jobs/talker/logs", "1", run=decision["run_id"])
    page.locator('[data-job="talker"]').get_by_role("button", name="Log of talker").click()
    expect(page.locator(".lines .content")).to_have_text(["1", "2", "3"])  # the first connection had one of them
    expect(page.locator(".log-status")).to_have_text(f"Run {decision['run_id']}: live")


def test_a_forgotten_run_is_not_shown_as_complete(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    drop_once(page, "jobs/idle/logs", "the first of many", run="gone")
    page.goto(f"{node.url}#/jobs/job/idle/log")
    expect(page.locator(".log-status")).to_have_text("Run gone: the remaining output is no longer available.")
    expect(page.locator(".lines .content")).to_have_text(["the first of many"])


def test_output_with_a_gap_is_not_shown_as_complete(node: Any, open_page: Any) -> None:
    page = open_page("about:blank")
    events = {"run": {"run_id": "long"}, "gap": {"from": 1, "to": 9}, "line": {"line": "ten", "number": 10}, "end": {}}
    body = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events.items())
    page.route("**/jobs/idle/logs?*", lambda route: route.fulfill(body=body, content_type="text/event-stream"))
    page.goto(f"{node.url}#/jobs/job/idle/log")
    expect(page.locator(".log-status")).to_have_text("Run long: the run has ended, and some lines are missing.")


def test_the_drawer_uses_the_selected_time_zone(node_with_output: Any, open_page: Any) -> None:
    page = open_page(f"{node_with_output.url}#/jobs/job/talker/log", zone="Asia/Tokyo")
    line = page.locator(".lines .line").first
    expect(line.locator(".n")).to_have_attribute("title", re.compile("UTC$"))
    hour, _, rest = line.locator(".t").inner_text().partition(":")
    page.locator("#zone").click()
    expect(line.locator(".t")).to_have_text(f"{(int(hour) + 9) % 24:02}:{rest}")
    expect(line.locator(".n")).to_have_attribute("title", re.compile(r"GMT\+9$"))
    page.get_by_role("tab", name="Why").click()
    asked = page.get_by_role("tabpanel").locator("time")
    expect(asked).to_contain_text("GMT+9")
    page.locator("#zone").click()
    expect(asked).to_contain_text("UTC")


def test_the_log_follows_the_run_that_replaces_the_shown_one(daemons, open_page):
    job = {"name": "sync", "command": "echo $CRONSTABLE_RUN_ID; sleep 300", "concurrencyPolicy": "Replace"}
    one = daemons(job, name="replaced")
    one.wait_until_ready()
    first = one.request("POST", "jobs/sync/start")["run_id"]
    page = open_page(f"{one.url}#/jobs/job/sync/log")
    expect(page.locator(".lines .content")).to_have_text([first])
    second = one.request("POST", "jobs/sync/start")["run_id"]
    expect(page.locator(".log-status")).to_have_text(f"Run {second}: live")
    expect(page.locator(".lines .s-stdout .content")).to_have_text([first, second])
    one.request("POST", "jobs/sync/cancel")


TOKEN = "a-token-for-the-logs"
COUNT = 20_000
ERROR = "ERROR [disk] is full"


@pytest.fixture(scope="module")
def node_with_logs(daemons, tmp_path_factory):
    """A daemon with a token, whose job has printed a log that is too long for the page."""
    command = f"seq -f 'row %g' {COUNT} | sed 's/^row 10000$/{ERROR}/'; exit 1"
    one = daemons(
        {"name": "export", "command": command},
        {"name": "mute", "command": "echo lost; exit 1", "captureStdout": False},
        name="logs",
        web={"authToken": {"value": TOKEN}},
        logs={"path": str(tmp_path_factory.mktemp("logs"))},
    )
    one.headers = {"Authorization": f"Bearer {TOKEN}"}
    one.wait_until_ready()
    one.run("export")
    one.run("mute")
    return one


@pytest.fixture
def open_view(node_with_logs, open_page):
    def open_view(view, **options):
        page = open_page("about:blank", **options)
        page.add_init_script(f"sessionStorage.setItem('cronstable-token', '{TOKEN}')")
        page.goto(f"{node_with_logs.url}#/{view}")
        return page

    return open_view


def list_numbers(page):
    return [int(text) for text in page.locator(".lines .n").all_text_contents() if text]


def find_line(page, number):
    return page.locator(".lines .line").filter(has=page.locator(f".n:text-is('{number}')"))


def scroll(page, to_top):
    page.locator(".lines").evaluate("(list, toTop) => list.scrollTo(0, toTop ? 0 : list.scrollHeight)", to_top)


def test_an_error_in_the_middle_of_a_long_log_is_found_by_keyboard(open_view):
    page = open_view("jobs/job/export/log")
    expect(page.locator(".range")).to_have_text("Lines 18,001 to 20,000 of 20,000")
    page.keyboard.press("/")
    page.keyboard.type("error [disk]")
    expect(page.locator(".line.now .content")).to_have_text(ERROR)
    expect(page.locator(".found")).to_have_text("1 of 1 line")
    for number in (9_997, 10_000, 10_003):
        expect(find_line(page, number)).to_be_in_viewport()
    page.get_by_label("Search the log").fill("row 1999")
    expect(page.locator(".found")).to_have_text("1 of 11 lines")
    page.keyboard.press("Enter")
    expect(page.locator(".line.now .content")).to_have_text("row 19990")
    page.get_by_label("Search the log").fill("row 1999[56]")
    expect(page.locator(".found")).to_have_text("2 of 2 lines of those shown")
    page.get_by_label("Search the log").fill("^row [56]$")
    expect(page.locator(".found")).to_contain_text("no shown line matches it as a pattern")
    page.get_by_label("Search the log").fill("db.example")
    expect(page.locator(".found")).to_have_text("no line")
    page.get_by_label("Search the log").fill("7")
    expect(page.locator(".found")).to_have_text("1 of 1000+ lines")
    page.keyboard.press("Shift+Enter")
    expect(page.locator(".found")).to_have_text("6878 of 6878 lines")
    expect(page.locator(".line.now .content")).to_have_text("row 19997")
    page.locator(".lines").press("Home")
    expect(find_line(page, 1)).to_be_in_viewport()
    page.locator(".lines").press("End")
    expect(find_line(page, COUNT)).to_be_in_viewport()
    expect(page.get_by_label("follow")).to_be_checked()


def test_scrolling_loads_the_next_lines_and_keeps_few_in_the_page(open_view):
    page = open_view("jobs/job/export/log")
    expect(page.locator(".range")).to_contain_text("Lines 18,001")
    page.get_by_label("follow").uncheck()
    for first in range(17_001, 13_000, -1_000):
        scroll(page, to_top=True)
        expect(page.locator(".range")).to_contain_text(f"Lines {first:,} ")
        expect(find_line(page, first + 1_000)).to_be_in_viewport()  # the reader's place is kept
    assert list_numbers(page) == list(range(13_001, 18_001))
    scroll(page, to_top=False)
    expect(page.locator(".range")).to_have_text("Lines 14,001 to 19,000 of 20,000")
    page.get_by_label("Go to line").fill("777")
    page.keyboard.press("Enter")
    expect(page.locator(".line.now .content")).to_have_text("row 777")


def test_the_download_has_the_whole_log_and_no_token_in_its_address(open_view):
    page = open_view("jobs/job/export/log")
    with page.expect_download() as download, page.expect_request("**/logs/text?*") as request:
        page.get_by_role("button", name="Download").click()
    lines = download.value.path().read_text().splitlines()
    assert (len(lines), lines[9_999], lines[-1]) == (COUNT, ERROR, f"row {COUNT}")
    assert (TOKEN in request.value.url, request.value.headers["x-cronstable-token"]) == (False, TOKEN)


def test_the_views_name_the_key_that_keeps_missing_output(open_view):
    page = open_view("incidents")
    expect(page.locator(".incidents")).to_contain_text("captureStdout")
    page.goto(f"{page.url.partition('#')[0]}#/jobs/job/mute/log")
    expect(page.locator(".log-hint")).to_contain_text("captureStdout")


def test_a_long_log_with_a_search_fits_a_phone_and_passes_axe(open_view):
    page = open_view("jobs/job/export/log", size=(390, 844), color_scheme="dark")
    expect(page.locator(".range")).to_be_visible()
    page.get_by_label("Search the log").fill("row 500")
    expect(page.locator(".line.now .content")).to_have_text("row 500")
    assert page.evaluate(OVERFLOWING) == []
    if AXE.exists():
        page.evaluate(AXE.read_text("utf-8"))
        assert page.evaluate(VIOLATIONS) == []


def test_scrolling_back_passes_a_gap_and_pages_that_are_cut_short(node, open_page):
    kept = [*range(1, 301), *range(900_001, 900_601)]

    def describe(number):
        return {"number": number, "stream": "stdout", "line": f"row {number}"}

    def answer(route):
        query = dict(parse_qsl(urlsplit(route.request.url).query))
        numbers = [number for number in kept if number > int(query["after"])][: min(400, int(query["limit"]))]
        route.fulfill(json={"lines": list(map(describe, numbers)), "hint": "too long"})

    events = [("run", {"run_id": "long"}), *(("line", describe(number)) for number in kept[-100:]), ("end", {})]
    body = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events)
    page = open_page("about:blank")
    page.route("**/jobs/idle/logs?*", lambda route: route.fulfill(body=body, content_type="text/event-stream"))
    page.route("**/jobs/idle/logs/page?*", answer)
    page.goto(f"{node.url}#/jobs/job/idle/log")
    expect(page.locator(".log-status")).to_have_text("Run long: the run has ended.")
    page.get_by_label("follow").uncheck()
    while (first := list_numbers(page)[0]) > 1:
        scroll(page, to_top=True)
        expect(page.locator(".lines .n").first).not_to_have_text(str(first))
    assert list_numbers(page) == kept
    expect(page.locator(".s-note")).to_have_text("lines 301 to 900000 are missing; too long")
    expect(page.locator(".log-status")).to_contain_text("some lines are missing")


def test_a_progress_bar_shows_its_latest_state_until_it_ends(daemons, open_page, tmp_path):
    script = f"printf 'one\\n10%%\\r\\033[32m57%%'; until [ -e {tmp_path}/go ]; do sleep 0.1; done; printf '\\rdone\\n'"
    one = daemons({"name": "bar", "schedule": "@reboot", "command": script, "captureStdout": True}, name="bar")
    one.wait_until_ready()
    page = open_page(f"{one.url}#/jobs/job/bar/log")
    expect(page.locator(".log-unfinished")).to_have_text("57%")
    expect(page.locator(".log-unfinished .fg2")).to_be_in_viewport()
    (tmp_path / "go").touch()
    expect(page.locator(".lines .content")).to_have_text(["one", "done"])
    expect(page.locator(".log-unfinished")).to_be_empty()


def test_an_old_line_is_redrawn_and_a_search_says_that_output_is_missing(node, open_page):
    page = open_page("about:blank")
    line = {"line": "10%\r\x1b(B20\u00a0%\r \r", "number": 1}
    events = {"run": {"run_id": "old"}, "line": line, "end": {"hint": "the log has no end"}}
    body = "".join(f"event: {name}\ndata: {json.dumps(data)}\n\n" for name, data in events.items())
    page.route("**/jobs/idle/logs?*", lambda route: route.fulfill(body=body, content_type="text/event-stream"))
    page.goto(f"{node.url}#/jobs/job/idle/log")
    expect(page.locator(".log-hint")).to_contain_text("the log has no end")
    assert page.locator(".lines .content").text_content() == "20\u00a0%"
    page.get_by_label("Search the log").fill("10%")
    expect(page.locator(".found")).to_contain_text("no line (not searched in full: some output is missing)")
