"""Checks what the overview says of the parts: their sizes, and that the plugin framework works without the others."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

from cronstable import api, cluster, leadership
from tests.daemons import get_plugins

BESIDE_THE_HOST = {"cronstable_builtin": "cronstable_builtin", "plugins": "plugins/*/src"}
BLOCKED = ("cronstable.engine", "cronstable.daemon", "cronstable.cli", "cronstable.testing")
# With None in sys.modules, the import of a package, or of anything in it, raises ModuleNotFoundError.
RUN_BLOCKED = f"import runpy, sys; sys.modules.update(dict.fromkeys({BLOCKED})); runpy.run_path(sys.argv[1])"


def test_the_framework_loads_plugins_validates_and_elects_without_the_engine(tmp_path):
    command = [sys.executable, "-c", RUN_BLOCKED, Path(__file__).with_name("host_alone.py")]
    done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {
        "plugin_errors": [],
        "backends": sorted(get_plugins().election_backends),
        "valid": [True, False],
        "names": [f"{module.__name__}.{name}" for module in (api, cluster, leadership) for name in module.__all__],
        "leaders": ["first", "second"],
    }


def count_lines(repo, folder):
    root = BESIDE_THE_HOST.get(folder, f"cronstable/{folder}")
    return sum(path.read_bytes().count(b"\n") for path in repo.glob(f"{root}/**/*.py"))


def test_the_overview_gives_the_size_of_every_part_within_a_quarter(repo):
    page = (repo / "docs/design/overview.md").read_text(encoding="utf-8")
    rows = re.findall(r"(?m)^\| [^|]+ \| (`[^|]+`) \| ([\d,]+) \|", page)
    stated = {tuple(re.findall(r"\w+", folders)): int(lines.replace(",", "")) for folders, lines in rows}
    packages = [path.parent.name for path in repo.glob("cronstable/*/__init__.py")]
    assert sorted(folder for folders in stated for folder in folders) == sorted([*packages, *BESIDE_THE_HOST])
    counted = {folders: sum(count_lines(repo, folder) for folder in folders) for folders in stated}
    assert stated == pytest.approx(counted, rel=0.25)
