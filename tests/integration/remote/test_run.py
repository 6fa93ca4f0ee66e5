"""``run`` behind a load balancer, across restarts, and with a token that may only start jobs."""

import http.server
import json
import threading
from itertools import cycle
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cronstable_daemon.cli.remote import polling
from cronstable_daemon.cli.remote.run import run_command

ROW = {"run_id": "r1", "outcome": "success", "exit_code": 0, "duration": 2.0, "fail_reason": None}
IDLE = {"running": False}
PROXY_ERROR = (502, "<html>Bad Gateway</html>")


class Balancer:
    """Sends each GET to the next of ``nodes``. A node is a function of the path and of the number of polls so far."""

    def __init__(self):
        self.nodes, self.polls, self.posts, self.url = None, 0, [], ""

    def sleep(self, seconds):
        self.polls += 1
        assert self.polls < 1000, "the command waits for ever"

    def run(self, nodes, *options):
        self.nodes = cycle(nodes)
        return CliRunner().invoke(run_command, ["a", "--url", self.url, *options], catch_exceptions=False)


@pytest.fixture
def balancer(monkeypatch):
    balancer = Balancer()
    monkeypatch.setattr(polling, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=balancer.sleep)))

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.respond(*next(balancer.nodes)(self.path, balancer.polls))

        def do_POST(self):
            balancer.posts.append(json.loads(self.rfile.read(int(self.headers["Content-Length"])) or "null"))
            self.respond(200, {"started": "a", "run_id": "r1"})

        def respond(self, status, body):
            self.send_response(status)
            self.end_headers()
            self.wfile.write((body if isinstance(body, str) else json.dumps(body)).encode())

        def log_message(self, *arguments):
            """Suppress the request log, because the tests check stderr."""

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        balancer.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        thread.start()
        yield balancer
        server.shutdown()
        thread.join()


def make_node(entry, *, ends_at=1000, failure=None, failing=()):
    def answer(path, polls):
        if polls in failing:
            return failure
        return 200, {"runs": [ROW] * (polls >= ends_at)} if "/runs" in path else entry

    return answer


@pytest.mark.parametrize(
    "nodes",
    [
        [make_node({"running": True, "running_on": [{"run_id": "r1"}]}, ends_at=30)],
        [make_node(IDLE, ends_at=30), make_node({"queued": True}, ends_at=30)],
        [make_node({"queued": True}, ends_at=30), make_node(IDLE), make_node(IDLE)],
        [make_node({"runs_source": "store"}, ends_at=60)],
        [make_node({"running": True}, ends_at=50, failure=PROXY_ERROR, failing=range(1, 50))],
        [make_node({"running": True}, ends_at=9, failure=(503, {"error": "stopping"}), failing=range(1, 9))],
        [make_node({"running": True}, ends_at=9), make_node(IDLE, failure=(404, {}), failing=range(1, 99))],
    ],
    ids=["running", "queued on one", "known to one", "a lost node's row", "a restart", "a stop", "a deployment"],
)
def test_wait_finds_the_result(balancer, nodes):
    result = balancer.run(nodes, "--wait")
    assert (result.exit_code, result.stdout) == (0, "a: ok in 2.0 s\n")


@pytest.mark.parametrize(
    ("node", "text", "most_polls"),
    [
        (make_node(IDLE), "forgot the run", 10),
        (make_node({"running": True, "running_on": [{"run_id": "r2"}]}), "forgot the run", 10),
        (make_node({"runs_source": "peers"}), "forgot the run", 120),
        (make_node(IDLE, failure=PROXY_ERROR, failing=range(1, 99)), "a proxy gets no answer", 61),
        (make_node(IDLE, failure=(401, {}), failing=range(2, 99)), "the token in CRONSTABLE_TOKEN was refused", 2),
    ],
)
def test_wait_says_why_the_result_is_unknown(balancer, monkeypatch, node, text, most_polls):
    monkeypatch.setenv("CRONSTABLE_TOKEN", "token")
    result = balancer.run([node], "--wait")
    assert (result.exit_code, result.stdout) == (1, "")
    assert "the result of the run r1 is unknown" in result.stderr
    assert text in result.stderr
    assert balancer.polls <= most_polls


def test_wait_finds_a_run_behind_many_newer_ones(balancer):
    def node(path, polls):
        return 200, {"runs": [ROW] * (path.endswith("=1000"))} if "/runs" in path else IDLE

    assert balancer.run([node], "--wait").exit_code == 0


@pytest.mark.parametrize(
    ("options", "posts", "text"),
    [
        ("", [None], "started a"),
        ("--reason deploy", [{"reason": "deploy"}], "started a"),
        ("-p R=us", [{"params": {"R": "us"}}], "started a"),
        ("--scheduled-at 2026-01-01T03:00+01:00", [{"scheduledAt": "2026-01-01T02:00:00Z"}], "started a for"),
        ("--scheduled-at 2099-01-01T00:00Z", [], "is in the future"),
        ("--scheduled-at 02:30", [], "--scheduled-at without an offset needs the scope `view`"),
        ("--wait", [], "a was not started, as --wait needs the scope `view`"),
        ("--repair --scheduled-at 2026-01-01T00:00Z", [], "--repair needs the scope `view`"),
    ],
)
def test_a_token_without_view_starts_what_needs_no_reading(balancer, options, posts, text):
    result = balancer.run([lambda *_: (403, {"error": "it lacks the scope"})], *options.split())
    assert (result.exit_code, balancer.posts) == (int(not posts), posts)
    assert text in result.output
