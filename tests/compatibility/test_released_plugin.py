"""Runs released plugins on this host, with their own test suites.

``plugin-lease/`` is the example of release 2.0.0; never edit it. The plugins of 2.1.0 and of the last release come
from git history.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conftest import LAST_RELEASE
from tests.nested import run_pytest

pytestmark = [pytest.mark.integration, pytest.mark.release]

RELEASED = Path(__file__).with_name("plugin-lease")
# The kit of the release passed both of these bugs.
NO_LOCK = {'db.execute("BEGIN IMMEDIATE")': "pass", 'db.execute("COMMIT")': "pass"}
EXPIRES_BY_THE_DATABASES_CLOCK = {
    "?, ?, '[]')\", values)": "?4, strftime('%s') + ?4, '[]')\", values[:4])",
    "SELECT holder,": "SELECT iif(expires < 0 + strftime('%s'), NULL, holder),",
}
GIVE_THE_TIME = """
import functools, time, cronstable.config

cronstable.config.load = functools.partial(cronstable.config.load, now=time.time())
"""
"""The tests of 2.1 load files with this private function, which now needs the time. Their plugins do not call it."""
IMPORT_ALL = """
import importlib, pkgutil, sys

print(importlib.import_module("cronstable").__file__)
for name in sys.argv[1:]:
    package = importlib.import_module(name)
    print(package.__file__)
    for module in pkgutil.walk_packages(package.__path__, f"{name}."):
        importlib.import_module(module.name)
"""
PLUGINS = sorted(path.parent.name for path in Path(__file__).parents[2].glob("plugins/*/pyproject.toml"))


def run_suite(directory, edits, *options):
    package = directory / "cronstable_sqlite"
    package.mkdir()
    for file in (package / "__init__.py", package / "store.py", directory / "test_lease.py"):
        text = (RELEASED / f"{file.name}.txt").read_text(encoding="utf-8")
        for old, new in edits.items() if file.name == "store.py" else ():
            assert old in text
            text = text.replace(old, new)
        file.write_text(text, encoding="utf-8")
    return run_pytest(directory, "--basetemp=tmp", *options)


def test_the_released_suite_passes_unedited(memory_path):
    done = run_suite(memory_path, {})
    assert done.returncode == 0, done.stdout
    assert "skipped" not in done.stdout


@pytest.mark.parametrize(
    ("bug", "tests", "promise"),
    [
        (NO_LOCK, "thread", "in one atomic step"),
        (EXPIRES_BY_THE_DATABASES_CLOCK, "real_time", "the store ended a lease by its own clock"),
    ],
)
def test_the_released_harness_catches_an_unsafe_store(memory_path, bug, tests, promise):
    done = run_suite(memory_path, bug, "-x", "-k", tests)
    assert done.returncode == 1, done.stdout
    assert "Broken promise" in done.stdout
    assert promise in done.stdout


@pytest.fixture
def select_plugins(export_release, monkeypatch, tmp_path):
    """A function that returns a release's tree without its host. New processes then import that release's plugins."""

    def select(version):
        ignore = shutil.ignore_patterns("source.tar", "dist")
        tree = shutil.copytree(export_release(version), tmp_path / "tree", ignore=ignore)
        for package in tree.glob("cronstable*/"):
            shutil.rmtree(package)
        sources = [*tree.glob("plugins/*/src"), tree / "example/plugin-lease/src"]
        monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, sources)))
        # The nested run must not select its own long tests.
        monkeypatch.delenv("CRONSTABLE_ENDURANCE_ROUNDS", raising=False)
        return tree

    return select


@pytest.fixture
def run_tests_of_2_1(select_plugins, tmp_path):
    """A function that runs tests of release 2.1.0, with its plugins and the current host."""
    tree = select_plugins("2.1.0")
    (tree / "give_the_time.py").write_text(GIVE_THE_TIME, encoding="utf-8")
    return lambda *tests, temp=tmp_path, **keys: run_pytest(
        tree, f"--basetemp={temp}/t", "-pgive_the_time", *tests, **keys
    )


def test_the_example_backend_and_runner_of_2_1_pass_their_tests(run_tests_of_2_1, memory_path):
    runner = "tests/unit/testing/test_runner_contract.py::test_the_runner_of_the_guide_passes_in_fifty_lines"
    done = run_tests_of_2_1("example/plugin-lease/tests", runner, temp=memory_path)
    assert done.returncode == 0, done.stdout
    assert "skipped" not in done.stdout


@pytest.mark.endurance
def test_the_examples_of_2_1_install_and_run_in_a_daemon(run_tests_of_2_1):
    done = run_tests_of_2_1("tests/integration/test_example_plugins.py", deadline=900)
    assert done.returncode == 0, done.stdout
    assert "skipped" not in done.stdout


@pytest.mark.endurance
@pytest.mark.parametrize(
    "plugin", ["celery", "consul", "etcd", "fs", "gossip", "k8s", "notify-webhook", "postgres", "redis"]
)
def test_a_shipped_plugin_of_2_1_passes_its_tests(run_tests_of_2_1, plugin):
    # This test of the Celery plugin also forbids the host to import jsonschema, which is no promise to plugins.
    selection = ["-k", "not validates_without_importing_celery"]
    # This one forbids any warning. Its job has retries that the next occurrence would cut short, which now gets one.
    warned = "plugins/cronstable-k8s/tests/jobs/test_import.py::test_schedules_keep_their_times[? 3 ? * 1-5"
    selection += ["--deselect", warned]
    done = run_tests_of_2_1(f"plugins/cronstable-{plugin}/tests", *selection, deadline=900)
    assert done.returncode == 0, done.stdout


def test_each_module_of_the_last_releases_plugins_imports_on_this_host(select_plugins, repo):
    tree = select_plugins(LAST_RELEASE)
    packages = sorted(tree.glob("plugins/*/src/*/__init__.py"))
    names = [path.parent.name for path in packages]
    printed = subprocess.check_output([sys.executable, "-c", IMPORT_ALL, *names], cwd=tree, text=True)
    assert [*map(Path, printed.splitlines())] == [repo / "cronstable/__init__.py", *packages]


def test_the_example_backend_of_the_last_release_passes_its_tests(select_plugins, memory_path):
    done = run_pytest(select_plugins(LAST_RELEASE), f"--basetemp={memory_path}/t", "example/plugin-lease/tests")
    assert done.returncode == 0, done.stdout
    assert "skipped" not in done.stdout


@pytest.mark.endurance
@pytest.mark.parametrize("plugin", PLUGINS)
def test_a_shipped_plugin_of_the_last_release_passes_its_tests(select_plugins, plugin, tmp_path):
    tree = select_plugins(LAST_RELEASE)
    if not (tree / "plugins" / plugin).exists():
        pytest.skip("the plugin is newer than the last release")
    done = run_pytest(tree, f"--basetemp={tmp_path}/t", f"plugins/{plugin}/tests", deadline=900)
    assert done.returncode == 0, done.stdout
