"""Builds, installs and runs the example plugins of the plugin author guide."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.integration.daemon import DEADLINE
from tests.nested import run_pytest

pytestmark = pytest.mark.integration

REPO = Path(__file__).parents[2]
FOLDERS = ("plugin-lease", "plugin-state", "plugin-notifier", "plugin-extras")


@pytest.fixture(scope="module")
def copies(tmp_path_factory):
    """A directory outside the repository with a copy of each example."""
    directory = tmp_path_factory.mktemp("copies")
    for name in FOLDERS:
        shutil.copytree(REPO / "example" / name, directory / name)
    return directory


@pytest.fixture(scope="module")
def installed(tmp_path_factory, copies):
    """A directory into which the examples were installed from their wheels."""
    target = tmp_path_factory.mktemp("site")
    examples = sorted(copies.iterdir())
    options = ["--quiet", "--disable-pip-version-check", "--no-index", "--no-deps", "--no-build-isolation"]
    command = [sys.executable, "-m", "pip", "install", *options, "--target", target, *examples]
    done = subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)
    assert done.returncode == 0, done.stderr
    return target


@pytest.fixture
def environ(installed):
    return {**os.environ, "PYTHONPATH": str(installed), "COLUMNS": "200"}


def cronstable(environ, *arguments):
    return subprocess.run(
        [sys.executable, "-m", "cronstable", *arguments],
        env=environ,
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
    )


@pytest.mark.parametrize("folder", FOLDERS)
def test_copies_of_the_examples_pass_the_contract_kit(environ, copies, folder):
    done = run_pytest(copies, folder, environ=environ)
    assert done.returncode == 0, done.stdout
    assert " passed" in done.stdout
    assert "skipped" not in done.stdout


def test_the_examples_are_listed_with_their_distribution(environ):
    done = cronstable(environ, "plugins", "--json")
    found: dict[str, dict[str, Any]] = {entry["name"]: entry for entry in json.loads(done.stdout)}
    for name in ("sqlite", "sqlite-state", "chat", "extras"):
        assert found[name]["ok"], found[name]["error"]
        assert found[name]["distribution"] == f"cronstable-{name}"


def test_the_keys_of_the_examples_are_accepted(environ, tmp_path):
    config = tmp_path / "cronstable.yaml"
    config.write_text(
        "cluster: {backend: sqlite, sqlite: {path: lease.db, ttl: 5}}\n"
        f"extrasReadyFile: {{file: {tmp_path}/alive}}\n"
        "heartbeat: {url: {value: 'http://127.0.0.1/builtin'}}\n"
        "jobs:\n"
        "  - {name: a, command: 'true', schedule: '@daily', extrasTeam: billing}\n"
        "  - name: b\n"
        "    command: 'true'\n"
        "    schedule: '@daily'\n"
        "    onFailure: {report: {journal: {file: journal}}}\n",
        encoding="utf-8",
    )
    done = cronstable(environ, "--validate-config", "-c", str(config))
    assert done.returncode == 0, done.stderr
    assert "jobs[1].name  advisory: this job has no team and others have" in done.stderr
    assert "cronstable-extras" in done.stderr


def test_the_notify_section_of_the_guide_is_accepted(environ, tmp_path):
    guide = (REPO / "docs/plugins/extensions.md").read_text(encoding="utf-8")
    (section,) = [block for block in guide.split("\n\n") if block.startswith("    notify:")]
    config = tmp_path / "cronstable.yaml"
    config.write_text(f"{section}\n    cluster: {{backend: sqlite, sqlite: {{path: lease.db}}}}\n", encoding="utf-8")
    done = cronstable({**environ, "CHAT_TOKEN": "sesame"}, "--validate-config", "-c", str(config))
    assert done.returncode == 0, done.stderr


def test_an_invalid_ttl_is_refused_with_its_location(environ, tmp_path):
    config = tmp_path / "cronstable.yaml"
    config.write_text("cluster:\n  backend: sqlite\n  sqlite:\n    path: lease.db\n    ttl: 1\n", encoding="utf-8")
    done = cronstable(environ, "--validate-config", "-c", str(config))
    assert done.returncode == 1
    assert f"{config}:5:" in done.stderr
    assert "cluster.sqlite.ttl" in done.stderr
    assert "cronstable-sqlite" in done.stderr


def test_the_example_command_runs(environ, tmp_path):
    file = tmp_path / "jobs.yaml"
    file.write_text(
        "jobs: [{name: a, extrasTeam: billing}, {name: b, extrasTeam: billing}, {name: c}]\n", encoding="utf-8"
    )
    done = cronstable(environ, "extras-teams", str(file))
    assert (done.returncode, done.stdout) == (0, "billing: 2\nnobody: 1\n")


def test_a_retry_survives_a_restart_in_the_example_state_store(daemon, environ, tmp_path):
    (attempts := tmp_path / "attempts").touch()
    job = {
        "name": "a",
        "command": f"echo $CRONSTABLE_ATTEMPT >> {attempts}; exit 3",
        "schedule": "@reboot",
        # The job starts only with a lease of the store.
        "concurrencyPolicy": "Forbid",
        "concurrencyScope": "cluster",
        "onFailure": {"retry": {"maximumRetries": -1, "initialDelay": 1, "maximumDelay": 1, "backoffMultiplier": 1}},
    }
    state = {"backend": "sqlite", "sqlite": {"path": str(tmp_path / "state.db")}, "onStoreUnavailable": "fail-closed"}
    for _ in range(2):
        before = attempts.read_bytes()
        daemon.start({"state": state, "jobs": [job]}, environ=environ)
        daemon.wait_until(lambda before=before: attempts.read_bytes() != before, "an attempt")
        daemon.stop()
    numbers = [int(line) for line in attempts.read_bytes().split()]
    assert numbers == list(range(len(numbers)))


def test_a_daemon_runs_the_example_service_and_reports_to_the_example_notifier(daemon, environ, tmp_path):
    journal, mark = tmp_path / "journal", tmp_path / "alive"
    journal.touch()
    report = {"report": {"journal": {"file": str(journal)}}}
    job = {"name": "a", "command": "exit 3", "schedule": "@reboot", "onFailure": report, "onPermanentFailure": report}
    daemon.start({"extrasReadyFile": {"file": str(mark), "interval": 0.1}, "jobs": [job]}, environ=environ)
    daemon.wait_until(lambda: mark.exists() and journal.read_text().count("\n") == 2, "the mark and two reports")
    daemon.stop()
    lines = [json.loads(line) for line in journal.read_text(encoding="utf-8").splitlines()]
    assert [line["event"] for line in lines] == ["onFailure", "onPermanentFailure"]
    assert lines[0]["reason"] == "failsWhen=nonzeroReturn and retcode=3"


def test_the_example_notifier_appends_a_line(environ, tmp_path):
    script = """
import sys
from cronstable.api import LeaderChange
from cronstable.testing.clock import VirtualClock, run_virtual
from cronstable.testing.host import FakeHost
from cronstable_extras.journal import make

notifier = make({"file": sys.argv[1]}, FakeHost(VirtualClock()))
run_virtual(lambda: notifier.send(LeaderChange("node-a", True, "node-a", 0.0)))
"""
    journal = tmp_path / "journal"
    done = subprocess.run(
        [sys.executable, "-c", script, str(journal)],
        env=environ,
        capture_output=True,
        text=True,
        timeout=DEADLINE,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert json.loads(journal.read_text(encoding="utf-8")) == {
        "event": "leader_change",
        "node": "node-a",
        "leads": True,
    }
