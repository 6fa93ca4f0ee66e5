"""The check of ``make lint`` that refuses dense functions."""

import subprocess
import sys

import pytest

from tests.architecture import complexity

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("header", "name"),
    [
        ("def f(a):\n", "f"),
        ("class C:\n async def f(a):\n", "C.f"),
        ("def outer():\n def f(a):\n", "outer.f"),
    ],
)
@pytest.mark.parametrize("decisions", [25, 26])
def test_a_function_above_the_limit_is_named(header, name, decisions, tmp_path):
    (file := tmp_path / "dense.py").write_text(f"{header}  return {' or '.join('a' * decisions)}\n")
    done = subprocess.run([sys.executable, complexity.__file__, tmp_path], capture_output=True, text=True, check=False)
    line = header.count("\n")
    expected = [f"{file}:{line}: {name} has a complexity of 26, and the limit is 25", complexity.ADVICE]
    assert (done.returncode, done.stderr.splitlines()) == ((1, expected) if decisions > 25 else (0, []))
