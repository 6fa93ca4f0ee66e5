"""A misspelt field of an answer fails mypy, with the project's configuration."""

import re
import subprocess
import sys

import pytest

SAMPLE = """
from typing import TypedDict

class Run(TypedDict):
    outcome: str

class Wait(TypedDict, total=False):
    pool: str

def read(run: Run, either: Run | Wait, plain: dict[str, int], key: str) -> None:
    print(run.get("outcome", "").upper(), either.get("pool", "").upper(), plain.get(key, 0) + 1)
    print(run.get("outcom"))  # typeddict-item
    print(run.get("pool", ""))  # typeddict-item
    print(either.get("pol"))  # typeddict-item
    print(run.get(key))  # typeddict-item
    print(run.get("outcome").upper())  # union-attr
"""


@pytest.mark.slow
def test_exactly_the_marked_lines_fail(repo):
    result = subprocess.run([sys.executable, "-m", "mypy", "-c", SAMPLE], cwd=repo, capture_output=True, text=True)
    marked = {(str(n), line.partition("# ")[2]) for n, line in enumerate(SAMPLE.splitlines(), 1) if "#" in line}
    assert set(re.findall(r":(\d+): error: .*\[(.*)\]$", result.stdout, re.MULTILINE)) == marked, result
