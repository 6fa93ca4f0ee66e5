"""The operator commands against a real daemon that requires tokens."""

import json
import os
import pkgutil
import pty
import select
import signal
import subprocess
import sys
import time
from datetime import UTC, datetime, timedelta
from typing import Any

import click
import pytest
import yaml

from cronstable_daemon.cli.main import run
from cronstable_daemon.cli.registry import COMMANDS
from cronstable_daemon.cli.remote import logs
from tests.integration.daemon import DEADLINE, Daemon

pytestmark = pytest.mark.integration

NO_CHANGE = "no job would change; other sections, such as `web` and `cluster`, are not compared"

JOBS: list[dict[str, Any]] = [
    {
        "name": "good",
        "command": "echo one; echo two >&2",
        "captureStdout": True,
        "failsWhen": {"producesStdout": False, "producesStderr": False},
        "environment": [{"key": "MODE", "value": "1234"}],
    },
    {
        "name": "bad job/1",
        "command": "exit 3",
        "onFailure": {
            "report": {
                "mail": {
                    "from": "a@example.org",
                    "to": "b@example.org",
                    "smtpHost": "127.0.0.1",
                    "smtpPort": 1,
                    "password": {"value": "sesame"},
                }
            }
        },
    },
    {"name": "chatty", "command": "while :; do echo word; sleep 0.1; done", "captureStdout": True},
    {"name": "ticker", "command": "echo tick", "captureStdout": True, "schedule": "* * * * * * *"},
]


class GuardedDaemon(Daemon):
    """A daemon with three tokens. With ``environ``, a command finds it and the first token."""

    def __init__(self, directory):
        super().__init__(directory)
        (token := directory / "token").write_text("letmein\n", encoding="utf-8")
        tokens = [
            {"fromFile": str(token), "scopes": ["control"], "label": "ops"},
            {"value": "look", "scopes": ["view"], "label": "wall"},
            {"value": "team", "scopes": ["control"], "label": "team", "jobs": ["good"]},
        ]
        self.write({"jobs": [{"schedule": "@yearly", **job} for job in JOBS], "web": {"authTokens": tokens}})
        kept = {key: value for key, value in os.environ.items() if not key.startswith(("CRONSTABLE_", "_CRONSTABLE"))}
        self.environ = {**kept, "CRONSTABLE_URL": self.url, "CRONSTABLE_TOKEN_FILE": str(token)}

    def command(self, *words):
        return [sys.executable, "-m", "cronstable", *words]


@pytest.fixture(scope="module")
def daemon(tmp_path_factory):
    with GuardedDaemon(tmp_path_factory.mktemp("d")) as daemon:
        yield daemon.start()


@pytest.fixture
def cronstable(daemon, capsys, monkeypatch):
    """Run a command in this process and return its exit code, stdout and stderr."""
    for name in ("CRONSTABLE_URL", "CRONSTABLE_TOKEN", "CRONSTABLE_TOKEN_FILE"):
        monkeypatch.delenv(name, raising=False)
    for name, value in daemon.environ.items():
        if name.startswith("CRONSTABLE_"):
            monkeypatch.setenv(name, value)

    def typed(*words):
        code = run(words)
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return typed


def test_the_jobs_are_listed_and_picked_by_pattern(cronstable):
    code, out, _ = cronstable("list")
    assert code == 0
    assert [line.split("  ")[0] for line in out.splitlines()] == ["JOB", "good", "bad job/1", "chatty", "ticker"]
    assert "every second" in out
    assert [row["name"] for row in json.loads(cronstable("list", "*o*", "--json")[1])] == ["good", "bad job/1"]
    assert cronstable("list", "nope") == (1, "", "Error: no job is called 'nope'\n")


def test_run_wait_exits_with_the_outcome_of_the_run(cronstable):
    code, out, err = cronstable("run", "good", "--wait")
    assert code == 0
    assert out.startswith("good: ok in ")
    assert err.startswith("started good, run ")
    code, out, _ = cronstable("run", "bad job/1", "--wait", "--json")
    assert (code, json.loads(out)["exit_code"]) == (1, 3)
    code, out, _ = cronstable("runs", "bad job/1", "-n", "1")
    assert code == 0
    assert "exit 3" in out.splitlines()[2]
    code, out, _ = cronstable("status")
    # A warning about the undelivered mail may precede the table.
    assert (code, out.partition("\nSTATE ")[2].splitlines()[1].split()[0]) == (
        0,
        "failed",
    )  # the failing ones come first
    assert cronstable("run", "nope")[0] == 1


def test_logs_prints_a_finished_run_to_stdout_and_stderr(cronstable, monkeypatch):
    # Simulate a busy node that stalls in the middle of the log.
    monkeypatch.setattr(logs, "IDLE_TIMEOUT", 1e-6)
    cronstable("run", "good", "--wait")
    assert cronstable("logs", "good") == (0, "one\n", "two\n")
    lines = [json.loads(line) for line in cronstable("logs", "good", "--json")[1].splitlines()]
    assert sorted((line["stream"], line["line"]) for line in lines) == [("stderr", "two"), ("stdout", "one")]


def test_logs_of_an_endless_run_stops_at_the_time_of_the_request(cronstable):
    assert cronstable("run", "chatty")[0] == 0
    code, out, deadline = 0, "", time.monotonic() + DEADLINE
    while code == 0 and not out:  # there may be no output yet
        assert time.monotonic() < deadline
        code, out, _ = cronstable("logs", "chatty")
    assert (code, set(out.splitlines())) == (0, {"word"})
    assert cronstable("cancel", "chatty")[1] == "cancelled chatty: 1 run\n"
    code, _, err = cronstable("cancel", "good")
    assert code == 1
    assert err.endswith("Error: good is not running\n")


def test_logs_follow_continues_with_later_runs_until_ctrl_c(daemon, cronstable):
    assert cronstable("status")[0] == 0
    follow = subprocess.Popen(
        daemon.command("logs", "-f", "ticker"), stdout=subprocess.PIPE, env=daemon.environ, text=True
    )
    assert follow.stdout is not None
    assert [follow.stdout.readline() for _ in range(3)] == ["tick\n"] * 3  # each line is another run
    follow.send_signal(signal.SIGINT)
    assert follow.wait(DEADLINE) == 130
    follow.stdout.close()


def test_pause_sets_an_end_and_note_and_resume_clears_it(cronstable):
    assert cronstable("pause", "good", "--for", "2h", "--note", "disk is full")[1].startswith("paused good until 20")
    assert "disk is full" in cronstable("status", "good")[1]
    assert cronstable("resume", "good")[1] == "resumed good\n"
    assert json.loads(cronstable("status", "good", "--json")[1])["jobs"][0]["paused"] is None
    assert cronstable("pause", "good", "--until", "2000-01-01T00:00:00Z")[0] == 1
    assert cronstable("pause", "good", "--until", "2099-02-30 00:00")[0] == 2
    tomorrow = f"{datetime.now(UTC) + timedelta(days=1):%F}"
    assert f"until {tomorrow} 09:30 UTC" in cronstable("pause", "good", "--until", f"{tomorrow} 9:30")[1]
    assert cronstable("resume", "good")[0] == 0
    assert cronstable("pause", "good", "--for", "1h", "--until", "2099-01-01T00:00:00Z")[0] == 2


def test_pause_and_resume_take_names_patterns_and_all(cronstable):
    def list_paused():
        return {job["name"] for job in json.loads(cronstable("list", "--json")[1]) if job["paused"]}

    assert cronstable("pause", "good", "bad job*", "--strict")[1].startswith("paused 2 jobs until 20")
    assert list_paused() == {"good", "bad job/1"}
    assert cronstable("resume", "good", "nothing*")[0] == 1
    assert cronstable("resume", "go?d")[:2] == (0, "resumed 1 job\n")
    assert list_paused() == {"bad job/1"}
    assert cronstable("resume", "--all")[0] == 0
    assert not list_paused()
    for wrong in [(), ("good", "--all"), ("--all", "--until", "23:00")]:
        assert cronstable("pause", *wrong)[0] == 2


def test_a_single_daemon_cannot_be_drained(cronstable):
    code, _, error = cronstable("drain")
    assert (code, "no election" in error) == (1, True)
    assert cronstable("undrain")[0] == 0


def test_a_pause_ends_at_a_time_of_day(cronstable):
    assert " 23:00 UTC\n" in cronstable("pause", "good", "--until", "23:00")[1]
    assert " 23:00 +0900\n" in cronstable("pause", "good", "--until", "23:00+09:00")[1]
    assert cronstable("resume", "good")[0] == 0


def test_run_ids_can_be_abbreviated(daemon, cronstable):
    # Two of 17 hexadecimal IDs share their first digit.
    start = ("--json", "--socket", str(daemon.socket), "run", "good", "--wait")
    ids = [json.loads(cronstable(*start)[1])["run_id"] for _ in range(17)]
    assert cronstable("logs", "good", "--run", ids[-1][:9]) == (0, "one\n", "two\n")
    digits = [run_id[0] for run_id in ids]
    for given, says in [(max(digits, key=digits.count), "give more"), ("zz", "unknown run"), ("0" * 16, "unknown run")]:
        code, _, err = cronstable("logs", "good", "--run", given)
        assert code == 1
        assert says in err


def test_diff_shows_what_a_reload_would_change(daemon, cronstable, tmp_path, monkeypatch):
    assert cronstable("diff", str(daemon.config)) == (0, f"{NO_CHANGE}\n", "")
    other = tmp_path / "other.yaml"
    mail: dict[str, Any] = {"from": "a@example.org", "to": "b@example.org", "smtpHost": "127.0.0.1"}
    mail |= {"smtpPort": 1, "password": {"value": "other"}}
    jobs = [
        {"schedule": "@yearly", **JOBS[0], "command": "echo other", "environment": [{"key": "MODE", "value": "9999"}]},
        {"schedule": "@yearly", **JOBS[1], "onFailure": {"report": {"mail": {**mail, "subject": "gone wrong"}}}},
        {"name": "new", "command": "true", "schedule": "@daily"},
    ]
    other.write_text(yaml.safe_dump({"jobs": jobs}, sort_keys=False), encoding="utf-8")
    lines = [line.strip() for line in other.read_text(encoding="utf-8").splitlines()]

    def at(text):
        return f"  [{other}:{lines.index(text) + 1}]"

    common = [
        "- chatty",
        "- ticker",
        f"+ new{at('- name: new')}",
        "~ good",
        f"    command: echo one; echo two >&2 -> echo other{at('command: echo other')}",
    ]
    mailed = f"    onFailure.report.mail.subject: (none) -> gone wrong{at('subject: gone wrong')}"
    code, out, _ = cronstable("diff", str(other))
    assert (code, out.splitlines()) == (
        3,
        [
            *common,
            f"    environment: a hidden value changes{at('environment:')}",
            "~ bad job/1",
            mailed,
            f"    onFailure: a hidden value changes{at('onFailure:')}",
        ],
    )
    whole = json.loads(cronstable("diff", str(other), "--json")[1])
    assert (whole["added"], whole["untold"]) == (["new"], {})
    assert whole["changed"]["good"]["command"] == {
        "old": "echo one; echo two >&2",
        "new": "echo other",
        "file": str(other),
        "line": lines.index("command: echo other") + 1,
    }
    monkeypatch.delenv("CRONSTABLE_TOKEN_FILE")
    monkeypatch.setenv("CRONSTABLE_TOKEN", "look")
    code, out, _ = cronstable("diff", str(other))
    not_compared = "not compared: hidden values of 2 jobs under environment, onFailure"
    assert (code, out.splitlines()) == (3, [*common, "~ bad job/1", mailed, not_compared])
    code, out, _ = cronstable("diff", str(daemon.config))
    assert (code, out.splitlines()) == (0, [NO_CHANGE, not_compared])
    other.write_text("jobs: 3\n", encoding="utf-8")
    assert cronstable("diff", str(other))[0] == 1


def test_a_denied_request_names_the_missing_permission(cronstable, monkeypatch):
    monkeypatch.delenv("CRONSTABLE_TOKEN_FILE")
    code, _, err = cronstable("list")
    assert code == 1
    assert "a valid token is needed; --token-file names a file with a token" in err
    monkeypatch.setenv("CRONSTABLE_TOKEN", "look")
    assert cronstable("list")[0] == 0
    code, _, err = cronstable("run", "good")
    assert code == 1
    assert "token 'wall' lacks the scope 'control'" in err


def test_no_command_takes_a_token_on_its_command_line(cronstable):
    code, _, err = cronstable("list", "--token", "letmein")
    assert code == 2
    assert "--token-file" in err


def test_status_watch_refreshes_on_a_terminal(daemon, cronstable):
    assert cronstable("status")[0] == 0
    ours, theirs = pty.openpty()
    command = daemon.command("status", "--watch", "--interval", "0.5")
    process = subprocess.Popen(command, stdout=theirs, stderr=theirs, env={**daemon.environ, "TERM": "xterm"})
    os.close(theirs)
    try:
        seen, deadline = "", time.monotonic() + DEADLINE
        while seen.count("ticker") < 2:
            assert time.monotonic() < deadline, seen
            if select.select([ours], [], [], 1.0)[0]:
                seen += os.read(ours, 65536).decode("utf-8", "replace")
        assert "\x1b[" in seen
        process.send_signal(signal.SIGINT)
        assert process.wait(DEADLINE) == 130
    finally:
        os.close(ours)
        if process.poll() is None:
            process.kill()
            process.wait(DEADLINE)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("cronstable re", {"rerun", "resume"}),
        ("cronstable pause --n", {"--note"}),
        ("cronstable run ", {"good", "bad job/1", "chatty", "ticker"}),
        ("cronstable next ch", {"chatty"}),
        ("cronstable logs -f ch", {"chatty"}),
        ("cronstable completion f", {"fish"}),
    ],
)
def test_commands_options_and_jobs_are_completed(line, expected, cronstable, monkeypatch):
    monkeypatch.setenv("_CRONSTABLE_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_LINE", line)
    monkeypatch.setenv("COMP_WORDBREAKS", " ")
    code, out, _ = cronstable()
    assert code == 0
    assert {line.partition(",")[2] for line in out.splitlines()} == expected


def test_without_a_daemon_the_names_come_from_the_configuration(daemon, cronstable, monkeypatch):
    monkeypatch.setenv("CRONSTABLE_URL", "http://127.0.0.1:9")
    assert cronstable("list")[0] == 1
    monkeypatch.setenv("_CRONSTABLE_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_LINE", f"cronstable run -c {daemon.config} goo")
    monkeypatch.setenv("COMP_WORDBREAKS", " ")
    assert cronstable()[1] == "plain,good\n"


WITH_A_JOB = {
    **dict.fromkeys(("status", "list", "audit", "runs", "logs", "why", "next", "calendar", "actions"), ""),
    **dict.fromkeys(("run", "rerun", "cancel", "pause", "resume", "mute", "unmute"), ""),
    "backfill": "--from 2025-01-01 --to 2025-01-02",
    "dismiss": "--reason lost",
}
"""The commands that ask a node about a job, with their required options."""
OTHER_FORMS = (
    *("audit --to-repair", "audit --without", "rerun --to-repair", "logs --grep x", "logs --run 1234", "logs -f"),
    *(f"{command} good" for command in ("audit", "status", "list", "runs", "pause", "rerun")),
    *("run --wait", "dismiss --reason x --scheduled-at 00:00"),
)


def test_the_table_has_each_command_that_takes_a_job():
    def takes_job(command):
        arguments = [each for each in command.params if isinstance(each, click.Argument)]
        return any("JOB" in (each.metavar or each.name.upper()) or each.type.name == "job" for each in arguments)

    found = {name for name, each in COMMANDS.items() if takes_job(pkgutil.resolve_name(each.target))}
    assert found == {*WITH_A_JOB, "try", "explain", "test-alert"}


@pytest.mark.parametrize("line", [*map(" ".join, WITH_A_JOB.items()), *OTHER_FORMS])
def test_a_mistyped_job_gets_the_nearest_name_that_the_token_may_see(cronstable, monkeypatch, line):
    error = cronstable(*line.split(), "chaty")[2]
    assert (error.count("; did you mean 'chatty'?"), "http://" in error) == (1, False), error
    monkeypatch.delenv("CRONSTABLE_TOKEN_FILE")
    monkeypatch.setenv("CRONSTABLE_TOKEN", "team")
    assert "chatty" not in str(cronstable(*line.split(), "chaty"))
    assert "did you mean 'good'?" in cronstable(*line.split(), "godd")[2]


@pytest.mark.parametrize("command", ["try", "explain", "test-alert", "next"])
def test_a_mistyped_job_gets_the_nearest_name_of_the_configuration(cronstable, daemon, command):
    code, _, error = cronstable(command, "chaty", "-c", str(daemon.config))
    assert (code, error.endswith("no job 'chaty'; did you mean 'chatty'?\n")) == (1, True), error


def test_run_wait_gives_up_after_the_daemon_is_killed_and_restarted(tmp_path):
    with GuardedDaemon(tmp_path) as one:
        command = one.start().command("run", "chatty", "--wait")
        with subprocess.Popen(command, env=one.environ, stderr=subprocess.PIPE, text=True) as client:
            try:
                assert client.stderr.readline().startswith("started chatty, run ")
                one.wait_for_log("[chatty stdout] word")
                one.kill()
                one.kill_runs()
                one.start()
                _, captured = client.communicate(timeout=DEADLINE)
            finally:
                client.kill()
    assert (client.returncode, "forgot the run" in captured) == (1, True), captured


def test_rerun_repeats_an_occurrence_and_waits_for_it(cronstable, monkeypatch):
    at = "2025-01-01 00:00 UTC"
    code, out, err = cronstable("rerun", "good", "--scheduled-at", at, "--dry-run")
    assert (code, out.splitlines()[1], "use --force" in err) == (1, f"  good for {at} (no run is recorded)", True)
    assert cronstable("rerun", "good", "--scheduled-at", at, "--force", "--wait")[:2] == (
        0,
        f"good for {at}: ok\n",
    )
    assert "has succeeded" in cronstable("rerun", "good", "--scheduled-at", at)[2]
    code, out, _ = cronstable("rerun", "bad job/1", "--force", "--wait", "--json")
    assert (code, [row["status"] for row in json.loads(out)["occurrences"]]) == (1, ["failure"])
    monkeypatch.delenv("CRONSTABLE_TOKEN_FILE")
    monkeypatch.setenv("CRONSTABLE_TOKEN", "look")
    assert "lacks the scope 'control'" in cronstable("rerun", "good", "--force")[2]
