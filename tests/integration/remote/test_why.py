"""``cronstable why`` against a server with canned answers; a real daemon answers in ``tests/live``."""

import http.server
import json
import socket
import socketserver
import tempfile
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result

from cronstable.model.clock import Instant
from cronstable.model.decision import REASON_TEXTS, Reason
from cronstable_daemon.cli.main import run as run_cli
from cronstable_daemon.cli.remote.client import create_client
from cronstable_daemon.cli.remote.why import why_command
from tests.row_words import add_words

NEW_YEAR = 1_767_225_600  # 2026-01-01T00:00:00Z


@dataclass(frozen=True)
class StoppedClock:
    wall: float = NEW_YEAR + 43_200

    def now(self) -> Instant:
        return Instant(self.wall, 0.0)

    async def sleep(self, seconds: float) -> None:
        raise AssertionError("nothing here may wait")


def decision(at: str | None, verdict: str, reason: str, run_id: str | None = None, **evidence: Any) -> dict[str, Any]:
    return {
        "node": "node-a",
        "scheduled_at": at,
        "decided_at": f"{(at or '2026-01-01T11:00:00+00:00')[:19]}.250000+00:00",
        "verdict": verdict,
        "reason": reason,
        "evidence": evidence,
        "run_id": run_id,
        "provisional": False,
    }


def ended(
    run_id: str | None, outcome: str, fail_reason: str | None = None, *, at: str | None = None, attempt: int = 0
) -> dict[str, Any]:
    return {
        "run_id": run_id,
        "scheduled_at": at,
        "attempt": attempt,
        "outcome": outcome,
        "duration": 1.5,
        "fail_reason": fail_reason,
    }


@dataclass
class FakeNode:
    """The server's canned responses and the requests that it received."""

    url: str = ""
    job: dict[str, Any] = field(default_factory=lambda: {"enabled": True, "timezone": "UTC", "scheduled_in": 60.0})
    decisions: list[dict[str, Any]] = field(default_factory=list)
    runs: list[dict[str, Any]] = field(default_factory=list)
    nodes: list[dict[str, Any]] = field(default_factory=list)
    schedule: dict[str, Any] | None = None
    refusal: tuple[int, bytes] | None = None
    asked: list[str] = field(default_factory=list)
    tokens: list[str | None] = field(default_factory=list)

    def answer(self, path: str) -> tuple[int, bytes]:
        if self.refusal is not None:
            return self.refusal
        asked, _, query = path.partition("?")
        fleet = {"channel": "gossip", "nodes": self.nodes} if self.nodes and "fleet=true" in query else {}
        if asked.endswith("/schedule/why") and self.schedule is None:
            return 404, b'{"error": "there is nothing here"}'
        limit = int(dict(part.split("=") for part in query.split("&") if part).get("limit", 10**9))
        for ending, body in (
            ("/decisions", {"decisions": self.decisions, **fleet}),
            ("/runs", {"runs": self.runs[:limit]}),
            ("/schedule/why", self.schedule),
        ):
            if asked.endswith(ending):
                return 200, json.dumps(add_words(body)).encode()
        return 200, json.dumps(add_words(self.job)).encode()


def handler_for(served: FakeNode) -> type[http.server.BaseHTTPRequestHandler]:
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            served.asked.append(self.path)
            served.tokens.append(self.headers["Authorization"])
            status, body = served.answer(self.path)
            self.send_response(status)
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, format: str, *args: Any) -> None:
            """Suppress the request log, because the tests check stderr."""

    return Handler


def serving(server: socketserver.BaseServer) -> Iterator[None]:
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield
    finally:
        server.shutdown()
        server.server_close()
        thread.join()


@pytest.fixture
def served() -> Iterator[FakeNode]:
    canned = FakeNode()
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler_for(canned))
    canned.url = f"http://127.0.0.1:{server.server_port}"
    for _ in serving(server):
        yield canned


@pytest.fixture
def on_a_socket() -> Iterator[tuple[Path, FakeNode]]:
    canned = FakeNode()
    with tempfile.TemporaryDirectory(prefix="cw") as directory:
        path = Path(directory) / "web.sock"
        server = socketserver.ThreadingUnixStreamServer(str(path), handler_for(canned))
        for _ in serving(server):
            yield path, canned


def why(*arguments: str, wall: float = NEW_YEAR + 43_200) -> Result:
    result = CliRunner().invoke(why_command, list(arguments), obj=StoppedClock(wall))
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def test_every_reason_has_an_explanation() -> None:
    assert sorted(REASON_TEXTS) == sorted(reason.value for reason in Reason)


def test_a_followers_skip_may_have_run_and_names_the_node_to_ask(served: FakeNode) -> None:
    served.decisions = [
        decision("2026-01-01T03:00:00+00:00", "run", "leader", "r2"),
        decision(
            "2026-01-01T02:30:00+00:00", "skip", "not-leader", leader="node-b", expiry=NEW_YEAR + 0.5, quorate=True
        ),
    ]
    result = why("backup", "2026-01-01T03:30:00+01:00", "--url", served.url)
    assert result.exit_code == 0
    assert result.stdout.splitlines() == [
        "backup may have run at 2026-01-01 02:30 UTC: another node leads (not-leader).",
        "  node-a left it to node-b; ask that node",
    ]


def test_a_run_shows_its_outcome(served: FakeNode) -> None:
    served.decisions = [decision("2026-01-01T02:30:00+00:00", "run", "leader", "r1", deadline=5.25, boot=1.0)]
    served.runs = [ended("r1", "failure", "exit code 3")]
    result = why("backup", "02:30", "--url", served.url)
    assert result.stdout.splitlines() == [
        "backup failed at 2026-01-01 02:30 UTC: exit code 3.",
        "  run r1 on node-a, 1.5 s",
    ]


def test_the_retries_of_a_run_are_reported_with_it(served: FakeNode) -> None:
    due = "2026-01-01T02:30:00+00:00"
    served.decisions = [decision(due, "run", "leader", "r1")]
    served.runs = [
        ended("m1", "success"),
        ended("r2", "success", at=due, attempt=1),
        ended(None, "skipped", at=due),
        ended("r1", "failure", "exit code 3", at=due),
    ]
    result = why("backup", "02:30", "--url", served.url)
    assert result.stdout.splitlines() == [
        "backup ran ok at 2026-01-01 02:30 UTC.",
        "  run r1 on node-a, failed, 1.5 s, exit code 3",
        "  run r2 on node-a (retry 1), ok, 1.5 s",
    ]


def test_active_and_waiting_runs_are_shown(served: FakeNode) -> None:
    served.decisions = [decision("2026-01-01T02:30:00+00:00", "defer", "queued", "r2", behind="r1")]
    result = why("backup", "--url", served.url)
    assert result.stdout.startswith("backup is waiting, and was due at 2026-01-01 02:30 UTC: an earlier run is still")


def test_without_a_time_the_newest_decision_is_shown(served: FakeNode) -> None:
    served.decisions = [decision(None, "run", "manual"), decision("2026-01-01T02:30:00+00:00", "run", "leader")]
    result = why("backup", "--url", served.url)
    assert result.stdout.splitlines()[:2] == [
        "backup started at 2026-01-01 11:00 UTC: its result is not known here.",
        "  on node-a",
    ]


def test_a_manual_run_for_a_scheduled_time_names_that_time(served: FakeNode) -> None:
    served.decisions = [decision(None, "run", "manual", "r1")]
    served.runs = [ended("r1", "success", at="2026-01-01T02:30:00+00:00")]
    heading = why("backup", "--url", served.url).stdout.splitlines()[0]
    assert heading == "backup ran ok at 2026-01-01 02:30 UTC."


def test_a_time_of_day_means_today_in_the_zone_of_the_job(served: FakeNode) -> None:
    served.job["timezone"] = "Asia/Tokyo"
    served.decisions = [
        decision("2026-01-01T01:30:00+00:00", "run", "no-election"),  # 10:30 in Tokyo, today
        decision("2025-12-31T01:30:00+00:00", "skip", "paused"),
    ]
    result = why("backup", "10:30", "--url", served.url)
    assert result.exit_code == 0
    assert "at 2026-01-01 01:30 UTC" in result.stdout
    assert "paused" not in result.stdout


def test_an_ambiguous_time_of_day_matches_both_instants(served: FakeNode) -> None:
    served.job["timezone"] = "Europe/Berlin"
    served.decisions = [
        decision("2027-10-31T01:30:00+00:00", "run", "no-election", "second"),
        decision("2027-10-31T00:30:00+00:00", "run", "no-election", "first"),
    ]
    result = why("backup", "02:30", "--url", served.url, "--json", wall=1_824_980_400)  # noon of that day
    assert [row["run_id"] for row in json.loads(result.stdout)["decisions"]] == ["second", "first"]


def test_a_minute_holds_all_its_seconds_and_text_shows_ten_of_them(served: FakeNode) -> None:
    served.decisions = [decision(f"2026-01-01T02:30:{s:02}+00:00", "run", "leader") for s in reversed(range(60))]
    text = why("backup", "02:30", "--url", served.url).stdout
    listed = json.loads(why("backup", "02:30", "--url", served.url, "--json").stdout)
    one = why("backup", "02:30:07", "--url", served.url).stdout
    assert text.count("backup started at") == 10
    assert text.splitlines()[-1] == "and 50 earlier ones; --json shows all"
    assert len(listed["decisions"]) == 60
    assert one.startswith("backup started at 2026-01-01 02:30:07 UTC")


def test_a_missed_occurrence_matches_the_decision_that_covers_it(served: FakeNode) -> None:
    first, last = NEW_YEAR + 3600, NEW_YEAR + 7200
    served.decisions = [decision("2026-01-01T02:00:00+00:00", "skip", "late-resync", first=first, last=last)]
    result = why("backup", "01:30", "--url", served.url)
    assert "it was noticed too late" in result.stdout
    assert "from 2026-01-01 01:00 UTC to 2026-01-01 02:00 UTC" in result.stdout
    assert why("backup", "00:30", "--url", served.url).exit_code == 1


def test_json_has_the_decision_explanation_and_run(served: FakeNode) -> None:
    row = decision("2026-01-01T02:30:00+00:00", "run", "leader", "r1", fence=7)
    served.decisions, served.runs = [row], [ended("r1", "success")]
    result = why("backup", "02:30", "--url", served.url, "--json")
    assert json.loads(result.stdout) == {
        "job": "backup",
        "decisions": [{**row, "because": "this node leads", "runs": [ended("r1", "success") | {"word": "ok"}]}],
    }


def test_a_reason_of_a_newer_node_is_shown_as_it_is(served: FakeNode) -> None:
    served.decisions = [
        decision("2026-01-01T02:30:00+00:00", "vetoed", "moon-phase", expiry=1e300, depth=0.25, why=None)
    ]
    result = why("backup", "--url", served.url)
    assert "UTC: for a reason that this version of cronstable does not know (moon-phase)" in result.stdout


BEGINS = "2026-01-01T05:07:00+00:00"


@pytest.mark.parametrize(
    ("account", "answer"),
    [
        ({}, "may have run at 2026-01-01 02:00 UTC: no run or skip is recorded."),
        (
            {"history": {"reason": "trimmed", "begins": BEGINS, "text": "no older rows are kept"}},
            "for 2026-01-01 02:00 UTC is too old to check: its history begins at 2026-01-01 05:07 UTC; "
            "no older rows are kept.",
        ),
        (
            {"history": {"reason": "new", "begins": BEGINS, "text": "the job is new"}},
            "was not due at 2026-01-01 02:00 UTC: it was added later, at 2026-01-01 05:07 UTC.",
        ),
    ],
)
def test_only_the_account_rules_out_a_time_without_a_record(served: FakeNode, account, answer) -> None:
    served.job["jobs"] = [{"name": "backup", **account}]  # GET /audit gets the same answer.
    result = why("backup", "02:00", "--url", served.url)
    assert (result.exit_code, result.stderr) == (1, "")
    assert result.stdout == f"backup {answer}\nbackup is due next at 2026-01-01 12:01 UTC.\n"
    as_json = why("backup", "02:00", "--url", served.url, "--json")
    assert (as_json.exit_code, as_json.stdout, as_json.stderr) == (1, "", result.stdout)


def test_a_future_time_and_a_disabled_job_are_explained(served: FakeNode) -> None:
    ahead = why("backup", "13:00", "--url", served.url)
    assert ahead.stdout.startswith("2026-01-01 13:00 UTC is in the future.\nbackup is due next at")
    served.job = {"enabled": False, "timezone": None, "scheduled_in": None}
    disabled = why("backup", "--url", served.url)
    assert disabled.output == "backup is disabled.\n"
    assert (ahead.exit_code, disabled.exit_code) == (1, 1)


def test_a_broken_limit_comes_first(served: FakeNode) -> None:
    breach = {"check": "minRuntime", "since": None, "observed_seconds": 0.02, "threshold_seconds": 300}
    served.job["sla"] = {"thresholds": {}, "state": "late", "breaches": [breach]}
    served.decisions = [decision(None, "run", "manual")]
    first, _ = why("backup", "--url", served.url).stdout.split("\n", 1)
    assert first == "backup is late: its last success took only 20 ms, and `sla.minRuntimeSeconds` is 5 min."


@pytest.mark.parametrize(("at", "is_late"), [("11:59", True), ("12:01", False)])
def test_a_job_is_late_from_the_time_that_the_node_names(served: FakeNode, at: str, is_late: bool) -> None:
    served.job["sla"] = {"breaches": [], "late_at": f"2026-01-01T{at}:00+00:00", "late_text": "no success within 1 h"}
    served.decisions = [decision(None, "run", "manual")]
    said = why("backup", "--url", served.url).stdout
    assert said.startswith(f"backup is late since 2026-01-01 {at} UTC: no success within 1 h.\n") is is_late


def test_names_are_quoted_and_a_prefix_is_kept(served: FakeNode) -> None:
    served.decisions = [decision(None, "run", "manual")]
    assert why("a/b 50%", "--url", f"{served.url}/cron/").exit_code == 0
    assert served.asked[0] == "/cron/jobs/a%2Fb%2050%25?removed=true"


def test_a_unix_socket_is_asked_by_path_and_by_url(on_a_socket: tuple[Path, FakeNode]) -> None:
    path, served = on_a_socket
    served.decisions = [decision(None, "run", "manual")]
    assert why("backup", "--socket", str(path)).exit_code == 0
    assert why("backup", "--url", f"unix://{path}").exit_code == 0
    assert len(served.asked) == 8


def test_the_first_listener_of_a_configuration_is_asked(served: FakeNode, tmp_path: Path) -> None:
    served.decisions = [decision(None, "run", "manual")]
    config = tmp_path / "cronstable.yaml"
    everywhere = served.url.replace("127.0.0.1", "0.0.0.0")
    config.write_text(f"web: {{listen: ['{everywhere}', 'unix:///nowhere/at/all']}}\njobs: []\n")
    assert why("backup", "-c", str(config)).exit_code == 0
    config.write_text("jobs: []\n")
    without = why("backup", "-c", str(config))
    config.write_text("jobs: [{}]\n")
    broken = why("backup", "-c", str(config))
    assert (without.exit_code, broken.exit_code) == (1, 1)
    assert "has no web.listen" in without.stderr
    assert "cannot be used" in broken.stderr


@pytest.mark.parametrize(
    ("listen", "asked"),
    [
        ("http://0.0.0.0:8080", "127.0.0.1"),
        ("http://*:8080", "127.0.0.1"),
        ("https://[::]:8443", "::1"),
        ("http://cron-a:8080", "cron-a"),
    ],
)
def test_a_wildcard_address_is_contacted_on_loopback(listen: str, asked: str) -> None:
    assert create_client(listen).open(1.0).host == asked
    assert "*" not in create_client(listen).label


def test_the_token_of_a_file_is_sent_and_asked_for_when_it_is_missing(served: FakeNode, tmp_path: Path) -> None:
    served.decisions = [decision(None, "run", "manual")]
    token = tmp_path / "token"
    token.write_text("sesame\n")
    assert why("backup", "--url", served.url, "--token-file", str(token)).exit_code == 0
    assert set(served.tokens) == {"Bearer sesame"}
    served.refusal = (401, b'{"error": "a valid token is needed"}')
    refused = why("backup", "--url", served.url)
    assert refused.exit_code == 1
    assert refused.stderr == f"Error: {served.url}: a valid token is needed; --token-file names a file with a token\n"


@pytest.mark.parametrize("content", [b"", b"\n", b"\xff\xfe", b"two\nlines"])
def test_a_file_without_a_token_is_refused_before_anything_is_sent(
    served: FakeNode, tmp_path: Path, content: bytes
) -> None:
    token = tmp_path / "token"
    token.write_bytes(content)
    result = why("backup", "--url", served.url, "--token-file", str(token))
    missing = why("backup", "--url", served.url, "--token-file", str(tmp_path / "none"))
    assert (result.exit_code, missing.exit_code, served.asked) == (1, 1, [])
    assert f"the token file {token} holds" in result.stderr
    assert "cannot be read: No such file or directory" in missing.stderr


def test_a_request_that_is_too_long_names_the_limit(served: FakeNode) -> None:
    result = why("x" * 9000, "--url", served.url)
    assert (result.exit_code, served.asked) == (1, [])
    assert "a node accepts 8,190" in result.stderr


@pytest.mark.parametrize(
    ("refusal", "said"),
    [
        ((404, b'{"error": "there is no job \'backup\'"}'), "there is no job 'backup'"),
        ((503, b"{}"), "status 503"),
        ((200, b"hello"), "answers 200 without a JSON object: is this the API of cronstable 3?"),
        ((404, b"[]"), "answers 404 without a JSON object"),
        ((200, b'{"decisions": 1}'), "the answer has no decisions"),
        ((200, b'{"decisions": [{}]}'), "some decisions lack node"),
    ],
)
def test_a_malformed_response_gives_a_one_line_error(served: FakeNode, refusal: tuple[int, bytes], said: str) -> None:
    served.refusal = refusal
    result = why("backup", "--url", served.url)
    assert (result.exit_code, result.stdout) == (1, "")
    assert said in result.stderr
    assert result.stderr.count("\n") == 1


def test_an_unreachable_node_gives_a_one_line_error(tmp_path: Path) -> None:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{probe.getsockname()[1]}"
        gone = why("backup", "--url", url)
    missing = why("backup", "--socket", str(tmp_path / "none.sock"))
    assert (gone.exit_code, missing.exit_code) == (1, 1)
    assert gone.stderr == f"Error: {url} cannot be reached: [Errno 111] Connection refused; is the daemon running?\n"
    assert missing.stderr.endswith("No such file or directory; is the daemon running?\n")


def test_a_non_http_server_gives_a_one_line_error() -> None:
    class Nonsense(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.rfile.readline()
            self.wfile.write(b"220 mail.example.org\r\n")

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Nonsense)
    for _ in serving(server):
        result = why("backup", "--url", f"http://127.0.0.1:{server.server_address[1]}")
        assert result.exit_code == 1
        assert "cannot be reached: 220 mail.example.org" in result.stderr


@pytest.mark.parametrize(
    "arguments",
    [
        (),
        ("backup", "--url", "ftp://x"),
        ("backup", "--url", "http://x:port"),
        ("backup", "--url", "http://x", "--socket", "y"),
        ("backup", "25:00", "--url", "http://x"),
        ("backup", "soon", "--url", "http://x"),
        ("backup", "2026-02-30T02:30:00", "--url", "http://x"),
    ],
)
def test_wrong_usage_ends_with_2(arguments: tuple[str, ...]) -> None:
    result = why(*arguments)
    assert (result.exit_code, result.stdout) == (2, "")
    assert "Error: " in result.stderr


def test_a_missing_node_address_lists_the_options(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cronstable_daemon.cli.remote.node_options.DEFAULT_CONFIG", "/nowhere/at/all")
    result = why("backup")
    assert result.exit_code == 2
    assert "which node? --url http://HOST:PORT, --socket PATH, -c CONFIG, or CRONSTABLE_URL" in result.stderr


def test_why_is_a_registered_command(capsys: pytest.CaptureFixture[str], served: FakeNode) -> None:
    served.decisions = [decision("2026-01-01T02:30:00+00:00", "run", "leader")]
    assert run_cli(["why", "backup", "2026-01-01T02:30:00Z", "--url", served.url]) == 0
    assert "on node-a" in capsys.readouterr().out


# -- the whole fleet --------------------------------------------------------------------------------------------------


def asked(name: str | None, problem: str | None = None, *, this: bool = False, host: str = "b:1") -> dict[str, Any]:
    count = 0 if problem else 1
    return {
        "node": name,
        "host": None if this else host,
        "self": this,
        "answered": problem is None,
        "count": count,
        "problem": problem,
    }


def test_decisions_are_grouped_by_time_and_unresponsive_nodes_listed(served: FakeNode) -> None:
    due = "2026-01-01T02:30:00+00:00"
    served.nodes = [
        asked("node-a", this=True),
        asked("node-b"),
        asked("node-c", "no answer in time"),
        asked("node-d"),
        asked(None, "not in contact", host="e:1"),
    ]
    served.decisions = [
        {**decision(due, "run", "leader", "r1"), "node": "node-b"},
        decision(due, "skip", "not-leader", leader="node-b"),
        decision("2026-01-01T02:00:00+00:00", "skip", "not-leader", leader="node-z"),
        {**decision("2026-01-01T01:00:00+00:00", "skip", "not-leader"), "node": "node-d"},
    ]
    served.runs = [ended("r1", "success", at=due)]
    for arguments in (("backup", "02:30"), ("backup",)):
        assert why(*arguments, "--url", served.url).stdout.splitlines() == [
            "backup ran ok at 2026-01-01 02:30 UTC.",
            "  run r1 on node-b, 1.5 s",
            "No answer from node-c: no answer in time",
            "No answer from e:1: not in contact",
        ]
    assert (
        "  node-a left it to node-z; ask that node" in why("backup", "02:00", "--url", served.url).stdout.splitlines()
    )
    printed = json.loads(why("backup", "02:30", "--url", served.url, "--json").stdout)
    assert [(row["node"], len(row["runs"])) for row in printed["decisions"]] == [("node-b", 0), ("node-a", 1)]
    assert (printed["channel"], printed["nodes"]) == ("gossip", served.nodes)


def test_the_full_run_history_is_fetched_only_if_needed(served: FakeNode) -> None:
    times = [f"2026-01-01T{11 - n // 60:02}:{59 - n % 60:02}:00+00:00" for n in range(300)]
    served.decisions = [decision(at, "run", "leader", f"r{n}") for n, at in enumerate(times)]
    served.runs = [ended(f"r{n}", "success", at=at) for n, at in enumerate(times)]
    assert "  run r7 on node-a, 1.5 s\n" in why("backup", "11:52", "--url", served.url).stdout
    assert [path for path in served.asked if "/runs" in path] == ["/jobs/backup/runs?limit=100"]
    assert "  run r299 on node-a, 1.5 s\n" in why("backup", "07:00", "--url", served.url).stdout
    assert [path for path in served.asked if "/runs" in path][-1] == "/jobs/backup/runs?limit=10000"


# -- a time that was not due ------------------------------------------------------------------------------------------


def scheduled(**changes: Any) -> dict[str, Any]:
    return {
        "job": "backup",
        "schedule": "30 2 * * 1",
        "words": "at 02:30 on Mondays",
        "timezone": "UTC",
        "at": "2026-01-01T02:00:00+00:00",
        "local": "2026-01-01T02:00:00+00:00",
        "fires": False,
        "mark": "none",
        "columns": {"second": True, "minute": False, "hour": True, "day": False, "month": True, "year": True},
        "previous": {"at": "2025-12-29T02:30:00+00:00", "local": "2025-12-29T02:30:00+00:00", "mark": "none"},
        "next": None,
        **changes,
    }


def test_a_time_not_due_shows_the_schedule_and_adjacent_occurrences(served: FakeNode) -> None:
    served.schedule = scheduled()
    result = why("a&b", "02:00", "--url", served.url)
    assert (result.exit_code, result.stderr) == (0, "")
    assert result.stdout.splitlines() == [
        "a&b was not due at 2026-01-01 02:00 UTC, by its present schedule: at 02:30 on Mondays, UTC.",
        "  due before: 2025-12-29 02:30 UTC",
        "  due after: never",
    ]
    assert served.asked[-1] == "/schedule/why?job=a%26b&at=2026-01-01T02:00:00Z"
    printed = json.loads(why("a&b", "02:00", "--url", served.url, "--json").stdout)
    assert printed == {"job": "a&b", "decisions": [], "schedule": served.schedule}


@pytest.mark.parametrize(
    "changes",
    [
        {"fires": True},
        {"next": {"at": "2026-01-01T02:00:30+00:00", "local": "x", "mark": "none"}},
        {"fires": None},
    ],
    ids=["due", "due within the minute", "another API"],
)
def test_a_forgotten_occurrence_is_not_reported_as_not_due(served: FakeNode, changes: dict[str, Any]) -> None:
    served.schedule = scheduled(**changes)
    result = why("backup", "02:00", "--url", served.url)
    assert result.exit_code == 1
    assert result.stdout.startswith("backup may have run at 2026-01-01 02:00 UTC")


def test_the_schedule_is_not_queried_for_a_future_time(served: FakeNode) -> None:
    served.schedule = scheduled()
    assert "is in the future" in why("backup", "13:00", "--url", served.url).stdout


def test_a_time_in_a_dst_gap_is_explained(served: FakeNode) -> None:
    moved = {"at": "2026-03-29T01:00:00+00:00", "local": "2026-03-29T03:00:00+02:00", "mark": "moved"}
    served.job["timezone"] = "Europe/Berlin"
    served.schedule = scheduled(next=moved, timezone="Europe/Berlin", columns={"minute": False}, fires=True)
    served.decisions = [decision("2026-03-29T00:30:00+00:00", "run", "leader")]  # 01:30: not what is asked about
    noon = 1_774_778_400
    result = why("backup", "02:30", "--url", served.url, wall=noon)
    assert result.stdout.splitlines()[::2] == [
        "backup was not due at 02:30: clocks go forward on that day and skip this time.",
        "  due after: 2026-03-29 01:00 UTC (clocks go forward: moved to the end of the gap)",
    ]
    served.schedule = scheduled()
    with_offset = why("backup", "2026-03-29T02:30:00+01:00", "--url", served.url, wall=noon)
    assert "clocks go forward on that day and skip this time" in with_offset.stdout
    elsewhere = why("backup", "2026-03-29T02:30:00Z", "--url", served.url, wall=noon)
    assert "skip this time" not in elsewhere.stdout


GAP = {
    **ended(None, "skipped", at="2026-01-01T02:00:00+00:00"),
    "skip_reason": "outside-window",
    "skipped_until": "2026-01-01T05:00:00+00:00",
    "skipped_count": 4,
    "finished_at": "2026-01-01T06:10:00+00:00",
    "node": "node-b",
}


@pytest.mark.parametrize("follower", [False, True])
@pytest.mark.parametrize("hour", [2, 3, 5])
def test_the_history_answers_for_a_time_in_a_gap(served: FakeNode, hour: int, follower: bool) -> None:
    at = f"2026-01-01T0{hour}:00:00"
    served.decisions = [decision(f"{at}+00:00", "skip", "not-leader")] * follower
    served.runs = [ended(f"r{n}", "success", at="2026-01-01T07:00:00+00:00") for n in range(120 * (not follower))]
    served.runs.append(GAP)
    result = why("job", f"{at}Z", "--url", served.url)
    assert result.exit_code == 0
    assert result.output.splitlines() == [
        f"job was missed at 2026-01-01 0{hour}:00 UTC: {Reason.OUTSIDE_WINDOW.clause} (outside-window).",
        "  one of the 4 occurrences from 2026-01-01 02:00 UTC to 2026-01-01 05:00 UTC",
    ]
    *own, row = json.loads(why("job", f"{at}Z", "--url", served.url, "--json").output)["decisions"]
    assert [row["reason"] for row in own] == ["not-leader"] * follower
    assert (row["verdict"], row["reason"], row["source"]) == ("skip", "outside-window", "history")


def test_a_gap_older_than_the_first_page_outranks_a_followers_decision(served: FakeNode) -> None:
    served.decisions = [decision("2026-01-01T03:00:00+00:00", "skip", "not-leader")]
    served.runs = [*(ended(f"r{n}", "success", at="2026-01-01T07:00:00+00:00") for n in range(120)), GAP]
    assert "(outside-window)" in why("job", "03:00", "--url", served.url).output


def test_a_skip_on_the_first_page_does_not_hide_an_older_gap(served: FakeNode) -> None:
    later = "2026-01-01T08:00:00+00:00"
    skip = {**GAP, "scheduled_at": later, "skipped_until": later, "finished_at": later}
    served.decisions = [decision("2026-01-01T03:00:00+00:00", "skip", "not-leader")]
    served.runs = [skip, *(ended(f"r{n}", "success", at="2026-01-01T07:00:00+00:00") for n in range(120)), GAP]
    assert "(outside-window)" in why("job", "03:00", "--url", served.url).output


def test_the_node_that_recorded_a_gap_shows_it_once(served: FakeNode) -> None:
    own = decision(GAP["skipped_until"], "skip", "outside-window", first=NEW_YEAR + 7200, count=4)
    served.decisions, served.runs = [{**own, "node": "node-b"}], [GAP]
    output = why("job", "03:00", "--url", served.url).output
    assert (output.startswith("job was missed at 2026-01-01 03:00 UTC"), output.count("missed")) == (True, 1)


def test_a_time_after_a_gap_is_not_explained_by_it(served: FakeNode) -> None:
    served.runs = [GAP]
    assert "no run or skip is recorded" in why("job", "2026-01-01T05:00:01Z", "--url", served.url).output


@pytest.mark.parametrize(("policy", "skips"), [("Leader", 0), ("EveryNode", 1)])
def test_a_run_outranks_the_gap_around_it(served: FakeNode, policy: str, skips: int) -> None:
    served.job["clusterPolicy"] = policy
    run = {**ended("r1", "success", at="2026-01-01T03:00:00+00:00"), "node": "node-c"}
    served.runs = [GAP, {**run, "started_at": "2026-01-01T03:00:01+00:00"}]
    output = why("job", "03:00", "--url", served.url).output
    assert "  run r1 on node-c, 1.5 s\n" in output
    assert output.count("missed") == skips


def test_a_time_between_the_occurrences_of_a_gap_shows_the_schedule_and_the_gap(served: FakeNode) -> None:
    served.runs, served.schedule = [GAP], {"fires": False, "schedule": "0 * * * *"}
    output = why("job", "03:30", "--url", served.url).output
    assert "was not due" in output
    assert "around that time: missed: " in output


# -- the cluster's verdict --------------------------------------------------------------------------------------------

DUE = "2026-01-01T02:30:00+00:00"


def stored(run_id, outcome, node="node-b", *, at=DUE, began="02:30:01", attempt=0, **fields):
    times = dict.fromkeys(("started_at", "finished_at"), f"2026-01-01T{began}+00:00")
    return {**ended(run_id, outcome, at=at, attempt=attempt), "node": node, **times, **fields}


@pytest.mark.parametrize("when", [(), ("02:30",)])
@pytest.mark.parametrize("follower", [False, True], ids=["after a restart", "on a follower"])
def test_the_stored_run_and_its_retries_come_first(served, follower, when):
    served.decisions = [decision(DUE, "skip", "not-leader", leader="node-b")] * follower
    served.runs = [stored("r2", "failure", "node-c", began="02:31:00", attempt=1), stored("r1", "failure")]
    served.job["running_on"] = [{"node": "node-b", "run_id": "r3", "scheduled_at": DUE, "attempt": 2}]
    assert why("backup", *when, "--url", served.url).output.splitlines() == [
        "backup is running, and was due at 2026-01-01 02:30 UTC.",
        "  run r1 on node-b, failed, 1.5 s",
        "  run r2 on node-c (retry 1) at 2026-01-01 02:31 UTC, failed, 1.5 s",
        "  run r3 on node-b (retry 2), running",
    ]
    rows = json.loads(why("backup", *when, "--url", served.url, "--json").output)["decisions"]
    assert [(row["verdict"], row["node"]) for row in rows] == [*[("skip", "node-a")] * follower, ("run", "node-b")]


def test_the_latest_run_may_be_a_manual_one_on_another_node(served):
    served.decisions = [decision(DUE, "skip", "not-leader")]
    served.runs = [stored("m1", "success", "node-c", at=None, began="04:00:00", trigger="manual", started_by="ops")]
    assert why("backup", "--url", served.url).output.splitlines() == [
        "backup ran ok at 2026-01-01 04:00 UTC.",
        "  run m1 on node-c (by ops), 1.5 s",
    ]


def test_a_skip_from_the_history_is_marked_as_missed_in_json(served):
    served.runs = [GAP]
    (found,) = json.loads(why("job", "03:00", "--json", "--url", served.url).output)["decisions"]
    assert (found["verdict"], found["missed"]) == ("skip", True)


def test_a_provisional_skip_is_not_missed_if_another_node_ran_the_occurrence(served):
    served.runs = [stored("r1", "success")]
    served.decisions = [{**decision(served.runs[0]["scheduled_at"], "skip", "late-resync"), "provisional": True}]
    output = why("job", "--url", served.url).output
    assert output == "job ran ok at 2026-01-01 02:30 UTC.\n  run r1 on node-b, 1.5 s\n"


def test_a_repeat_does_not_hide_why_the_occurrence_was_skipped(served):
    repeat = stored("m1", "success", began="09:00:00", trigger="manual")
    served.runs = [repeat, stored(None, "skipped", skip_reason="paused")]
    lines = why("backup", "02:30", "--url", served.url).output.splitlines()
    assert lines == [
        "backup ran ok at 2026-01-01 02:30 UTC.",
        "  at first skipped: the job is paused (paused)",
        "  run m1 on node-b (by hand) at 2026-01-01 09:00 UTC, 1.5 s",
    ]


def test_a_repeat_on_the_first_page_does_not_end_the_search(served):
    later = [stored(f"m{n}", "success", at="2026-01-01T01:00:00+00:00", began="09:00:00") for n in range(100)]
    served.runs = [*later, stored("r1", "failure")]
    assert "failed at 2026-01-01 02:30 UTC.\n  run r1 " in why("backup", "02:30", "--url", served.url).output


def test_each_node_has_its_own_runs_of_an_every_node_job(served):
    served.job["clusterPolicy"] = "EveryNode"
    served.decisions = [decision(DUE, "run", "every-node", "a1")]
    served.runs = [stored("b2", "success", attempt=1), stored("b1", "failure"), stored("a1", "success", "node-a")]
    lines = why("backup", "--url", served.url).output.splitlines()
    assert lines == [
        "backup ran ok at 2026-01-01 02:30 UTC on node-a.",
        "  run a1 on node-a, 1.5 s",
        "backup ran ok at 2026-01-01 02:30 UTC on node-b.",
        "  run b1 on node-b, failed, 1.5 s",
        "  run b2 on node-b (retry 1), ok, 1.5 s",
    ]


DOUBT = {"skip_reason": "fate-unknown", "skip_detail": "the store went back in time"}
DISMISSAL = {"skip_reason": "dismissed", "skip_detail": "not installed yet", "started_by": "admin", "began": "05:00:00"}
FAILED = stored("r1", "failure", fail_reason="exit 127")
DISMISSED = "failed at 2026-01-01 02:30 UTC: exit 127. It was dismissed by admin: not installed yet."


@pytest.mark.parametrize("when", [(), ("02:30",)])
@pytest.mark.parametrize(
    ("rows", "answer"),
    [
        ([stored(None, "skipped", **DOUBT)], "may have run at 2026-01-01 02:30 UTC: the store went back"),
        ([stored(None, "skipped", attempt=1, **DOUBT), FAILED], "may have run at"),
        ([stored(None, "skipped", skip_reason="downtime"), stored(None, "skipped", **DOUBT)], "may have run at"),
        ([stored(None, "skipped", skip_reason="no-quorum")], "may have run at"),
        (
            [stored("r1", "unknown", fail_reason="interrupted")],
            "was interrupted in its run of 2026-01-01 02:30 UTC: its node went down, and the run has no known result.",
        ),
        ([stored(None, "skipped", skip_reason="not-admitted", skip_detail="export failed")], "was blocked at"),
        ([stored(None, "skipped", **DISMISSAL), FAILED], DISMISSED),
        ([stored(None, "skipped", at=None, **DISMISSAL), FAILED], DISMISSED),
        ([stored("m1", "success", params={"REGION": "us"}), FAILED], "failed at"),
    ],
)
def test_the_first_line_says_what_became_of_the_night(served, rows, answer, when):
    served.runs = rows
    assert why("backup", *when, "--url", served.url).stdout.startswith(f"backup {answer}")


@pytest.mark.parametrize(("first", "has_repair"), [(DUE, True), ("2026-01-01T01:00:00+00:00", False)])
def test_a_failure_has_its_error_line_and_ends_with_a_command(served, first, has_repair):
    served.runs = [FAILED]
    repair = {"job": "backup", "here": True, "command": "cronstable rerun backup"}
    series = {"job": "backup", "node": None, "first": first, "last": first, "count": 1, "repair": repair}
    served.job |= {"to_repair": 1, "undone": [series], "error_line": "not found"}  # It answers all other routes.
    lines = why("backup", "--url", served.url).stdout.splitlines()
    assert lines[0] == "backup failed at 2026-01-01 02:30 UTC: not found (exit 127)."
    last = (
        "To repair: cronstable rerun"
        if has_repair
        else "backup has 1 to repair. To list that: cronstable audit --to-repair"
    )
    assert lines[2:] == [f"{last} backup --url {served.url}"]


def test_a_node_that_sees_only_its_own_runs_says_so(served):
    served.job["runs_source"] = "none"
    served.decisions = [decision(DUE, "skip", "not-leader", leader="node-b")]
    assert "The nodes share no history" in why("backup", "--url", served.url).output


def exclude(served: FakeNode, at: str) -> None:
    by = [{"calendar": "bank", "label": "New Year\x1b", "span": at[:10]}]
    served.job |= {"schedule": "0 9 * * * except bank"}
    served.schedule = {"fires": False, "columns": {"hour": False}, "next": None, "previous": None}
    served.schedule |= {key: {"at": at, "by": by} for key in ("excluded", "previous_excluded")}


@pytest.mark.parametrize(
    ("when", "at"),
    [
        (["2026-01-01"], "2026-01-01T09:00:00Z"),
        (["09:00"], "2026-01-01T09:00:00Z"),
        (["2027-01-01T09:00:00Z"], "2027-01-01T09:00:00Z"),
        ([], "2026-01-01T09:00:00Z"),
    ],
)
def test_an_excluded_time_names_the_calendar_and_the_holiday(served: FakeNode, when: list[str], at: str) -> None:
    exclude(served, at)
    result = why("a", *when, "--url", served.url)
    assert (result.exit_code, "\x1b" in result.stdout) == (0, False)
    assert result.stdout.startswith(f"a is not due at {at[:10]} 09:00 UTC: the calendar bank excludes New Year")


def test_an_exclusion_before_the_last_decision_is_not_the_latest(served: FakeNode) -> None:
    exclude(served, "2026-01-01T09:00:00Z")
    served.decisions = [decision("2026-01-01T10:00:00+00:00", "skip", "paused")]
    assert "excludes" not in why("a", "--url", served.url).stdout
