"""The tests that ``make quick`` selects for a changed file."""

import subprocess
import sys

import pytest

from tests import covering
from tests.changed import select_tests

LOCKS = "tests/scenarios/stories/test_locks.py"
COVERING = {"cronstable_daemon/engine/state/locks.py": [LOCKS, "tests/unit/test_deleted.py"]}


@pytest.fixture(autouse=True)
def in_the_checkout(repo, monkeypatch):
    monkeypatch.chdir(repo)


@pytest.mark.parametrize(
    ("file", "folders"),
    [
        ("cronstable_daemon/engine/state/locks.py", "scenarios/stories/test_locks.py"),
        ("cronstable_daemon/engine/state/new/new.py", "scenarios/stories/test_locks.py"),
        ("cronstable_daemon/engine/missed/README.md", "architecture/test_docs.py architecture/test_links.py"),
        (
            "cronstable/api.py",
            "architecture/test_public_surface.py architecture/test_released_surfaces.py "
            "scenarios/stories/test_locks.py",
        ),
        ("packaging/ansible/deploy.yml", "packaging/test_role.py"),
        ("packaging/ansible/roles/cronstable/module_utils/cronstable_role/plan.py", "packaging/test_role.py"),
        ("tests/scenarios/retry/world.py", "scenarios/retry"),
        ("tests/unit/test_deleted.py", ""),
    ],
)
def test_a_change_selects_its_tests(file, folders):
    assert select_tests([file], COVERING) == [f"tests/{folder}" for folder in folders.split()]


def test_the_map_names_only_files_that_exist(repo):
    named = {file for source, tests in covering.read_map().items() for file in (source, *tests)}
    missing = {file for file in named if not (repo / file).exists()}
    assert missing == set(), "rename them in tests/covering.txt, or run `make test-map`"


def test_rare_lines_choose_a_costly_test_and_common_lines_the_cheapest(monkeypatch):
    monkeypatch.setattr(covering, "CLOSEST", 2)
    lines = {"rare": {1, 2}, "rarer": {3, 4, 5}, "cheap": {6}, "costly": {6}, "unit/test_a.py": {2}}
    seconds = dict.fromkeys(lines, 100) | {"cheap": 1}
    assert covering.choose_tests("engine/a.py", lines, seconds) == ["cheap", "rare", "rarer", "unit/test_a.py"]


@pytest.mark.slow
def test_each_test_file_is_recorded_with_the_sources_that_it_runs(tmp_path, monkeypatch):
    ids, clock = "tests/unit/engine/occurrences/test_ids.py", "tests/unit/model/test_clock.py"
    options = ["-c", "pyproject.toml", "-p", "no:cacheprovider", "-p", "tests.covering", f"--record-lines={tmp_path}"]
    subprocess.run([sys.executable, "-m", "pytest", *options, ids, clock], check=True)
    monkeypatch.setattr(covering, "MAP", tmp_path / "covering.txt")
    covering.write_map(tmp_path)
    found = covering.read_map()
    assert found["cronstable_daemon/engine/occurrences/ids.py"] == [ids]
    assert clock in found["cronstable/model/clock.py"]
