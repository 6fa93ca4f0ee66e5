"""The options of the daemon that are checked before anything starts."""

from pathlib import Path
from typing import Any

import pytest

from cronstable_daemon.cli.main import run
from cronstable_daemon.start import serve
from cronstable_daemon.start.serve import DaemonOptions


@pytest.fixture
def started_with(monkeypatch: pytest.MonkeyPatch) -> list[DaemonOptions]:
    """Record the daemon's options instead of starting it."""
    seen: list[DaemonOptions] = []

    def remember(wish: DaemonOptions) -> int:
        seen.append(wish)
        return 0

    monkeypatch.setattr(serve, "serve", remember)
    monkeypatch.delenv("CRONSTABLE_LOG_FORMAT", raising=False)
    monkeypatch.delenv("CRONSTABLE_SHUTDOWN_GRACE", raising=False)
    monkeypatch.delenv("CRONSTABLE_KEEP_GOING", raising=False)
    return seen


def test_without_options_the_log_is_text_and_a_stop_waits(started_with: list[DaemonOptions], tmp_path: Path) -> None:
    assert run(["-c", str(tmp_path)]) == 0
    assert started_with == [DaemonOptions(str(tmp_path), "INFO", "text", "text", None)]


def test_options_override_environment_variables(
    started_with: list[DaemonOptions], monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    assert run(["-c", str(tmp_path), "--log-format", "json", "--shutdown-grace", "2.5"]) == 0
    monkeypatch.setenv("CRONSTABLE_LOG_FORMAT", "json")
    monkeypatch.setenv("CRONSTABLE_SHUTDOWN_GRACE", "0")
    assert run(["-c", str(tmp_path)]) == 0
    assert run(["-c", str(tmp_path), "--log-format", "text", "--shutdown-grace", "9"]) == 0
    assert [(w.log_format, w.grace) for w in started_with] == [("json", 2.5), ("json", 0.0), ("text", 9.0)]


@pytest.mark.parametrize("seconds", ["soon", "-1", "nan", "inf", "1e999"])
def test_an_invalid_shutdown_grace_is_a_usage_error(
    started_with: list[DaemonOptions], tmp_path: Path, capsys: pytest.CaptureFixture[str], seconds: str
) -> None:
    assert run(["-c", str(tmp_path), f"--shutdown-grace={seconds}"]) == 2
    assert "must be seconds or a length" in capsys.readouterr().err
    assert started_with == []


@pytest.mark.parametrize("how", ["option", "variable"])
def test_an_unknown_log_format_is_a_usage_error(
    started_with: list[DaemonOptions],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    tmp_path: Path,
    how: Any,
) -> None:
    arguments = ["-c", str(tmp_path)]
    if how == "option":
        arguments += ["--log-format", "xml"]
    else:
        monkeypatch.setenv("CRONSTABLE_LOG_FORMAT", "xml")
    assert run(arguments) == 2
    assert "one of: text, json" in capsys.readouterr().err
    assert started_with == []


def test_an_invalid_grace_in_the_environment_names_the_variable(started_with, monkeypatch, tmp_path, capsys):
    monkeypatch.setenv("CRONSTABLE_SHUTDOWN_GRACE", "x")
    assert run(["-c", str(tmp_path)]) == 2
    assert "CRONSTABLE_SHUTDOWN_GRACE must be" in capsys.readouterr().err


def test_keep_going_is_an_option_or_a_variable_and_validation_ignores_it(started_with, monkeypatch, tmp_path):
    (tmp_path / "typo.yaml").write_text("jobs: [")
    assert run(["-c", str(tmp_path), "--keep-going"]) == 0
    for value, code in [("0", 0), ("maybe", 2), ("1", 0)]:
        monkeypatch.setenv("CRONSTABLE_KEEP_GOING", value)
        assert run(["-c", str(tmp_path)]) == code
    assert [each.keep_going for each in started_with] == [True, False, True]
    assert run(["-c", str(tmp_path), "--keep-going", "--validate-config"]) == 1
