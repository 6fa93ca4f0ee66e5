"""An outage has failed many jobs on PostgreSQL. A person repairs them from a phone, through a follower."""

import json
import re
import signal
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import yaml
from playwright.sync_api import expect

from tests.browser.checks import AXE, OVERFLOWING, VIOLATIONS
from tests.browser.conftest import DEADLINE, confirm
from tests.live.backends import create_postgres

PHONE = {"size": (390, 844), "has_touch": True, "is_mobile": True}
TOKEN = "open-sesame-0123456789"
SYNCS = [f"sync-{country}" for country in ("at", "be", "ch", "de", "dk", "es", "fr", "it", "nl", "pl")]
OUTAGE = "$(date +%T.%N) $CRONSTABLE_JOB_NAME: api.example.org answers 503 Service Unavailable"


class Chat(BaseHTTPRequestHandler):
    def do_POST(self):
        self.server.text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"]
        self.send_response(204)
        self.end_headers()


def make_jobs(folder, due, chat):
    def make(name, error, is_fine="false", **keys):
        fail = f'test -e {folder}/mended || {is_fine} || {{ echo "{error}" >&2; exit 3; }}'
        command = f"{fail}; echo $CRONSTABLE_NODE >> {folder}/{name}"
        return {"name": name, "command": command, "schedule": f"{due:%S %M %H} * * * *", "archiveOutput": True, **keys}

    alert = {"report": {"webhook": {"url": {"value": f"http://127.0.0.1:{chat.server_port}/"}}}}
    return [
        make(SYNCS[0], OUTAGE, alert=alert, onMissed="run-all"),
        *(make(name, OUTAGE) for name in SYNCS[1:]),
        {"name": "totals", "command": f"echo $CRONSTABLE_NODE >> {folder}/totals", "after": SYNCS[:2]},
        make("export", "api.example.org answers 401 <b>Unauthorized</b>"),
        make("backup", "No space left on device", "test $CRONSTABLE_NODE != a", clusterPolicy="EveryNode"),
    ]


@pytest.fixture(scope="module")
def outage(daemons, free_ports, tmp_path_factory):
    """Yield the follower, the folder of the jobs' files and the link in an alert. The node ``a`` leads."""
    folder, nodes = tmp_path_factory.mktemp("outage"), []
    web = {"authTokens": [{"label": "ops", "scopes": ["control"], "value": TOKEN}]}
    with create_postgres(free_ports) as server, HTTPServer(("127.0.0.1", 0), Chat) as chat:
        server.start()
        store = {"backend": "postgres", "postgres": {"url": server.url}}
        for name in "ab":
            nodes.append(
                daemons({"name": "idle"}, name=name, web=web, cluster={**store, "nodeName": name}, state=store)
            )
            nodes[-1].headers = {"Authorization": f"Bearer {TOKEN}"}
            nodes[-1].wait_until_ready()
            nodes[-1].wait_for("cluster", lambda view: view.get("leader") == "a")
        follower, jobs = nodes[1], make_jobs(folder, datetime.now(UTC) + timedelta(seconds=8), chat)
        for node in nodes:
            config = yaml.safe_load(node.config.read_text())
            node.write(**config | {"jobs": jobs, "web": config["web"] | {"publicUrl": follower.url}})
            node.signal(signal.SIGHUP)
        chat.timeout = DEADLINE
        chat.handle_request()
        follower.wait_for("jobs", lambda found: sum(job["health"] == "failing" for job in found) == 12)
        (folder / "mended").touch()
        yield follower, folder, re.search(r"http://\S+/#/\S+", chat.text)[0]
        for node in nodes:
            node.stop()


@pytest.fixture
def sign_in(open_page, page_errors):
    page_errors.expected = ("401",)

    def sign_in(url, *, remember):
        page = open_page(url, **PHONE)
        page.context.on("request", lambda request: TOKEN in request.url and page_errors.heard.append("token in a URL"))
        page.locator("form:has([autocomplete=username]) [autocomplete=current-password]").fill(TOKEN)
        page.get_by_label("Remember this device").set_checked(remember)
        confirm(page, "Sign in")
        expect(page.locator("#access")).to_have_text("ops")
        return page

    return sign_in


def open_tab(page, url):
    tab = page.context.new_page()
    tab.goto(url)
    return tab


def test_a_link_opens_its_run_after_a_sign_in_for_that_tab_alone(outage, sign_in):
    _, _, link = outage
    page = sign_in(link, remember=False)
    expect(page.locator("#drawer .content")).to_contain_text("503 Service Unavailable")
    expect(open_tab(page, link).get_by_label("Token for")).to_be_visible()


def test_signing_out_forgets_the_device_in_every_tab(outage, sign_in):
    follower, _, _ = outage
    page = sign_in(follower.url, remember=True)
    tab = open_tab(page, follower.url)
    tab.get_by_role("button", name="ops").tap()
    confirm(tab, "Sign out")
    for each in (tab, page):
        expect(each.get_by_role("heading", name="Sign in")).to_be_visible()
        expect(each.locator("body")).not_to_contain_text("sync-")
        assert TOKEN not in each.evaluate("JSON.stringify([localStorage, sessionStorage, document.cookie])")


def test_a_remembered_user_repairs_ten_failures_in_four_taps_and_then_a_selection(outage, sign_in):
    follower, folder, link = outage
    page = open_tab(sign_in(follower.url, remember=True), link)  # tap 1
    expect(page.locator("#drawer .content")).to_contain_text("503 Service Unavailable")
    page.get_by_role("button", name="Show all to repair").tap()  # tap 2
    expect(page.locator(".group h2")).to_have_text(["10 jobs failed: exit 3"])
    expect(page.locator(".group .error-line")).to_have_text("…: api.example.org answers 503 Service Unavailable")
    expect(page.locator("[data-name=export] .error-line")).to_contain_text("<b>Unauthorized</b>")
    assert page.evaluate(OVERFLOWING) == []
    if AXE.exists():
        page.evaluate(AXE.read_text("utf-8"))
        assert page.evaluate(VIOLATIONS) == []
    page.get_by_role("button", name="Rerun these").tap()  # tap 3
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("listitem")).to_have_count(10)
    expect(dialog).to_contain_text("sync-at for")
    assert not list(folder.glob("sync-*"))
    dialog.get_by_role("button", name="Rerun").tap()  # tap 4
    expect(page.locator("#incident-count")).to_have_text("2")
    follower.wait_for("jobs/totals", lambda job: job["health"] == "ok")
    assert {(folder / name).read_text() for name in (*SYNCS, "totals")} == {"a\n"}

    page.locator("[data-name=backup]").get_by_role("button", name="Rerun").tap()
    expect(dialog.get_by_role("heading")).to_have_text("Rerun backup on a?")
    confirm(page, "Cancel")
    page.get_by_label("Select backup").tap()
    page.get_by_label("Selected jobs").get_by_role("button", name="Rerun").tap()
    confirm(page, "Rerun")
    expect(page.locator(".incidents .name")).to_have_text(["export"])
    assert ((folder / "backup").read_text(), (folder / "export").exists()) == ("b\na\n", False)


def test_twelve_different_incidents_fit_on_two_screens_of_a_phone(daemons, open_page):
    errors = {f"nightly-import-{n}": f"error {n}: {'the server has closed the connection; ' * 3}" for n in range(12)}
    node = daemons(
        *({"name": n, "schedule": "@reboot", "command": f"echo '{e}' >&2; exit 1"} for n, e in errors.items())
    )
    node.wait_until_ready()
    page = open_page(f"{node.url}#/incidents", size=(375, 667))
    expect(page.locator(".error-line")).to_have_count(12)
    assert page.locator(".incidents").evaluate("(list) => list.getBoundingClientRect().bottom") < 2 * 667
    page.get_by_role("button", name="Details of nightly-import-3").click()
    expect(page.get_by_role("button", name="Run now")).to_have_count(1)
    expect(page.get_by_role("button", name="Details of nightly-import-3")).to_be_focused()
