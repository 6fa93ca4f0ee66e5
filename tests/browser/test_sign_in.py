"""The link that signs in, and the page of a caller who may only read the state."""

import re
import signal
from typing import Any

from playwright.sync_api import expect

from tests.browser.conftest import match_path

WEB = {"authTokens": [{"value": "a+b/c=", "scopes": ["control"], "label": "ops"}]}


def test_a_link_signs_in_and_leaves_no_token_behind(daemons: Any, open_page: Any, page_errors: Any) -> None:
    page_errors.expected = ("401", "net::ERR_")  # The revocation ends the event stream.
    node = daemons({"name": "a", "command": "false"}, name="link", web=WEB)
    node.wait_until_ready()
    page = open_page(f"{node.url}#token=a%2Bb%2Fc%3D")
    expect(page.locator("#access")).to_have_text("ops")
    page.goto(f"{node.url}#/jobs/job/a")
    expect(page.locator("#drawer").get_by_role("button", name="Run now")).to_be_visible()
    page.goto(f"{node.url}#token=wrong")
    expect(page.get_by_role("dialog")).to_contain_text("That token was not accepted")
    page.goto(f"{node.url}#token=a+b/c=")
    expect(page.locator("#access")).to_have_text("ops")
    entries = page.context.new_cdp_session(page).send("Page.getNavigationHistory")["entries"]
    assert [entry["url"] for entry in entries if "token" in entry["url"]] == []

    node.headers = {"Authorization": "Bearer a+b/c="}
    node.run("a")
    expect(page).to_have_title(re.compile(r"\(1 to repair\)"))
    node.config.write_text(node.config.read_text().replace("a+b/c=", "another"))
    node.signal(signal.SIGHUP)
    expect(page.get_by_role("dialog")).to_contain_text("You are signed out")
    expect(page).to_have_title("cronstable")
    expect(page.locator("#node")).to_be_empty()


def test_a_stranger_sees_the_state_and_why_the_rest_is_missing(daemons: Any, open_page: Any) -> None:
    node = daemons({"name": "bad", "command": "echo error: zebra >&2; exit 3"}, name="state")
    node.wait_until_ready()
    node.run("bad")
    page = open_page("about:blank")

    def send_foreign_host(route: Any) -> None:
        route.fulfill(response=route.fetch(headers={**route.request.headers, "Host": "games.example"}))

    page.route(lambda url: not match_path("events").match(url), send_foreign_host)
    page.goto(node.url)
    expect(page.locator("#banners")).to_contain_text("The name 'games.example' is not allowed")
    expect(page.locator("#access")).to_be_hidden()  # The node has no token to sign in with.
    expect(page.locator('[data-job="bad"]')).to_contain_text("exit 3")
    for address, text in {
        "incidents": "hidden without a token",
        "jobs/job/bad/log": "The output is hidden",
        "jobs/job/bad/history": "exit 3",
        "jobs/job/bad/details": "The settings are hidden",
    }.items():
        page.goto(f"{node.url}#/{address}")
        expect(page.locator("#drawer" if "job/" in address else "#main")).to_contain_text(text)
        assert "zebra" not in page.content()
    page.unroute_all(behavior="ignoreErrors")
