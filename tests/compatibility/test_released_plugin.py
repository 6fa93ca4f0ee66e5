"""Runs the plugins of the last release on this host, with their own test suites. They come from git history."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cronstable.testing.kit import violations
from cronstable.testing.runner_contract import RunnerContract
from tests.conftest import LAST_RELEASE
from tests.nested import run_pytest
from tests.unit.testing import test_runner_contract

pytestmark = [pytest.mark.integration, pytest.mark.release]

IMPORT_ALL = """
import importlib, pkgutil, sys

print(importlib.import_module("cronstable").__file__)
for name in sys.argv[1:]:
    package = importlib.import_module(name)
    print(package.__file__)
    for module in pkgutil.walk_packages(package.__path__, f"{name}."):
        importlib.import_module(module.name)
"""


@pytest.fixture
def select_plugins(export_release, monkeypatch, tmp_path):
    """A function that returns a release's tree without its host. New processes then import that release's plugins."""

    def select(version):
        ignore = shutil.ignore_patterns("source.tar", "dist")
        tree = shutil.copytree(export_release(version), tmp_path / "tree", ignore=ignore)
        for package in tree.glob("cronstable*/"):
            shutil.rmtree(package)
        sources = tree.glob("plugins/*/src")
        monkeypatch.setenv("PYTHONPATH", os.pathsep.join(map(str, sources)))
        return tree

    return select


def test_each_module_of_the_last_releases_plugins_imports_on_this_host(select_plugins, repo):
    tree = select_plugins(LAST_RELEASE)
    packages = sorted(tree.glob("plugins/*/src/*/__init__.py"))
    names = [path.parent.name for path in packages]
    printed = subprocess.check_output([sys.executable, "-c", IMPORT_ALL, *names], cwd=tree, text=True)
    assert [*map(Path, printed.splitlines())] == [repo / "cronstable/__init__.py", *packages]


@pytest.mark.parametrize("folder", ["plugin-lease", "plugin-state", "plugin-notifier", "plugin-extras"])
def test_an_example_of_the_last_releases_guides_passes_its_contract(export_release, folder, tmp_path):
    example = shutil.copytree(export_release(LAST_RELEASE) / "example" / folder, tmp_path / folder)
    options = ["--quiet", "--disable-pip-version-check", "--no-index", "--no-deps", "--no-build-isolation"]
    subprocess.run(
        [sys.executable, "-m", "pip", "install", *options, "--target", tmp_path / "site", example], check=True
    )
    done = run_pytest(example, "tests", environ=os.environ | {"PYTHONPATH": str(tmp_path / "site")})
    assert done.returncode == 0, done.stdout
    assert "skipped" not in done.stdout


def test_the_example_runner_of_the_last_release_passes_its_contract(export_release, monkeypatch):
    example = export_release(LAST_RELEASE) / "example/plugin-runner/src/cronstable_batch/__init__.py"
    monkeypatch.setattr(test_runner_contract, "EXAMPLE", example)
    assert violations(RunnerContract, test_runner_contract.BatchService) == {}
