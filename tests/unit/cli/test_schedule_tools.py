"""``explain`` and ``next`` from the command line."""

import json
from dataclasses import dataclass
from pathlib import Path

import pytest
from click import Command
from click.testing import CliRunner, Result

from cronstable.model.clock import Instant
from cronstable_daemon.cli.remote.next_runs import next_command
from cronstable_daemon.cli.schedule_tools import explain_command
from cronstable_daemon.loading import loaders
from tests.calendars import add_ranges

NEW_YEAR = 1_767_225_600  # 2026-01-01T00:00:00Z


@dataclass(frozen=True)
class StoppedClock:
    wall: float = NEW_YEAR

    def now(self) -> Instant:
        return Instant(self.wall, 0.0)

    async def sleep(self, seconds: float) -> None:
        raise AssertionError("nothing here may wait")


def run(command: Command, *arguments: str, wall: float = NEW_YEAR) -> Result:
    result = CliRunner().invoke(command, list(arguments), obj=StoppedClock(wall))
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def test_next_prints_json_times_in_utc() -> None:
    result = run(next_command, "*/15 * * * *", "-n", "2", "--from", "2026-01-01T00:00:00Z", "--json")
    assert result.exit_code == 0
    assert json.loads(result.stdout) == ["2026-01-01T00:15:00Z", "2026-01-01T00:30:00Z"]
    assert result.stderr == ""


def test_next_reads_a_time_without_an_offset_in_the_zone_of_the_schedule() -> None:
    result = run(
        next_command, "0 * * * *", "--tz", "America/New_York", "-n", "1", "--from", "2026-01-01 3:00", "--json"
    )
    assert json.loads(result.stdout) == ["2026-01-01T09:00:00Z"]


def test_next_reads_from_in_any_offset_and_is_strictly_after_it() -> None:
    result = run(next_command, "0 * * * *", "-n", "1", "--from", "2026-01-01T03:00:00.5+02:00", "--json")
    assert json.loads(result.stdout) == ["2026-01-01T02:00:00Z"]


@pytest.mark.parametrize(
    "text", ["{every: 90m}", "every: 90m", "every 90m", "schedule: {every: 90m}", "[{every: 3h}, {every: 90m}]"]
)
def test_next_takes_any_form_of_schedule(text: str) -> None:
    result = run(next_command, text, "-n", "2", "--json")
    assert json.loads(result.stdout) == ["2026-01-01T01:30:00Z", "2026-01-01T03:00:00Z"]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("{every: 90}", "has no unit"),
        ("{evry: 1h}", "unknown key `evry`"),
        ("{every", "schedule '{every'"),
        ("[[]]", "text"),
    ],
)
def test_explain_refuses_a_bad_form(text: str, reason: str) -> None:
    result = run(explain_command, text)
    assert (result.exit_code, reason in result.stderr) == (1, True)


def test_explain_shows_what_the_calendars_of_a_job_exclude(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    plugins = add_ranges(loaders.load_plugins({}))
    monkeypatch.setattr(loaders, "load_plugins", lambda _: plugins)
    path = tmp_path / "c.yaml"
    path.write_text(
        "calendars: {closed: {ranges: [2026-01-02 2026-01-04 Inventory]}}\n"
        "jobs: [{name: a, command: x, schedule: {every: 1d}, except: [closed]}]"
    )
    lines = run(explain_command, "a", "-c", str(path)).stdout.splitlines()
    assert lines[:3] == [
        "every 1d except closed",
        "  every day at 00:00, except in the calendar closed (UTC)",
        "  2026-01-04T00:00:00Z",
    ]
    assert lines[7:] == ["  not at 2026-01-02T00:00:00Z, calendar closed: Inventory (2026-01-02..2026-01-03)"]


def test_next_starts_at_the_injected_clock() -> None:
    result = run(next_command, "0 0 * * *", "-n", "1", "--json", wall=NEW_YEAR + 0.5)
    assert json.loads(result.stdout) == ["2026-01-02T00:00:00Z"]


def test_next_takes_an_expression_without_quotes() -> None:
    result = run(next_command, "0", "0", "1", "1", "5", "-n", "1", "--json")
    assert json.loads(result.stdout) == ["2026-01-02T00:00:00Z"]


def test_next_shows_both_zones_and_marks_what_a_clock_change_moved() -> None:
    result = run(next_command, "30 2 * * *", "--tz", "Europe/Berlin", "-n", "2", "--from", "2026-03-28T12:00:00Z")
    assert result.exit_code == 0
    first, second = result.stdout.splitlines()[1:]
    assert first.split("  ")[1:] == [
        "2026-03-29T01:00:00Z",
        "Sun 2026-03-29 03:00:00 CEST",
        "DST: this wall time is missing today, moved to the end of the gap",
    ]
    assert second.split("  ")[1:] == ["2026-03-30T00:30:00Z", "Mon 2026-03-30 02:30:00 CEST"]


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (("61 * * * *",), "minute: '61' is outside 0-59"),
        (("0 0 * * 5L",), "or L5 for the last Friday)"),
        (("* * * * *", "--tz", "Mars/Base"), "unknown timezone 'Mars/Base'"),
        (("* * * * *", "--tz", "../etc/passwd"), "unknown timezone"),
        (("* * * * *", "--from", "yesterday"), "'yesterday' is not a time"),
        (("* * * * *", "--from", "2026-01-01T25:00"), "is not a time"),
    ],
)
@pytest.mark.parametrize("form", [(), ("--json",)])
def test_next_reports_invalid_input_on_stderr(arguments: tuple[str, ...], reason: str, form: tuple[str, ...]) -> None:
    result = run(next_command, *arguments, *form)
    assert result.exit_code == 1
    assert result.stdout == ""
    assert reason in result.stderr


@pytest.mark.parametrize("arguments", [(), ("* * * * *", "-n", "0"), ("* * * * *", "--nonsense")])
def test_wrong_usage_of_next_is_code_2(arguments: tuple[str, ...]) -> None:
    assert run(next_command, *arguments).exit_code == 2


def test_a_schedule_without_occurrences_is_an_empty_list() -> None:
    assert json.loads(run(next_command, "0 0 31 2 *", "--json").stdout) == []
    assert "no occurrence" in run(next_command, "0 0 31 2 *").stdout
    assert "only when the daemon starts" in run(next_command, "@reboot").stdout


def test_a_hash_without_a_job_is_noted() -> None:
    assert "none was given" in run(next_command, "H * * * *", "--json").stderr
    assert run(explain_command, "H * * * *", "--job", "backup").stderr == ""


@pytest.fixture
def config(tmp_path: Path) -> str:
    path = tmp_path / "cronstable.yaml"
    path.write_text(
        "jobs:\n  - name: nightly backup\n    command: backup\n    schedule: '30 2 * * *'\n"
        "    timezone: Europe/Berlin\n",
        encoding="utf-8",
    )
    return str(path)


def test_next_finds_a_job_of_a_configuration(config: str) -> None:
    result = run(next_command, "nightly backup", "-c", config, "-n", "1", "--json")
    assert json.loads(result.stdout) == ["2026-01-01T01:30:00Z"]
    shown = run(next_command, "nightly backup", "-c", config, "-n", "1", "--tz", "Asia/Tokyo")
    assert "Thu 2026-01-01 10:30:00 JST" in shown.stdout


def test_next_reports_an_unknown_job(config: str) -> None:
    result = run(next_command, "weekly", "-c", config)
    assert result.exit_code == 1
    assert "has no job 'weekly'" in result.stderr


def test_next_shows_what_is_wrong_with_the_configuration(tmp_path: Path) -> None:
    path = tmp_path / "broken.yaml"
    path.write_text("jobs:\n  - name: a\n    command: x\n    schedule: '61 * * * *'\n", encoding="utf-8")
    result = run(next_command, "a", "-c", str(path))
    assert result.exit_code == 1
    assert f"{path}:4" in result.stderr


def test_explain_prints_description_notes_and_next_times() -> None:
    result = run(explain_command, "0 0 13 * 5", "--tz", "Europe/Berlin")
    assert result.exit_code == 0
    lines = result.stdout.splitlines()
    assert lines[0] == "0 0 13 * 5"
    assert lines[1] == "  at 00:00 on day 13 of the month or on Friday (Europe/Berlin)"
    assert lines[2].startswith("  note: both day columns are restricted")
    assert lines[3] == "  2026-01-01T23:00:00Z  Fri 2026-01-02 00:00:00 CET"


def test_explain_prints_one_json_object() -> None:
    result = run(explain_command, "H 2 * * *", "--job", "backup", "--json")
    found = json.loads(result.stdout)
    assert found["expression"] == "H 2 * * *"
    assert found["resolved"].endswith(" 2 * * *")
    assert found["timezone"] == "UTC"
    assert found["findings"] == []
    assert found["never_fires"] is False
    assert len(found["next"]) == 5


def test_explain_supports_day_match_all() -> None:
    result = run(explain_command, "0 0 13 * 5", "--day-match", "all", "--json")
    assert json.loads(result.stdout)["next"][0] == "2026-02-13T00:00:00Z"


@pytest.mark.parametrize("arguments", [("1,,2 * * * *",), ("* * * * *", "--tz", "Nowhere")])
def test_explain_refuses_with_code_1(arguments: tuple[str, ...]) -> None:
    result = run(explain_command, *arguments)
    assert result.exit_code == 1
    assert result.stdout == ""
    assert result.stderr


def test_explain_and_next_say_what_a_child_waits_for(tmp_path):
    path = tmp_path / "c.yaml"
    path.write_text(
        "pools: {db: {limit: 2}}\n"
        "jobs: [{name: a, command: x, schedule: '0 2 * * *'}, {name: b, command: x, after: a, pool: db}]"
    )
    assert run(explain_command, "b", "-c", str(path)).stdout.splitlines()[:4] == [
        "0 2 * * *",
        "  at 02:00 every day (UTC)",
        "  then waits for a",
        "  then waits for room in the pool db (limit 2)",
    ]
    title = run(next_command, "b", "-c", str(path)).stdout.splitlines()[0]
    assert title.endswith("(UTC), then waits for a, then waits for room in the pool db (limit 2)")


@pytest.mark.parametrize("until", ["1h", "2026-01-01T02:00", "2026-01-01T01:00Z"])
def test_until_ends_the_times_of_an_expression(until: str) -> None:
    result = run(next_command, "*/5 * * * *", "--tz", "Europe/Berlin", "--until", until, "--json")
    assert (len(times := json.loads(result.stdout)), times[-1]) == (12, "2026-01-01T01:00:00Z")


@pytest.mark.parametrize("until", ["soon", "0s", "-1h", "inf"])
def test_a_wrong_until_is_refused_before_a_node_is_asked(until: str) -> None:
    assert "is not a length or a time" in run(next_command, "--until", until).stderr


ALL_JOBS = """\
defaults: {timezone: Europe/Berlin}
calendars: {closed: {dates: [2026-01-01]}}
maintenance: [{name: db, schedule: "50 1 * * *", for: 30m, jobs: [sync]}]
jobs:
  - {name: sync, command: x, schedule: "*/30 * * * *", environment: {DB: "${NOT_SET}"}}
  - {name: export, command: x, schedule: "15 0 * * *", timezone: UTC}
  - {name: upload, command: x, after: export}
  - {name: holiday, command: x, schedule: "* * * * *", except: [closed]}
  - {name: off, command: x, schedule: "* * * * *", enabled: false}
  - {name: boot, command: x, schedule: "@reboot"}
"""


def test_next_without_a_job_lists_all_starts_of_the_files_in_order(tmp_path: Path) -> None:
    (tmp_path / "c.yaml").write_text(ALL_JOBS)
    assert run(next_command, "-c", str(tmp_path), "--until", "1h").output.splitlines() == [
        "TIME                  JOB     NOTE",
        "2026-01-01T00:15:00Z  export",
        "2026-01-01T00:15:00Z  upload  after export",
        "2026-01-01T00:30:00Z  sync",
        "2026-01-01T01:00:00Z  sync    waits for the maintenance window db, until 2026-01-01 01:20 UTC",
    ]
    later = json.loads(run(next_command, "-c", str(tmp_path), "--from", "2026-01-01T23:59", "-n", "1", "--json").stdout)
    assert (later["starts"], later["more"]) == ([{"job": "holiday", "at": "2026-01-01T23:00:00+00:00"}], True)
