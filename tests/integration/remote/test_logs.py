"""Where ``logs`` begins and stops reading, how its streams time out, and what a search prints."""

import http.client
import http.server
import json
import re
import socket
import threading
from collections.abc import Iterator
from contextlib import closing
from types import SimpleNamespace
from typing import Any

import pytest
from click.testing import CliRunner, Result

from cronstable_daemon.cli.remote import client, logs, polling
from cronstable_daemon.cli.remote.client import NODE_TIMEOUT, STREAM_TIMEOUT, NodeClient
from cronstable_daemon.cli.remote.log_writer import LineWriter
from cronstable_daemon.cli.remote.logs import logs_command

AT = "2026-11-30T19:50:00+00:00"


def event(kind: str, identity: str = "", **data: Any) -> bytes:
    return f"id: {identity}\nevent: {kind}\ndata: {json.dumps(data)}\n\n".encode()


def line(number: int, text: str) -> bytes:
    return event("line", f"r1:{number}", stream="stdout", line=text, number=number, at=AT)


RUN = event("run", run_id="r1", started_at=None)
END = event("end")
BREAK = b"event: li"
"""Ends a connection in the middle of an event."""


class ScriptedNode:
    """A fake node. ``streams`` has the data for each connection. A stream without an "end" event stays open.

    A number in place of the data is the status of a proxy's own answer.
    """

    def __init__(self) -> None:
        self.streams: list[bytes] = []
        self.asked: list[tuple[str, str]] = []
        self.rows: list[dict[str, Any]] = []
        self.entry: dict[str, Any] = {"running": True}
        self.pages: list[dict[str, Any]] = []
        """The answers for pages and searches. Without any, the node answers with an empty page."""
        self.asked_pages: list[str] = []
        self.latest: list[dict[str, Any]] = []
        """The answers to a follower that looks for the next run."""
        self.over = threading.Event()
        self.url = ""

    def document(self, path: str) -> dict[str, Any]:
        if path.startswith("/jobs/a/logs/"):
            self.asked_pages.append(path.removeprefix("/jobs/a/logs/"))
            return self.pages.pop(0) if self.pages else {}
        if path == "/summary":
            return {"generated_at": AT}
        if path in ("/jobs/a/runs?limit=20", "/jobs/a/runs?limit=1000"):
            return self.latest.pop(0)
        return {"runs": self.rows} if path == "/jobs/a/runs" else self.entry


@pytest.fixture
def scripted(monkeypatch: pytest.MonkeyPatch) -> Iterator[ScriptedNode]:
    monkeypatch.setattr(polling, "threading", SimpleNamespace(Event=lambda: SimpleNamespace(wait=lambda _: None)))
    # Time out as soon as a connection has no data.
    monkeypatch.setattr(logs, "IDLE_TIMEOUT", 1e-6)
    node = ScriptedNode()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            tail = self.path.partition("?")[0] == "/jobs/a/logs"
            document = {} if tail else node.document(self.path)
            if tail and isinstance(node.streams[0], int):
                self.send_error(node.streams.pop(0))
                return
            self.send_response(document.get("status", 404) if "error" in document else 200)
            self.send_header("Content-Type", "text/event-stream" if tail else "application/json")
            self.end_headers()
            if not tail:
                self.wfile.write(json.dumps(document).encode())
                return
            node.asked.append((self.path, self.headers.get("Last-Event-ID", "")))
            body = node.streams.pop(0)
            self.wfile.write(body)
            if b"event: end" not in body and not body.endswith(BREAK):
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
    assert re.fullmatch(
        r"cronstable: run r1, started .+ UTC: ok; the job was skipped later, at .+ UTC\n", result.stderr
    )
    assert result.stdout == "done\n"


@pytest.mark.parametrize(
    ("is_terminal", "time"), [(True, "2026-11-30T20:50:00+01:00"), (False, "2026-11-30T19:50:00Z")]
)
def test_a_terminal_gets_times_in_the_zone_of_the_job(scripted, monkeypatch, is_terminal, time):
    monkeypatch.setattr(logs, "is_terminal", lambda: is_terminal)
    scripted.entry["timezone"], scripted.streams = "Europe/Berlin", [RUN + line(1, "one") + END]
    assert CliRunner().invoke(logs_command, ["a", "-t", "--url", scripted.url]).stdout == f"{time}  one\n"


def test_a_slow_log_of_an_active_run_is_read_up_to_its_last_line(scripted):
    scripted.streams = [RUN + line(1, "one")]
    scripted.pages = [build_page(3, 2), build_page(9, 3), build_page(9, 4)]
    result = run_logs(scripted)
    assert (result.exit_code, result.stdout) == (0, "one\n2\n3\n")


def build_page(total, *numbers):
    return {"total": total, "lines": [{"number": number, "line": str(number), "at": AT} for number in numbers]}


@pytest.mark.parametrize(("kept", "saved"), [("", "false"), ("kept-", "true")])
def test_the_bulk_of_a_long_log_is_read_in_pages(scripted, monkeypatch, kept, saved):
    monkeypatch.setattr(logs, "STREAMED_LINES", 2)
    lines = [event("line", f"r1:{kept}{number}", line=str(number), number=number) for number in (1, 2, 3)]
    scripted.streams = [RUN + b"".join(lines), END]
    scripted.pages = [build_page(7, 3, 4), build_page(7, 7)]
    result = run_logs(scripted)
    assert (result.stdout, result.stderr) == ("1\n2\n3\n4\n7\n", "cronstable: lines 5 to 6 are missing\n")
    assert scripted.asked_pages == [f"page?run=r1&saved={saved}&after={after}&limit=10000" for after in (2, 4)]
    assert scripted.asked[1] == ("/jobs/a/logs?run=r1", f"r1:{kept}7")


@pytest.mark.parametrize(
    ("arguments", "page", "position"),
    [
        (["--tail", "2"], {}, "r1:7"),
        (["--tail", "9"], {}, ""),
        (["-n", "2"], {"saved": True}, "r1:kept-7"),
        (["--from-line", "8"], {}, "r1:7"),
        (["--from-line", "1"], {}, ""),
    ],
)
def test_the_stream_begins_at_the_chosen_line(scripted, arguments, page, position):
    scripted.pages = [{"run_id": "r1", "total": 9, **page}]
    scripted.streams = [line(8, "eight") + line(9, "nine") + END]
    result = run_logs(scripted, *arguments, "--limit", "1")
    assert (result.exit_code, result.stdout, result.stderr) == (0, "eight\n", "")
    assert scripted.asked == [("/jobs/a/logs?run=r1", position)]


def test_a_line_behind_the_end_is_named(scripted):
    scripted.pages = [{"run_id": "r1", "total": 9}]
    result = run_logs(scripted, "--from-line", "10")
    assert (result.stdout, result.stderr) == ("", "cronstable: run r1: the log ends at line 9\n")


def test_a_file_gets_both_streams_and_the_gaps_without_control_characters(scripted, tmp_path):
    error = event("line", "r1:5", stream="stderr", line="\x1b[31mbad\x1b[0m\x07\t\ud800é", number=5, at=AT)
    scripted.pages = [{"run_id": "r1", "total": 6}]
    scripted.streams = [RUN + line(1, "one") + event("gap", to=4, **{"from": 2}) + error + line(6, "") + END]
    result = run_logs(scripted, "-o", str(tmp_path / "log"))
    assert (result.exit_code, result.stdout, result.stderr) == (1, "", "cronstable: lines 2 to 4 are missing\n")
    assert (tmp_path / "log").read_text("utf-8") == "one\n[.... lines 2 to 4 are missing ...]\nbad\té\n\n"


@pytest.mark.parametrize(("file", "text"), [("/dev/full", "No space left"), ("/nonexistent/log", "No such file")])
def test_a_file_that_cannot_be_written_is_an_error(scripted, file, text):
    scripted.pages, scripted.streams = [{"run_id": "r1", "total": 1}], [RUN + line(1, "one") + END]
    result = run_logs(scripted, "-o", file)
    assert (result.exit_code, text in result.stderr) == (1, True)


@pytest.mark.parametrize(
    ("arguments", "code"),
    [(["--tail", "1"], 1), (["--from-line", "2"], 1), (["--limit", "1"], 1), (["-o", "old"], 1), (["--grep", "x"], 2)],
)
def test_a_refused_page_fails_the_command_and_keeps_the_file(scripted, tmp_path, monkeypatch, arguments, code):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "old").write_text("kept")
    scripted.pages = [{"error": "the log is gone"}]
    result = run_logs(scripted, *arguments)
    assert (result.exit_code, "the log is gone" in result.stderr) == (code, True)
    assert (tmp_path / "old").read_text() == "kept"


@pytest.mark.parametrize(
    "arguments", ["--grep x -f", "--grep x --tail 1", "--tail 1 --from-line 1", "--limit 1 -f", "-i", "--grep="]
)
def test_options_that_make_no_sense_together_are_refused(scripted, arguments):
    assert (run_logs(scripted, *arguments.split()).exit_code, scripted.asked, scripted.asked_pages) == (2, [], [])


@pytest.mark.parametrize(
    ("rest", "notice"),
    [
        (line(1, "one") + END, "set X"),
        (event("end", reason="no-output"), "run r1: no output was kept; set X"),
        (event("end", reason="no-output", hint="set Y"), "run r1: no output was kept; set Y; set X"),
        (
            event("gap", to=2, hint="cut", **{"from": 1}) + event("end", hint="cut"),
            "lines 1 to 2 are missing; cut\ncronstable: set X",
        ),
    ],
)
def test_the_reason_for_missing_output_is_printed_once(scripted, rest, notice):
    scripted.streams = [event("run", run_id="r1", hint="set X") + rest]
    result = run_logs(scripted)
    assert (result.exit_code, result.stderr) == (0, f"cronstable: {notice}\n")


def test_the_hint_of_a_page_is_not_printed_again_at_the_end(scripted):
    scripted.pages = [{"run_id": "r1", "total": 2, "hint": "cut. set X"}]
    scripted.streams = [line(2, "two") + event("end", hint="cut")]
    assert run_logs(scripted, "--tail", "1").stderr == "cronstable: cut; set X\n"


def test_a_broken_connection_is_resumed_without_the_partial_event(scripted):
    scripted.streams = [RUN + line(1, "one") + BREAK, line(2, "two").replace(b"\n", b"\r\n") + END]
    assert run_logs(scripted).stdout == "one\ntwo\n"
    assert scripted.asked[1] == ("/jobs/a/logs?run=r1", "r1:1")


MATCH = {"run_id": "r1", "started_at": AT, "number": 7, "stream": "stderr", "line": "\x1b[2Jan ERROR"}
FOUND = "r1  2026-11-30T19:50:00Z  7: an ERROR\n"
AWAY = [{"run_id": f"r{number}", "detail": "b is away", "failed": True} for number in range(2, 9)]


@pytest.mark.parametrize(
    ("pages", "code", "out", "err"),
    [
        ([{"next": "c"}, {"matches": [MATCH]}], 0, FOUND, ""),
        ([{"searched": 2, "next": "c"}, {"searched": 1}], 1, "", "no match in 3 runs"),
        ([{"searched": 1, "hint": "set X"}], 1, "", "no match in 1 run; set X"),
        ([{"matches": [MATCH], "unsearched": AWAY[:1]}], 0, FOUND, "run r2 was not searched in full: b is away"),
        ([{"unsearched": [{"run_id": "r2", "detail": "too old"}]}], 2, "", "run r2 was not searched in full: too old"),
        ([{"unsearched": AWAY}], 2, "", "runs r2, r3, r4, r5, r6 and 2 more were not searched in full: b is away"),
        ([{"matches": [MATCH], "next": "c"}, {"error": "it broke"}], 2, FOUND, "it broke"),
    ],
)
def test_a_search_has_the_exit_codes_of_grep(scripted, pages, code, out, err):
    scripted.pages = pages.copy()
    result = run_logs(scripted, "--grep", "a&b")
    assert (result.exit_code, result.stdout, err in result.stderr, bool(result.stderr)) == (code, out, True, bool(err))
    first = "search?text=a%26b&limit=1000"
    assert scripted.asked_pages == [first, f"{first}&cursor=c"][: len(pages)]


def test_a_search_stops_at_its_limit(scripted):
    scripted.pages = [{"matches": [MATCH] * 2, "next": "c"}] * 3
    result = run_logs(scripted, "--grep", "error", "-i", "--limit", "3", "--json")
    assert [json.loads(text) for text in result.stdout.splitlines()] == [MATCH] * 3
    assert scripted.asked_pages[1:] == ["search?text=error&ignore_case=true&limit=3&cursor=c"]


CUT = event("line", "r1:2", line="[....] end", number=2, at=AT, cut="see `maxLineLength`")
LACKS = "one\n[.... this log may be incomplete: {} ...]\n".format


@pytest.mark.parametrize(
    ("rest", "code", "saved", "notice"),
    [
        (line(1, "one") + END, 0, "one\n", ""),
        (event("end", reason="no-output", hint="it wrote nothing"), 0, "", "it wrote nothing"),
        (event("end", reason="no-output", hint="it has expired", lost=True), 1, "older", "it has expired"),
        (line(1, "one") + event("end", hint="it has no end"), 1, LACKS("it has no end"), "it has no end"),
        (line(1, "one") + event("end", reason="forgotten", detail="b is away"), 1, LACKS("b is away"), "b is away"),
        (line(1, "one") + CUT + END, 1, "one\n[....] end\n", "line 2 is the first that is cut: see `maxLineLength`"),
        (line(1, "one"), 1, LACKS("the run is still active"), "-f waits for its end"),
    ],
)
def test_only_a_whole_file_exits_with_0(scripted, tmp_path, rest, code, saved, notice):
    (file := tmp_path / "log").write_text("older")
    scripted.pages, scripted.streams = [{"run_id": "r1", "total": 1}], [RUN + rest]
    result = run_logs(scripted, "-o", str(file))
    assert (result.exit_code, file.read_text(), notice in result.stderr) == (code, saved, True)
    assert bool(result.stderr) == bool(notice)


def test_a_page_of_an_active_run_that_fails_is_an_error(scripted):
    scripted.streams, scripted.pages = [RUN + line(1, "one")], [{"total": 9, "detail": "the store fails"}]
    result = run_logs(scripted)
    assert (result.exit_code, result.stderr) == (1, "cronstable: run r1: output is missing: the store fails\n")


NEWER = event("line", "r1:2", line="newer", number=2, at="2026-11-30T19:50:01+00:00")


@pytest.mark.parametrize(
    ("lines", "shown"), [(line(1, "one"), "one"), (line(1, "one") + NEWER, "one"), (NEWER + NEWER, "newer")]
)
def test_the_log_of_an_active_run_ends_with_the_state_of_its_progress_bar(scripted, lines, shown):
    scripted.streams = [RUN + lines]
    scripted.pages = [{"total": 1, "unfinished": [{"stream": "stdout", "line": "\x1b[K57%", "number": 2}]}]
    assert run_logs(scripted).stdout == f"{shown}\n57%\n"


@pytest.mark.parametrize(("is_terminal", "drawn"), [(False, "1%\n2%\n"), (True, "1%\r\x1b[K2%\r\x1b[K")])
def test_a_follower_sees_the_states_of_a_progress_bar_beside_the_log(capsys, monkeypatch, is_terminal, drawn):
    monkeypatch.setattr("sys.stderr.isatty", lambda: is_terminal)
    writer = LineWriter()
    writer.draw(["1%"])
    writer.draw(["\x1b[2J2%"])
    writer.add("100%")
    writer.flush()
    assert tuple(capsys.readouterr()) == ("100%\n", drawn)


def test_only_a_follower_asks_for_the_states_of_a_progress_bar(scripted):
    scripted.streams = [RUN + event("unfinished", lines=[{"line": "1%"}]) + line(1, "100%") + END]
    scripted.rows = [{"run_id": "r1"}]
    result = run_logs(scripted, "-f", "--run", "r1")
    assert (result.stdout, result.stderr) == ("100%\n", "1%\n")
    assert scripted.asked == [("/jobs/a/logs?run=r1&unfinished=true", "")]


LOST = event("end", reason="forgotten", detail="b is not in contact")


@pytest.mark.parametrize(
    ("streams", "stderr"),
    [
        ([RUN + BREAK, 502, RUN + line(1, "one") + BREAK, 504, line(2, "two") + END], ""),
        ([RUN + line(1, "one") + LOST, LOST, line(2, "two") + END], ""),
        ([RUN + line(1, "one") + line(2, "two") + LOST, LOST, LOST, LOST], "b is not in contact"),
    ],
)
def test_a_follower_outlasts_a_restart_behind_a_proxy(scripted, streams, stderr):
    scripted.streams, scripted.rows = streams, [{"run_id": "r1"}]
    result = run_logs(scripted, "-f", "--run", "r1")
    assert (result.exit_code, result.stdout, scripted.streams) == (0, "one\ntwo\n", [])
    assert (stderr in result.stderr, result.stderr.count("\n")) == (True, bool(stderr))


@pytest.mark.parametrize("oldest_kept", [0, 5])
def test_a_follower_that_is_behind_shows_all_runs_of_one_look_and_names_a_gap(scripted, oldest_kept):
    times = [f"2026-11-30T19:{each:02}:00Z" for each in range(30)]
    rows = [{"run_id": f"r{number}", "started_at": at, "finished_at": at} for number, at in enumerate(times)]
    scripted.latest = [{"runs": page[::-1]} for page in (rows[:1], rows[-20:], rows[oldest_kept:])]
    scripted.latest.append({"error": "", "status": 401})
    numbers = sorted({0, *range(oldest_kept, 30)})
    scripted.streams = [event("run", run_id=f"r{each}") + END for each in numbers]
    result = run_logs(scripted, "-f")
    assert [path for path, _ in scripted.asked[1:]] == [f"/jobs/a/logs?run=r{n}&unfinished=true" for n in numbers[1:]]
    assert bool(re.search(r"between .*19:00.* and .*19:05.* may be missing", result.stderr)) == bool(oldest_kept)


def test_a_follower_shows_each_later_run_once_until_its_token_is_refused(scripted, monkeypatch):
    monkeypatch.setenv("CRONSTABLE_TOKEN", "token")

    def latest(*numbers):
        return {"runs": [{"run_id": f"r{each}", "started_at": f"2026-11-30T19:5{each}:00Z"} for each in numbers]}

    # The nodes differ in how much of the history they have.
    scripted.latest = [latest(1), latest(0), {"error": "", "status": 503}, latest(3, 2, 1), latest(1), latest(3, 2)]
    scripted.latest += [latest(3, 2, 1, 0), {"error": "", "status": 401}]
    scripted.streams = [event("run", run_id=f"r{each}") + line(1, str(each)) + END for each in (1, 2, 3)]
    result = run_logs(scripted, "-f")
    assert [path.partition("?")[2] for path, _ in scripted.asked[1:]] == [f"run=r{n}&unfinished=true" for n in (2, 3)]
    assert (result.exit_code, result.stdout) == (1, "1\n2\n3\n")
    assert "the token in CRONSTABLE_TOKEN was refused" in result.stderr
