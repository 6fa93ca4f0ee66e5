"""Each plugin's tests pass outside the repository, in an environment without the other plugins."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.packaging.conftest import clean_environment, succeed
from tests.packaging.pages import slow_install

pytestmark = [pytest.mark.integration, slow_install]

PLUGINS = sorted(path.parent for path in Path(__file__).parents[2].glob("plugins/*/pyproject.toml"))


@pytest.mark.parametrize("plugin", PLUGINS, ids=lambda path: path.name)
def test_a_copy_of_a_plugin_passes_its_tests(plugin, wheels, tmp_path):
    copy = shutil.copytree(plugin, tmp_path / plugin.name, ignore=shutil.ignore_patterns(".*", "__pycache__"))
    programs = tmp_path / "venv" / "bin"
    succeed([sys.executable, "-m", "venv", "--without-pip", programs.parent], cwd=copy)
    pip = [sys.executable, "-m", "pip", "--python", programs / "python"]
    # Naming the wheel keeps pip from taking the unrelated "cronstable" of the public index.
    succeed([*pip, "install", "--no-compile", wheels["cronstable"], ".[test]"], cwd=copy)
    environ = {key: value for key, value in clean_environment().items() if not key.startswith("PYTEST_")}
    environ["PATH"] = os.pathsep.join([str(programs), *os.get_exec_path()])
    done = subprocess.run([programs / "pytest", "-q"], cwd=copy, env=environ, timeout=1800, check=False)
    assert done.returncode == 0
