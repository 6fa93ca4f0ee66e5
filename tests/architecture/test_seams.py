"""Checks that the sources sleep only through the injected clock. Ruff checks their other uses of time and chance."""

import ast
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

Sources = Mapping[Path, ast.Module]

SEAM = Path("cronstable/system/clock.py")
VIRTUAL = Path("cronstable/testing/clock.py")
"""The virtual-time event loop, whose sleeps take no real time."""

SLEEPS = frozenset({"time.sleep", "anyio.sleep", "asyncio.sleep", "anyio.sleep_until", "trio.sleep"})


def dotted(node: ast.expr) -> str:
    """Return the dotted name of an attribute chain. Other expressions have no name."""
    if isinstance(node, ast.Attribute):
        return f"{dotted(node.value)}.{node.attr}"
    return node.id if isinstance(node, ast.Name) else ""


def find_real_sleeps(tree: ast.Module) -> Iterator[str]:
    """Find calls that sleep in real time. ``sleep(0)`` only yields and is allowed."""
    names = set(SLEEPS)
    for node in ast.walk(tree):
        if isinstance(node, ast.ImportFrom):
            names |= {a.asname or a.name for a in node.names if f"{node.module}.{a.name}" in SLEEPS}
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and dotted(node.func) in names:
            zero = len(node.args) == 1 and isinstance(node.args[0], ast.Constant) and node.args[0].value == 0
            if not zero:
                yield f"{node.lineno}: {dotted(node.func)}"


def test_sources_sleep_only_through_the_clock(host_sources: Sources, plugin_sources: Sources) -> None:
    sources = {**host_sources, **plugin_sources}
    del sources[SEAM], sources[VIRTUAL]
    found = {str(path): list(find_real_sleeps(tree)) for path, tree in sources.items()}
    assert {path: places for path, places in found.items() if places} == {}
