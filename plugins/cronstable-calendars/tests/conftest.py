"""Loads calendars through the daemon's loader."""

from datetime import UTC, datetime
from importlib.metadata import entry_points

import pytest

from cronstable.config import load
from cronstable.plugin.manager import load_plugins

NOW = datetime(2026, 12, 1, tzinfo=UTC).timestamp()


@pytest.fixture(scope="session")
def installed_plugins():
    """Load only this plugin and the built-in ones, so that no test depends on another."""
    installed = entry_points(group="cronstable.plugins").names
    others = [name for name in installed if name != "calendars" and not name.startswith("builtin.")]
    return load_plugins({"CRONSTABLE_DISABLED_PLUGINS": ",".join(others)})


@pytest.fixture
def load_calendar(tmp_path, installed_plugins):
    """Return a function that loads a calendar, given in YAML on line 2, and a job that uses it."""

    def run(calendar, *, schedule="0 9 * * *", zone="Europe/Berlin", now=NOW):
        job = f"{{name: a, command: x, schedule: '{schedule}', timezone: {zone}, except: [c]}}"
        (tmp_path / "jobs.yaml").write_text(f"calendars:\n  c: {calendar}\njobs: [{job}]\n", encoding="utf-8")
        return load(str(tmp_path / "jobs.yaml"), plugins=installed_plugins, environ={}, hostname="host", now=now)

    return run
