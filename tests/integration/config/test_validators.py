"""A third party's validators in ``--validate-config`` and in a reload. pip installs their distribution."""

import os
import subprocess
import sys

import pytest

from tests.integration.daemon import DEADLINE

pytestmark = pytest.mark.integration

PROJECT = """
[build-system]
requires = ["hatchling"]
build-backend = "hatchling.build"

[project]
name = "acme"
version = "1.0"
entry-points."cronstable.plugins" = {a-last = "acme:last", b-first = "acme:first", c-waiver = "acme:waiver"}
"""
HOOKS = """
from cronstable.api import Problem, hookimpl

class Last:
    @hookimpl(trylast=True)
    def cronstable_check_config(self, config):
        return [Problem(("jobs", 0, "name"), "said last")] if config["jobs"][0]["name"] != "good" else []

class First:
    @hookimpl(tryfirst=True)
    def cronstable_check_config(self, config):
        yield Problem(("jobs", 0, "name"), "waived")
        if config["jobs"][0]["name"] != "good":
            yield Problem(("jobs", 0, "name"), "said first")

class Waiver:
    @hookimpl(wrapper=True)
    def cronstable_check_config(self, config):
        results = yield
        if config["jobs"][0]["name"] == "crash":
            raise KeyError("oops")
        return [[problem for problem in each if problem.message != "waived"] for each in results]

last, first, waiver = Last(), First(), Waiver()
"""


def configure(name):
    return {"jobs": [{"name": name, "command": "true", "schedule": "@yearly"}]}


def run_python(*arguments, environ):
    command = [sys.executable, "-m", *arguments]
    return subprocess.run(
        command, env=os.environ | environ, capture_output=True, text=True, timeout=DEADLINE, check=False
    )


def test_order_and_wrappers_hold_in_a_validation_and_in_a_reload(tmp_path, daemon):
    source, site = tmp_path / "source", tmp_path / "site"
    (source / "acme").mkdir(parents=True)
    (source / "pyproject.toml").write_text(PROJECT)
    (source / "acme/__init__.py").write_text(HOOKS)
    done = run_python("pip", "install", "--no-index", "--no-build-isolation", "--target", site, source, environ={})
    assert done.returncode == 0, done.stderr
    environ = {"PYTHONPATH": str(site)}

    daemon.write(configure("bad"))
    done = run_python("cronstable", "--validate-config", "-c", daemon.config, environ=environ)
    assert done.returncode == 1
    assert done.stderr.index("said first") < done.stderr.index("said last")
    assert "waived" not in done.stderr

    daemon.start(configure("good"), environ=environ)
    daemon.reload(configure("crash"))
    daemon.wait_for_log("the check of plugin c-waiver (acme 1.0) failed: KeyError: 'oops'")
    daemon.wait_for_log("said last")
    assert daemon.fetch_job("good")
    daemon.stop()
