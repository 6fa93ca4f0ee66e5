"""The fixtures of the kit's pytest plugin."""

import os

import pytest

from tests.nested import run_pytest

SUITE = """
import pytest
from cronstable.testing.marks_contract import RebootMarksContract

class TestMarks(RebootMarksContract):
    pass
"""
FIXTURE = """
import pytest
from cronstable.testing.memory import MemoryHarness

@pytest.fixture(params=[1, 2])
async def {name}(request):
    return MemoryHarness()
"""
UNRELATED = """
@pytest.fixture
def harness():
    raise AssertionError("this fixture belongs to other tests")
"""


@pytest.mark.slow
def test_both_names_work_in_a_module_and_in_a_conftest(tmp_path, monkeypatch):
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)
    for name in ("harness", "door"):
        fixture = FIXTURE.format(name=name) + (UNRELATED if name == "door" else "")
        (tmp_path / f"test_{name}.py").write_text(SUITE + fixture)
        (tmp_path / name).mkdir()
        (tmp_path / name / "conftest.py").write_text(fixture)
        (tmp_path / name / f"test_{name}_in_conftest.py").write_text(SUITE)
    result = run_pytest(tmp_path)
    assert result.returncode == 0, result.stdout
    assert len({line.split("::")[0] for line in result.stdout.splitlines() if "[2] PASSED" in line}) == 4


@pytest.mark.skipif(not os.access("/dev/shm", os.W_OK), reason="this system has no /dev/shm")
def test_memory_path_is_empty_and_in_memory(memory_path):
    assert list(memory_path.iterdir()) == []
    assert memory_path.stat().st_dev == os.stat("/dev/shm").st_dev
