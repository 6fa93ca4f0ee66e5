"""When ``logs`` stops reading, and how its streams time out."""

from __future__ import annotations

import http.client
import http.server
import json
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest
from click.testing import CliRunner, Result

from cronstable.cli.remote import client, logs
from cronstable.cli.remote.client import NODE_TIMEOUT, STREAM_TIMEOUT, NodeClient
from cronstable.cli.remote.logs import logs_command

AT = "2026-11-30T19:50:00+00:00"


def event(kind: str, identity: str = "", **data: Any) -> bytes:
    return f"id: {identity}\nevent: {kind}\ndata: {json.dumps(data)}\n\n".encode()


def line(number: int, text: str) -> bytes:
    return event("line", f"r1:{number}", stream="stdout", line=text, number=number, at=AT)


RUN = event("run", run_id="r1", started_at=None)
END = event("end")


class ScriptedNode:
    """A fake node. ``streams`` has the data for each connection. A stream without an "end" event stays open."""

    def __init__(self) -> None:
        self.streams: list[bytes] = []
        self.asked: list[tuple[str, str]] = []
        self.rows: list[dict[str, Any]] = []
        self.entry: dict[str, Any] = {"running": True}
        self.over = threading.Event()
        self.url = ""

    def document(self, path: str) -> dict[str, Any]:
        if path == "/summary":
            return {"generated_at": AT}
        return {"runs": self.rows} if path == "/jobs/a/runs" else self.entry


@pytest.fixture
def scripted(monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedNode]:
    monkeypatch.setattr(logs, "RECONNECT_INTERVAL", 0.0)
    # Time out as soon as a connection has no data.
    monkeypatch.setattr(logs, "IDLE_TIMEOUT", 1e-6)
    node = ScriptedNode()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            tail = self.path.startswith("/jobs/a/logs")
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream" if tail else "application/json")
            self.end_headers()
            if not tail:
                self.wfile.write(json.dumps(node.document(self.path)).encode())
                return
            node.asked.append((self.path, self.headers.get("Last-Event-ID", "")))
            body = node.streams.pop(0)
            self.wfile.write(body)
            if b"event: end" not in body:
                node.over.wait()

        def log_message(self, format: str, *args: Any) -> None:
            """Suppress the request log, because the tests check stderr."""

    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    node.url = f"http://127.0.0.1:{server.server_port}"
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    yield node
    node.over.set()
    server.shutdown()
    server.server_close()
    thread.join()


def run_logs(scripted: ScriptedNode, *more: str) -> Result:
    result = CliRunner().invoke(logs_command, ["a", "--url", scripted.url, *more])
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def test_logs_stops_when_an_active_run_is_idle(scripted: ScriptedNode) -> None:
    scripted.streams = [RUN + line(1, "one")]
    result = run_logs(scripted)
    assert (result.exit_code, result.stdout, result.stderr) == (0, "one\n", "")


@pytest.mark.parametrize(
    ("rows", "entry"), [([{"run_id": "r1"}], {"running": True}), ([], {"running": False, "queued": False})]
)
def test_logs_waits_for_the_end_of_a_finished_run(
    scripted: ScriptedNode, rows: list[dict[str, Any]], entry: dict[str, Any]
) -> None:
    scripted.streams = [RUN + line(1, "one"), line(2, "two") + END]
    scripted.rows, scripted.entry = rows, entry
    result = run_logs(scripted)
    assert (result.exit_code, result.stdout) == (0, "one\ntwo\n")
    assert scripted.asked == [("/jobs/a/logs", ""), ("/jobs/a/logs?run=r1", "r1:1")]


def test_a_delayed_log_of_a_finished_run_starts_at_its_first_line(scripted: ScriptedNode) -> None:
    scripted.streams = [RUN, RUN + line(1, "one") + END]
    scripted.rows = [{"run_id": "r1"}]
    result = run_logs(scripted)
    assert (result.exit_code, result.stdout) == (0, "one\n")
    assert scripted.asked == [("/jobs/a/logs", ""), ("/jobs/a/logs?run=r1", "")]


def test_a_log_whose_end_does_not_come_is_an_error(scripted: ScriptedNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "STREAM_TIMEOUT", 0.3)
    scripted.streams = [RUN + line(1, "one"), b""]
    scripted.rows = [{"run_id": "r1"}]
    result = run_logs(scripted)
    assert result.exit_code == 1
    assert "stopped responding before the end of the log" in result.stderr


def test_output_evicted_while_reading_is_reported_as_incomplete(scripted: ScriptedNode) -> None:
    scripted.streams = [RUN + line(1, "one"), event("end", reason="forgotten")]
    scripted.rows = [{"run_id": "r1"}]
    result = run_logs(scripted)
    assert (result.exit_code, result.stdout) == (0, "one\n")
    assert result.stderr == "cronstable: run r1: the rest of the output is no longer kept\n"


class RecordingSocket(socket.socket):
    """A socket that records its timeouts."""

    waits: list[float | None]

    def settimeout(self, value: float | None, /) -> None:
        self.waits.append(value)
        super().settimeout(value)


@pytest.mark.parametrize(("then", "after"), [(None, []), (1.0, [1.0])])
def test_the_stream_timeout_applies_to_a_response_that_closes_the_connection(
    then: float | None, after: list[float]
) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        wire = RecordingSocket(fileno=ours.detach())
        wire.waits = []
        theirs.sendall(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n" + END)
        theirs.shutdown(socket.SHUT_WR)

        class Connection(http.client.HTTPConnection):
            def connect(self) -> None:
                self.sock = wire

        node = NodeClient("node", lambda timeout: Connection("node", timeout=timeout))
        with closing(node.stream("/events", idle=then)) as stream:
            assert [message.event for message in stream] == ["end"]
        wire.close()
    assert wire.waits == [STREAM_TIMEOUT, *after]
    assert NODE_TIMEOUT < STREAM_TIMEOUT


def test_output_that_cannot_be_fetched_is_a_failure(scripted: ScriptedNode) -> None:
    scripted.streams = [event("run", run_id="r1") + event("end", reason="no-output", detail="the store fails")]
    scripted.entry = {}
    result = run_logs(scripted)
    assert (result.exit_code, "output is missing: the store fails" in result.stderr) == (1, True)


def test_the_heading_says_that_the_run_is_older_than_a_skip(scripted: ScriptedNode) -> None:
    scripted.rows = [
        {"skip_reason": "paused", "finished_at": AT},
        {"run_id": "r1", "outcome": "success", "started_at": AT},
    ]
    scripted.streams = [event("run", run_id="r1") + event("line", "r1:kept-1", line="done", at=AT) + event("end")]
    result = run_logs(scripted, "--times")
    assert re.fullmatch(r"cronstable: run r1, started \S+: success; the job was skipped later, at \S+\n", result.stderr)
    assert result.stdout == "done\n"


@pytest.mark.parametrize(
    ("is_terminal", "time"), [(True, "2026-11-30T20:50:00+01:00"), (False, "2026-11-30T19:50:00Z")]
)
def test_a_terminal_gets_times_in_the_zone_of_the_job(scripted, monkeypatch, is_terminal, time):
    monkeypatch.setattr(logs, "is_terminal", lambda: is_terminal)
    scripted.entry["timezone"], scripted.streams = "Europe/Berlin", [RUN + line(1, "one") + END]
    assert CliRunner().invoke(logs_command, ["a", "-t", "--url", scripted.url]).stdout == f"{time}  one\n"
