"""``run --wait`` across node restarts and lost connections."""

from __future__ import annotations

import http.server
import json
import threading
from collections.abc import Iterator, Mapping
from typing import Any

import pytest
from click.testing import CliRunner, Result

from cronstable_builtin.remote import run as run_module
from cronstable_builtin.remote.run import run_command

ROW = {"run_id": "r1", "outcome": "success", "exit_code": 0, "duration": 2.0, "fail_reason": None}
IDLE: Mapping[str, Any] = {"running": False}


class ScriptedNode:
    """A node whose streams send "hello" and close. ``marks``, ``entries`` and ``rows`` have one item per request.

    The last item of each is repeated.
    """

    def __init__(self) -> None:
        self.marks: list[str] = ["a"]
        self.entries: list[Mapping[str, Any]] = [IDLE]
        self.rows: list[list[Mapping[str, Any]]] = [[]]
        self.more = b""
        self.streams = 0
        self.url = ""

    def answer(self, path: str) -> tuple[str, bytes]:
        def now(items: list[Any]) -> Any:
            return items.pop(0) if len(items) > 1 else items[0]

        if path.startswith("/events"):
            self.streams += 1
            return "text/event-stream", b"id: %s:5\nevent: hello\ndata: {}\n\n" % now(self.marks).encode() + self.more
        found = {"runs": now(self.rows)} if path.startswith("/jobs/a/runs") else now(self.entries)
        return "application/json", json.dumps(found).encode()


@pytest.fixture
def scripted(monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedNode]:
    monkeypatch.setattr(run_module, "RECONNECT_INTERVAL", 0.0)
    node = ScriptedNode()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.respond(*node.answer(self.path))

        def do_POST(self) -> None:
            self.respond("application/json", b'{"started": "a", "run_id": "r1"}')

        def respond(self, kind: str, body: bytes) -> None:
            self.send_response(200)
            self.send_header("Content-Type", kind)
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Suppress the request log, because the tests check stderr."""

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    node.url = f"http://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield node
    server.shutdown()
    server.server_close()
    thread.join()


def run_and_wait(scripted: ScriptedNode) -> Result:
    result = CliRunner().invoke(run_command, ["a", "--wait", "--url", scripted.url])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def test_wait_fails_if_a_restart_lost_the_run(scripted: ScriptedNode) -> None:
    scripted.marks = ["a", "b"]
    result = run_and_wait(scripted)
    assert result.exit_code == 1
    assert result.stdout == ""
    assert "restarted, and the node forgot the run r1 of 'a'" in result.stderr
    assert scripted.streams == 2


@pytest.mark.parametrize("busy", [{"running": True}, {"running": False, "queued": True}, {"retry": {"attempt": 1}}])
def test_wait_continues_if_the_job_is_active_after_a_restart(scripted: ScriptedNode, busy: Mapping[str, Any]) -> None:
    scripted.marks = ["a", "b", "b", "c"]
    scripted.entries = [busy, busy]
    scripted.rows = [[], [], [], [], [ROW]]
    result = run_and_wait(scripted)
    assert (result.exit_code, result.stdout) == (0, "a: success in 2.0 s\n")


def test_wait_checks_again_when_another_run_finishes_after_a_restart(scripted: ScriptedNode) -> None:
    scripted.marks = ["a", "b"]
    scripted.entries = [{"running": True}, IDLE]
    scripted.more = b'id: b:6\nevent: finished\ndata: {"job": "a", "run_id": "r2"}\n\n'
    result = run_and_wait(scripted)
    assert (result.exit_code, "forgot the run r1" in result.stderr) == (1, True)
    assert scripted.streams == 2


def test_wait_finds_a_run_that_finishes_between_two_requests(scripted: ScriptedNode) -> None:
    scripted.marks, scripted.rows = ["a", "b"], [[], [], [ROW]]
    assert run_and_wait(scripted).exit_code == 0
    assert scripted.streams == 2


def test_wait_survives_a_lost_stream(scripted: ScriptedNode) -> None:
    scripted.rows = [[], [], [], [], [ROW]]  # it waits for a slot, say, and is neither running nor queued here
    assert run_and_wait(scripted).exit_code == 0
    assert scripted.streams == 5
