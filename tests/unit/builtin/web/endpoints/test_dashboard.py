"""Serving the dashboard's files: public, complete, and with a strict security policy."""

import json
import re
from html.parser import HTMLParser
from typing import Any
from urllib.parse import urljoin

import pytest

from cronstable.api import Reason
from cronstable_daemon.builtin.web.endpoints.dashboard import FOLDER, MEDIA_TYPES, list_assets

pytestmark = pytest.mark.anyio


class Page(HTMLParser):
    """Collects the linked resources and inline code of an HTML page."""

    def __init__(self, text: str) -> None:
        super().__init__()
        self.loads: list[str] = []
        self.inline: list[str] = []
        self.feed(text)

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        found = dict(attrs)
        self.loads += [
            str(found[key]) for key in ("src", "href") if found.get(key) and tag in ("script", "link", "img")
        ]
        self.inline += [name for name in found if name == "style" or name.startswith("on")]
        if tag == "style" or (tag == "script" and "src" not in found):
            self.inline.append(tag)


async def test_dashboard_files_need_no_token_but_the_api_does(serve: Any) -> None:
    async with serve(authToken={"value": "s3cret"}) as call:
        page = await call("GET", "/")
        part = await call("GET", "/ui/main.js")
        api = await call("GET", "/jobs")
    assert (page.status, page.headers["content-type"]) == (200, "text/html; charset=utf-8")
    assert (part.status, part.headers["content-type"]) == (200, "text/javascript; charset=utf-8")
    assert api.status == 401


async def test_the_security_policy_forbids_other_hosts_and_markup_injection(serve: Any) -> None:
    async with serve() as call:
        reply = await call("GET", "/")
    policy = dict(part.split(" ", 1) for part in reply.headers["content-security-policy"].split("; "))
    assert policy["default-src"] == "'none'"
    assert policy["script-src"] == policy["style-src"] == policy["connect-src"] == "'self'"
    assert policy["require-trusted-types-for"] == "'script'"
    assert policy["frame-ancestors"] == "'none'"
    assert reply.headers["x-frame-options"] == "DENY"
    assert reply.headers["referrer-policy"] == "no-referrer"


async def test_all_referenced_files_exist_and_are_relative(serve: Any) -> None:
    page = Page((FOLDER / "index.html").read_text("utf-8"))
    assert page.inline == []
    wanted = {name for name in page.loads if not name.startswith("data:")}
    assert wanted == {"ui/style.css", "ui/main.js"}
    for name in list_assets():
        imported = re.findall(r'from "([^"]+)"', (FOLDER / name).read_text("utf-8"))
        assert [path for path in imported if not path.startswith(("./", "../"))] == []
        wanted |= {urljoin(f"ui/{name}", path) for path in imported}
    async with serve() as call:
        answers = {name: (await call("GET", f"/{name}")).status for name in wanted}
    assert set(answers.values()) == {200}


async def test_an_unchanged_file_gets_304(serve: Any) -> None:
    async with serve() as call:
        first = await call("GET", "/ui/style.css")
        again = await call("GET", "/ui/style.css", {"If-None-Match": first.headers["etag"]})
    assert (again.status, again.body) == (304, b"")
    assert again.headers["content-security-policy"] == first.headers["content-security-policy"]


async def test_every_reason_code_has_an_explanation(serve: Any) -> None:
    async with serve() as call:
        reply = await call("GET", "/ui/reasons.json")
    words = json.loads(reply.body)
    assert set(words) == {reason.value for reason in Reason}
    assert words["not-leader"] == "another node leads"


@pytest.mark.parametrize("path", ["/ui/", "/ui/nothing.js", "/ui/..%2fapp.py", "/ui/%2e%2e/app.py", "/ui/index.html"])
async def test_other_paths_below_ui_are_404(serve: Any, path: str) -> None:
    async with serve() as call:
        reply = await call("GET", path)
    assert reply.status == 404


async def test_without_web_ui_there_is_no_page(serve: Any) -> None:
    async with serve(ui=False) as call:
        answers = [(await call("GET", path)).status for path in ("/", "/ui/main.js", "/version")]
    assert answers == [404, 404, 200]


def test_no_script_parses_text_as_markup() -> None:
    """Trusted types would block these calls, but only at run time."""
    banned = re.compile(
        r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|DOMParser|\beval\(|new Function|srcdoc"
    )
    texts = {path.name: path.read_text("utf-8") for path in FOLDER.rglob("*") if path.suffix in MEDIA_TYPES}
    assert {name: found for name, text in texts.items() if (found := banned.findall(text))} == {}
    assert {name for name, text in texts.items() if re.search(r"https?://(?!www\.w3\.org/)", text)} == set()
