"""The schedule commands against a real daemon."""

import json
import re
import subprocess
import sys
from typing import Any

import pytest

from cronstable_daemon.cli.main import run
from tests.integration.daemon import DEADLINE, Daemon

pytestmark = pytest.mark.integration

JOBS: list[dict[str, Any]] = [
    {"name": "nightly backup/1", "command": "backup", "schedule": "30 2 * * *", "timezone": "Europe/Berlin"},
    {"name": "every second", "command": "true", "schedule": "* * * * * * *"},
    {"name": "noon", "command": "mail", "schedule": "0 12 * * *"},
    {"name": "noon too", "command": "mail", "schedule": "0 12 * * *"},
    {"name": "hashed", "command": "backup", "schedule": "H H * * *"},
    {"name": "boot", "command": "one", "schedule": "@reboot"},
    {"name": "never", "command": "two", "schedule": "0 0 31 2 *"},
]
AUTUMN = ("--from", "2027-10-30T12:00:00Z")


@pytest.fixture(scope="module")
def config(tmp_path_factory):
    """The configuration of a running daemon; its socket is beside it."""
    with Daemon(tmp_path_factory.mktemp("d"), may_fork=True) as daemon:
        yield daemon.start({"jobs": JOBS}).config


@pytest.fixture
def run_cli(config, capsys, monkeypatch):
    """Run a command in this process and return its exit code, stdout and stderr."""
    for name in ("CRONSTABLE_TOKEN", "CRONSTABLE_TOKEN_FILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("CRONSTABLE_URL", f"unix://{config.parent}/web.sock")

    def run_cli(*words):
        code = run(words)
        captured = capsys.readouterr()
        return code, captured.out, captured.err

    return run_cli


@pytest.mark.parametrize("name", ["nightly backup/1", "hashed", "boot", "never"])
@pytest.mark.parametrize("form", [(), ("--json",), ("--tz", "Asia/Tokyo"), ("--tz", "UTC")])
def test_next_gives_the_same_result_from_node_and_configuration(config, run_cli, name, form):
    asked = run_cli("next", name, *AUTUMN, *form)
    assert asked[0] == 0
    assert asked == run_cli("next", name, "-c", str(config), *AUTUMN, *form)


def test_next_shows_both_zones_and_what_a_clock_change_does(run_cli):
    _, out, _ = run_cli("next", "nightly backup/1", *AUTUMN, "-n", "1")
    assert out.splitlines() == [
        "nightly backup/1: 30 2 * * *: at 02:30 every day (Europe/Berlin)",
        "  2027-10-31T00:30:00Z  Sun 2027-10-31 02:30:00 CEST  DST: this wall time occurs twice, first time",
    ]


def test_next_fetches_several_pages_without_duplicates(config, run_cli):
    asked = run_cli("next", "every second", "-n", "2500", *AUTUMN, "--json")
    assert len(set(json.loads(asked[1]))) == 2500
    assert asked == run_cli("next", "every second", "-c", str(config), "-n", "2500", *AUTUMN, "--json")


def test_next_does_not_contact_a_node_for_an_expression(run_cli):
    code, out, _ = run_cli("next", "0 0 * * *", "--url", "http://127.0.0.1:9", "-n", "1", *AUTUMN, "--json")
    assert (code, json.loads(out)) == (0, ["2027-10-31T00:00:00Z"])


def test_next_explains_why_it_lists_no_times(config, run_cli, monkeypatch):
    code, out, err = run_cli("next", "61 * * * *")
    assert (code, out) == (1, "")
    assert (
        "there is no job '61 * * * *', and as an expression: schedule '61 * * * *': minute: '61' is outside 0-59" in err
    )
    assert run_cli("next", "noon", "-c", str(config), "--socket", f"{config.parent}/web.sock")[0] == 2
    code, _, err = run_cli("next", "noon", "--url", "http://127.0.0.1:9")
    assert (code, "cannot be reached" in err) == (1, True)
    monkeypatch.delenv("CRONSTABLE_URL")
    assert run_cli("next", "noon", "--socket", f"{config.parent}/web.sock")[0] == 0


def test_pressure_shows_the_fullest_minutes_and_their_jobs(run_cli):
    code, out, _ = run_cli("pressure", "-n", "1")
    first, headings, row = out.splitlines()
    assert code == 0
    assert re.match(r"144\d starts in 1440 minutes until 20", first)
    assert headings.split() == ["MINUTE", "STARTS", "JOBS"]
    assert row.split(None, 2)[1:] == ["3", "every second, noon, noon too"]
    assert len(json.loads(run_cli("pressure", "--json")[1])["minutes"]) == 1440


def test_duplicates_lists_jobs_with_the_same_command(run_cli):
    code, out, _ = run_cli("duplicates")
    assert (code, [re.split(" {2,}", line) for line in out.splitlines()[1:]]) == (
        0,
        [
            ["different", "nightly backup/1, hashed", "backup"],
            ["the same", "noon, noon too", "mail"],
        ],
    )
    assert [group["command"] for group in json.loads(run_cli("duplicates", "--json")[1])["groups"]] == [
        "backup",
        "mail",
    ]


def test_suggest_lists_quiet_times(run_cli):
    code, out, _ = run_cli("suggest", "--every", "hour", "-n", "60")
    assert (code, len(out.splitlines())) == (0, 61)
    found = json.loads(run_cli("suggest", "-n", "1", "--tz", "Europe/Berlin", "--json")[1])
    assert (found["every"], found["timezone"], len(found["suggestions"])) == ("day", "Europe/Berlin", 1)
    assert run_cli("suggest", "-n", "61")[0] == 2
    code, _, err = run_cli("suggest", "--tz", "Mars/Base")
    assert (code, "unknown timezone 'Mars/Base'" in err) == (1, True)


def test_calendar_prints_the_response_unchanged(config):
    def printed(*words):
        command = [sys.executable, "-m", "cronstable", "calendar", *words, "--socket", f"{config.parent}/web.sock"]
        return subprocess.run(command, capture_output=True, timeout=DEADLINE, check=False)

    whole, one = printed("--days", "2", "--limit", "3"), printed("noon", "--days", "3")
    for found, names in ((whole, {b"every second": 3, b"noon too": 2}), (one, {b"noon": 3, b"every second": 0})):
        assert found.returncode == 0, found.stderr
        assert found.stdout.startswith(b"BEGIN:VCALENDAR\r\nVERSION:2.0\r\n")
        assert found.stdout.endswith(b"END:VCALENDAR\r\n")
        assert b"\r\r" not in found.stdout
        assert {name: found.stdout.count(b"SUMMARY:%b\r\n" % name) for name in names} == names
    missing = printed("nope")
    assert (missing.returncode, missing.stdout) == (1, b"")
    assert b"there is no job 'nope'" in missing.stderr
