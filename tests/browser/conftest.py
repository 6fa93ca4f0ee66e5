"""Fixtures: real daemons and Chromium pages. A page must log no errors and contact no other host."""

import http.client
import json
import os
import re
import select
import shutil
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
import yaml
from playwright.sync_api import Browser, ConsoleMessage, Page, Request, ViewportSize, expect, sync_playwright

from tests.integration.daemon import SLOW_POLL
from tests.integration.forks import Fork

CHROMIUM = next(filter(None, map(shutil.which, ("chromium-headless-shell", "chromium", "chromium-browser"))), None)
"""The headless shell comes first. The full browser spends a second of CPU on the toolbar of each window."""
INSTALL = "apt-get install chromium-headless-shell"
DEADLINE = 60.0
WAIT = 30_000
"""Timeout for browser actions, in milliseconds."""
expect.set_options(timeout=WAIT)
NO_HOLDS = """{
    const animate = Element.prototype.animate;
    Element.prototype.animate = function (frames, timing) {
        const animation = animate.call(this, frames, timing);
        if (frames.pointerEvents) animation.finish();
        return animation;
    };
}"""
"""Ends each hold of `guard.js` at once. A test acts faster than a person, and would wait half a second at each step."""


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    here = Path(__file__).parent
    for item in items:
        if here in item.path.parents:
            item.add_marker(pytest.mark.integration)
            if CHROMIUM is None:
                item.add_marker(pytest.mark.skip(reason=f"Chromium is not installed: {INSTALL}"))


@dataclass
class Daemon:
    """A daemon with its API on a port of the loopback address."""

    config: Path
    port: int
    process: Fork | None = None
    headers: dict[str, str] = field(default_factory=dict)

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}/"

    def write(self, **config: Any) -> None:
        self.config.write_text(yaml.safe_dump(config, sort_keys=False), encoding="utf-8")

    def start(self) -> None:
        log = self.config.with_suffix(".log")
        self.process = Fork(["-c", self.config], stdout=log, stderr=log, env=os.environ)

    def wait_until_ready(self) -> None:
        deadline = time.monotonic() + DEADLINE
        while self.get("readyz") != {"status": "ready"}:
            assert self.process is not None
            assert self.process.poll() is None, self.log
            assert time.monotonic() < deadline, self.log
            select.select([], [], [], SLOW_POLL)

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def run(self, job: str) -> None:
        """Start a job and wait until its run has ended."""
        run = self.request("POST", f"jobs/{job}/start")["run_id"]
        self.wait_for(f"jobs/{job}/runs", lambda found: any(row["run_id"] == run for row in found["runs"]))

    def wait_for(self, path: str, holds: Callable[[Any], object]) -> None:
        self.wait_until(lambda: self.get(path), holds)

    def wait_until(self, ask: Callable[[], Any], holds: Callable[[Any], object]) -> None:
        deadline = time.monotonic() + DEADLINE
        while not holds(found := ask()):
            assert time.monotonic() < deadline, found
            select.select([], [], [], SLOW_POLL)

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Return the API's response, or None if the request fails."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=DEADLINE if body else 10.0)
        try:
            headers = self.headers | ({"Content-Type": "application/json"} if body else {})
            connection.request(method, f"/{path}", body and json.dumps(body), headers)
            return json.loads(connection.getresponse().read())
        except OSError:
            return None
        finally:
            connection.close()

    @property
    def log(self) -> str:
        return self.config.with_suffix(".log").read_text("utf-8", "replace")[-4000:]

    def signal(self, number: signal.Signals) -> None:
        assert self.process is not None
        self.process.send_signal(number)

    def stop(self) -> None:
        if self.process is not None:
            self.process.terminate()
            try:
                self.process.wait(10)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait(10)


@contextmanager
def running_daemons(
    tmp_path_factory: pytest.TempPathFactory, free_ports: Callable[[int], list[int]]
) -> Iterator[Callable[..., Daemon]]:
    """Provide a function that starts a daemon with these jobs and sections. Stop all of them at the end."""
    running: list[Daemon] = []

    def start(*jobs: dict[str, Any], name: str = "node-a", web: dict[str, Any] | None = None, **more: Any) -> Daemon:
        (port,) = free_ports(1)
        one = Daemon(tmp_path_factory.mktemp(name) / f"{name}.yaml", port)
        listen = {"listen": [f"http://127.0.0.1:{port}"], **(web or {})}
        complete = [{"schedule": "@yearly", **({} if "http" in job else {"command": "true"}), **job} for job in jobs]
        one.write(jobs=complete, web=listen, **more)
        running.append(one)
        one.start()
        return one

    try:
        yield start
    finally:
        for one in running:
            one.stop()


@pytest.fixture(scope="module")
def daemons(
    tmp_path_factory: pytest.TempPathFactory, free_ports: Callable[[int], list[int]]
) -> Iterator[Callable[..., Daemon]]:
    """Start a daemon with these jobs and sections. It runs until the last test of its file ends."""
    with running_daemons(tmp_path_factory, free_ports) as start:
        yield start


HOSTILE = '<img src=x onerror="window.pwned=1">'
JOBS: tuple[dict[str, Any], ...] = (
    {"name": "a"},
    {"name": "bad", "command": "exit 3"},
    {
        "name": "long",
        "captureStdout": True,
        "command": "seq -f 'line %g' 200; printf '\\033[31mred\\033[0m\\n' >&2; sleep 300",
    },
    {"name": "idle", "enabled": False},
    {"name": "spring", "schedule": "30 2 28 3 *", "timezone": "Europe/Berlin"},
    {"name": "ticker", "schedule": "*/2 * * * * * *", "command": "echo tick", "captureStdout": True},
    {
        "name": f"{HOSTILE} a/b%2F\"'",
        "command": f"echo '{HOSTILE}'; echo '<script>window.pwned=1</script>'",
        "captureStdout": True,
    },
)


@pytest.fixture
def spring_occurrences() -> list[datetime]:
    """Return the next ten occurrences of the job "spring", in UTC."""
    now, found = datetime.now(UTC), []
    for year in range(now.year, now.year + 11):
        wall = datetime(year, 3, 28, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
        due = wall.astimezone(UTC)
        if due.astimezone(wall.tzinfo).hour != wall.hour:
            # If this is the last Sunday of March, the time does not exist, and the job is due when the clocks go
            # forward.
            due = due.replace(hour=1, minute=0)
        found.append(due)
    return [due for due in found if due > now][:10]


@pytest.fixture(scope="module")
def node(daemons: Callable[..., Daemon]) -> Daemon:
    """A daemon that runs alone, with a job of each kind; tests change their own job only."""
    one = daemons(*JOBS)
    one.wait_until_ready()
    return one


def launch_chromium(playwright) -> Browser:
    arguments = ["--no-sandbox", "--disable-gpu", "--disable-software-rasterizer"]
    return playwright.chromium.launch(executable_path=CHROMIUM, args=arguments)


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """A browser per module. A longer scope would make its event loop conflict with async tests."""
    with sync_playwright() as playwright:
        one = launch_chromium(playwright)
        yield one
        one.close()


def confirm(page: Page, button: str = "Run") -> None:
    """Click a button of the open dialog."""
    page.get_by_role("dialog").get_by_role("button", name=button, exact=True).click()


def match_path(path: str) -> re.Pattern[str]:
    """Match the URLs with this path and any query. With a function, each request would pass through the test."""
    return re.compile(rf"^https?://[^/]+/{re.escape(path)}([?#]|$)")


class PageErrors:
    """The errors that a page logged and its requests to other hosts."""

    def __init__(self) -> None:
        self.heard: list[str] = []
        self.expected: tuple[str, ...] = ()
        self.hosts: set[str] = set()

    def console(self, message: ConsoleMessage) -> None:
        if message.type in ("error", "warning"):
            self.heard.append(f"{message.type}: {message.text}")

    def request(self, request: Request) -> None:
        if not request.url.startswith(("data:", "blob:")):
            self.hosts.add(request.url.split("/")[2])

    @property
    def unexpected(self) -> list[str]:
        return [text for text in self.heard if not any(part in text for part in self.expected)]


@pytest.fixture
def page_errors() -> PageErrors:
    return PageErrors()


@pytest.fixture
def mock_response() -> Callable[[Page, str, Any], None]:
    """Mock the response for a path, ignoring the query."""

    def fulfil(page: Page, path: str, value: Any) -> None:
        body = json.dumps(value)
        page.route(match_path(path), lambda route: route.fulfill(body=body, content_type="application/json"))

    return fulfil


@pytest.fixture
def open_page(browser: Browser, page_errors: PageErrors) -> Iterator[Callable[..., Page]]:
    """Open a page in its own window, after ``script``. Teardown checks for errors and requests to other hosts."""
    pages: list[Page] = []

    def opened(
        url: str,
        *,
        size: tuple[int, int] = (1280, 800),
        zone: str = "Europe/Berlin",
        script: str = NO_HOLDS,
        **options: Any,
    ) -> Page:
        viewport: ViewportSize = {"width": size[0], "height": size[1]}
        # Without a GPU, the pulsing icon of a running job keeps a core busy.
        options.setdefault("reduced_motion", "reduce")
        context = browser.new_context(viewport=viewport, timezone_id=zone, locale="en-GB", **options)
        context.set_default_timeout(WAIT)
        context.add_init_script(script)
        page = context.new_page()
        page.on("console", page_errors.console)
        page.on("pageerror", lambda error: page_errors.heard.append(f"exception: {error}"))
        page.on("request", page_errors.request)
        pages.append(page)
        page.goto(url)
        return page

    yield opened
    for page in pages:
        page.context.close()
    assert page_errors.unexpected == []
    assert len(page_errors.hosts) <= 1
