"""Tests the dashboard and the command line behind reverse proxies that sign people in."""

import http.client
import socket
import threading
from contextlib import closing, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect

from cronstable_daemon.cli.remote.client import NodeError, create_client
from cronstable_daemon.http_api.node import WhoamiJson
from tests.browser.conftest import confirm


class Proxy(BaseHTTPRequestHandler):
    def forward(self, headers):
        with closing(http.client.HTTPConnection("127.0.0.1", self.server.upstream)) as upstream, suppress(OSError):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            upstream.request(self.command, self.path, body, headers)
            response = upstream.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name != "Transfer-Encoding":
                    self.send_header(name, value)
            self.end_headers()
            while chunk := response.read1():
                self.wfile.write(chunk)

    def do_POST(self):
        self.do_GET()

    def log_message(self, *args):
        pass


class BasicAuthProxy(Proxy):
    """Admits joe with the password "pw", and forwards all headers, as nginx does."""

    def do_GET(self):
        if self.headers["Authorization"] == "Basic am9lOnB3":
            self.forward(dict(self.headers))
            return
        self.server.challenged.append(self.path)
        self.send_response(401)
        self.send_header("WWW-Authenticate", 'Basic realm="ops"')
        self.end_headers()


class SignInProxy(Proxy):
    """Sends the server's ``refusal`` if it has one, and else forwards the request with its ``added`` headers."""

    def do_GET(self):
        if not (refusal := self.server.refusal):
            if self.headers["Accept"] == "text/event-stream":
                self.server.streams.append(self.connection)
            self.forward(dict(self.headers) | self.server.added)
            return
        status, headers, body = refusal
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


REFUSALS = [
    (401, {"WWW-Authenticate": 'Bearer realm="cronstable"'}, b'{"error": "the session has expired"}'),
    (403, {"Content-Type": "text/html"}, b"<h1>Forbidden</h1>"),
    (302, {"Location": "/sign-in"}, b""),
    (200, {"Content-Type": "text/html"}, b"<h1>Sign in</h1>"),
]


@pytest.fixture(scope="module")
def upstream(daemons, tmp_path_factory):
    go = tmp_path_factory.mktemp("gate") / "go"
    command = f"echo one; until [ -e {go} ]; do sleep 0.1; done; echo two"
    tokens = [
        {"value": "act", "scopes": ["control"], "label": "ops"},
        {"value": "team", "scopes": ["control"], "label": "web", "userHeader": "X-User"},
    ]
    jobs = {"name": "a", "command": "exit 3"}, {"name": "slow", "command": command, "captureStdout": True}
    node = daemons(*jobs, name="proxied", web={"authTokens": tokens})
    node.wait_until_ready()
    return node, go


@contextmanager
def serve(handler, node, **state):
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        vars(server).update(state, upstream=node.port, url=f"http://127.0.0.1:{server.server_port}/")
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture(scope="module")
def proxy(upstream):
    with serve(BasicAuthProxy, upstream[0], challenged=[]) as server:
        yield server


@pytest.fixture
def sign_in_proxy(upstream):
    with serve(SignInProxy, upstream[0], refusal=None, added={}, streams=[]) as server:
        yield server


@pytest.mark.parametrize("login", ["", "joe:pw@"], ids=["typed", "in-the-address"])
def test_the_dashboard_needs_the_password_once_and_then_the_token(proxy, open_page, page_errors, login):
    page_errors.expected = ("401", "403")
    proxy.challenged.clear()
    address = f"127.0.0.1:{proxy.server_port}"
    typed = None if login else {"username": "joe", "password": "pw"}
    page = open_page(f"http://{login}{address}/", http_credentials=typed)
    page.get_by_label("Token for").fill("wrong")
    page.keyboard.press("Enter")
    expect(page.get_by_role("alert")).to_contain_text("That token was not accepted.")
    page.get_by_label("Token for").fill("act")
    page.keyboard.press("Enter")
    expect(page.locator("#access")).to_have_text("ops")
    expect(page.locator("#link")).to_have_text("live")
    with page.expect_response(lambda reply: reply.request.method == "POST") as started:
        page.get_by_role("button", name="Run a").click()
        confirm(page)
    assert started.value.status == 200
    assert [path for path in proxy.challenged if not path.startswith("/ui/")] == ["/"]
    page_errors.hosts.discard(f"joe:pw@{address}")


def test_the_command_line_takes_the_password_from_the_url(proxy):
    address = f"127.0.0.1:{proxy.server_port}"
    assert create_client(f"http://joe:p%77@{address}", "act").get(WhoamiJson, "/whoami")["label"] == "ops"
    with pytest.raises(NodeError, match="the proxy has refused the user or the password") as refused:
        create_client(f"http://joe:mistyped@{address}", "act").get(WhoamiJson, "/whoami")
    assert "mistyped" not in refused.value.message


def test_a_refusal_by_the_proxy_keeps_the_remembered_token(sign_in_proxy, open_page, page_errors):
    page_errors.expected = ("401", "403")
    page = open_page(sign_in_proxy.url)
    page.get_by_label("Token for").fill("act")
    page.get_by_label("Remember this device").check()
    page.keyboard.press("Enter")
    for refusal in REFUSALS:
        expect(page.locator("#link:visible")).to_have_text("live")
        sign_in_proxy.refusal = refusal
        expect(page.get_by_role("alert")).to_contain_text("You are no longer signed in at the proxy.")
        expect(page.locator("#lead:visible, #link:visible")).to_have_count(0)  # No node is blamed.
        sign_in_proxy.refusal = None
        if refusal is not REFUSALS[-1]:  # After the last one, the page recovers by itself.
            page.reload()
    expect(page.get_by_role("alert")).to_have_count(0)
    expect(page.locator("#link")).to_have_text("live")
    expect(page.locator("#access")).to_have_text("ops")


def test_a_proxy_adds_the_token_and_the_person_and_ended_streams_resume_quietly(sign_in_proxy, upstream, open_page):
    upstream[1].unlink(missing_ok=True)
    sign_in_proxy.added = {"X-Cronstable-Token": "team", "X-User": "alice"}
    page = open_page(sign_in_proxy.url)
    page.get_by_role("button", name="alice via web").click()
    expect(page.get_by_role("dialog")).to_contain_text("Your token may view and control all jobs.")
    confirm(page, "Close")
    page.get_by_role("button", name="Run slow").click()
    confirm(page)
    expect(page.locator("#toasts")).to_contain_text("Started slow")
    page.get_by_role("button", name="Log of slow").click()
    lines = page.locator(".lines .content")
    expect(lines).to_have_text(["one"])
    expect(page.locator("#link")).to_have_text("live")
    page.evaluate("""() => {
        window.seen = "";
        const note = () => (window.seen += document.body.textContent);
        new MutationObserver(note).observe(document.body, { childList: true, subtree: true });
    }""")
    with page.expect_response(lambda reply: "/logs?" in reply.url):
        for stream in sign_in_proxy.streams[:]:
            stream.shutdown(socket.SHUT_WR)
    upstream[1].touch()
    expect(page.locator(".log-status")).to_contain_text("the output is complete")
    expect(lines).to_have_text(["one", "two"])
    assert not page.evaluate("/polling|reconnecting/.test(window.seen)")


def test_the_log_asks_again_if_a_balancer_chose_a_node_that_lacks_the_run(upstream, open_page, mock_response):
    node, go = upstream
    go.touch()
    node.headers = {"Authorization": "Bearer act"}
    node.run("slow")
    page = open_page("about:blank", extra_http_headers=node.headers)
    entry, run = node.get("jobs/slow?words=true"), node.get("jobs/slow/runs")["runs"][-1]
    mock_response(page, "jobs", [entry | {"runs_source": "store", "last_run": run}])
    nothing = 'event: run\ndata: {"run_id": null}\n\nevent: end\ndata: {}\n\n'
    page.route("**/logs?*", lambda route: route.fulfill(body=nothing, content_type="text/event-stream"), times=2)
    page.goto(f"{node.url}#/jobs/job/slow/log")
    expect(page.locator(".lines .content")).to_have_text(["one", "two"])
