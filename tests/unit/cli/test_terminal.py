"""Formatting of tables, durations and untrusted text."""

from datetime import UTC
from zoneinfo import ZoneInfo

import pytest

from cronstable.model.printable import format_span
from cronstable_daemon.cli.terminal import (
    Cell,
    convert_times,
    format_duration,
    format_iso_time,
    format_time,
    sanitize,
    sanitize_output,
    show_table,
)


@pytest.mark.parametrize(
    ("seconds", "words"),
    [
        (-3, "0 s"),
        (0.9, "0 s"),
        (59, "59 s"),
        (60, "1 min"),
        (200, "3 min 20 s"),
        (7_500, "2 h 5 min"),
        (270_000, "3 d 3 h"),
    ],
)
def test_a_span_has_its_two_largest_units(seconds: float, words: str) -> None:
    assert format_span(seconds) == words


@pytest.mark.parametrize(
    ("seconds", "words"), [(None, ""), (0.0573, "57 ms"), (3.24, "3.2 s"), (250, "4 min 10 s"), ("x", "")]
)
def test_duration_precision_depends_on_its_size(seconds: float | str | None, words: str) -> None:
    assert format_duration(seconds) == words


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("plain", "plain"),
        ("\x1b[2Jgone\x1b]0;title\x07", "gone"),
        ("two\nlines", "two\\nlines"),
        ("bell\x07", "bell\\u0007"),
        ("ünï 🦀", "ünï 🦀"),
    ],
)
def test_control_sequences_in_names_are_neutralized(text: str, shown: str) -> None:
    assert sanitize(text) == shown


def test_output_keeps_its_colours_on_a_terminal_only(monkeypatch: pytest.MonkeyPatch) -> None:
    line = "old\r\x1b[31mred\x1b[0m\x1b[2J\x1b]52;c;x\x07\x08\x9b\x1b(B end"
    assert sanitize_output(line) == "red end"
    monkeypatch.setattr("cronstable_daemon.cli.terminal.is_terminal", lambda: True)
    assert sanitize_output(line) == "\x1b[31mred\x1b[0m end"


@pytest.mark.parametrize(
    "text",
    [
        "1\u202f234\u00a0€",
        "山田\u3000太郎",
        "می\u200cخواهم",
        "👩\u200d💻",
        "\u200fשלום\u2067\t\u00ad\u2028",
        "\U0001fae9",
    ],
)
def test_output_keeps_the_spaces_and_joiners_of_all_scripts(text):
    assert (sanitize_output(text), sanitize_output(f"\x1b[1m{text}\x00")) == (text, text)


def test_columns_are_as_wide_as_what_is_in_them(capsys: pytest.CaptureFixture[str]) -> None:
    show_table(["A", "LONGER"], [[Cell("wide cell"), Cell("x")], [Cell("y"), Cell("")]])
    assert capsys.readouterr().out == "A          LONGER\nwide cell  x\ny\n"


def test_terminal_tables_have_colours_unless_disabled(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cronstable_daemon.cli.terminal.is_terminal", lambda: True)
    monkeypatch.setenv("FORCE_COLOR", "1")
    show_table(["A"], [[Cell("failed", "bold red")]])
    assert "\x1b[1;31mfailed" in capsys.readouterr().out
    monkeypatch.setenv("NO_COLOR", "1")
    show_table(["A"], [[Cell("failed", "bold red")]])
    assert "31m" not in capsys.readouterr().out


AT = "2027-01-04T05:09:00Z"


@pytest.mark.parametrize(
    ("time", "zone", "short", "iso"),
    [
        (AT, "UTC", "2027-01-04 05:09 UTC", AT),
        (1_799_039_347.9, "Etc/UTC", "2027-01-04 05:09:07 UTC", "2027-01-04T05:09:07Z"),
        (AT, "Europe/Berlin", "2027-01-04 06:09 CET", "2027-01-04T06:09:00+01:00"),
        (AT, "Asia/Kathmandu", "2027-01-04 10:54 +0545", "2027-01-04T10:54:00+05:45"),
        ("soon", "UTC", "", ""),
        (None, "UTC", "", ""),
    ],
)
def test_a_time_has_a_short_form_and_one_for_scripts(time, zone, short, iso):
    assert (format_time(time, ZoneInfo(zone)), format_iso_time(time, ZoneInfo(zone))) == (short, iso)


@pytest.mark.parametrize(
    "command", [f"use `cronstable why a {AT}`", f"to repair: cronstable why a {AT}", f"use --scheduled-at {AT}"]
)
def test_a_command_in_a_message_keeps_its_time(command):
    assert convert_times(f"a failed at {AT}; {command}", UTC) == f"a failed at 2027-01-04 05:09 UTC; {command}"
