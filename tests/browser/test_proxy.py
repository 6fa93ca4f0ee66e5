"""Tests the dashboard and the command line behind a reverse proxy that asks for a password."""

import http.client
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect

from cronstable_builtin.answers.node import WhoamiJson
from cronstable_builtin.remote.client import NodeError, create_client
from tests.browser.conftest import confirm


class BasicAuthProxy(BaseHTTPRequestHandler):
    """Admits joe with the password "pw", and forwards all headers, as nginx does."""

    def do_GET(self):
        if self.headers["Authorization"] != "Basic am9lOnB3":
            self.server.challenged.append(self.path)
            self.send_response(401)
            self.send_header("WWW-Authenticate", 'Basic realm="ops"')
            self.end_headers()
            return
        with closing(http.client.HTTPConnection("127.0.0.1", self.server.upstream)) as upstream, suppress(OSError):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            upstream.request(self.command, self.path, body, dict(self.headers))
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


@pytest.fixture(scope="module")
def proxy(daemons):
    job = {"name": "a", "command": "exit 3"}
    node = daemons(job, name="proxied", web={"authTokens": [{"value": "act", "scopes": ["control"], "label": "ops"}]})
    node.wait_until_ready()
    with ThreadingHTTPServer(("127.0.0.1", 0), BasicAuthProxy) as server:
        server.upstream, server.challenged = node.port, []
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server
        server.shutdown()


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
    with pytest.raises(NodeError, match="if a proxy needs a password") as refused:
        create_client(f"http://joe:mistyped@{address}", "act").get(WhoamiJson, "/whoami")
    assert "mistyped" not in refused.value.message
