"""Loads configurations through the daemon's loader."""

from importlib.metadata import entry_points

import pytest

from cronstable.config import load
from cronstable.plugin.manager import load_plugins
from cronstable.testing.admission import NOW


@pytest.fixture(scope="session")
def installed_plugins():
    """Load only this plugin and the built-in ones, so that no test depends on another."""
    installed = entry_points(group="cronstable.plugins").names
    others = [name for name in installed if name != "flow" and not name.startswith("builtin.")]
    return load_plugins({"CRONSTABLE_DISABLED_PLUGINS": ",".join(others)})


@pytest.fixture
def load_jobs(tmp_path, installed_plugins):
    """Return a function that loads ``top`` on line 1 and a job on each line from 3. A job is ``"NAME, KEYS"``."""

    def run(*jobs, top="", plugins=installed_plugins):
        lines = "".join(f"  - {{command: x, name: {job}}}\n" for job in jobs)
        (tmp_path / "jobs.yaml").write_text(f"{top}\njobs:\n{lines}", encoding="utf-8")
        return load(str(tmp_path / "jobs.yaml"), plugins=plugins, environ={}, hostname="host", now=NOW)

    return run
