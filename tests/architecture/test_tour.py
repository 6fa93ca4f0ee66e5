"""Checks the chains of calls in cronstable/engine/README.md against the sources."""

import ast
import re
from itertools import pairwise

import pytest

from tests.daemons import FEATURE_FOLDERS


@pytest.fixture(scope="module")
def tour(repo):
    return (repo / "cronstable/engine/README.md").read_text(encoding="utf-8")


@pytest.fixture(scope="module")
def chains(tour):
    """Each chain as a list of names. A line that begins with ``>`` continues the one before it."""
    blocks = "".join(re.findall(r"^```text\n(.*?)^```", tour, re.MULTILINE | re.DOTALL))
    lines = re.sub(r"\n +>", " >", blocks).splitlines()
    found = [line.split(maxsplit=1)[1].split(" > ") for line in lines]
    assert len(found) > 10
    return found


@pytest.fixture(scope="module")
def functions(host_sources):
    """The functions of the engine, the daemon and its features, as ``Class.method`` or ``module.function``."""
    found = {}
    for path, tree in host_sources.items():
        if path.parts[1] in ("engine", "daemon", *FEATURE_FOLDERS):
            classes = [(node.name, node) for node in tree.body if isinstance(node, ast.ClassDef)]
            for owner, scope in [(path.stem, tree), *classes]:
                for node in scope.body:
                    if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
                        found[f"{owner}.{node.name}"] = node
    return found


def refers_to(function, name):
    """Return True if the function uses the last part of ``name``. A callback may be kept under a private name."""
    nodes = (node for node in ast.walk(function) if isinstance(node, ast.Attribute | ast.Name))
    used = {(node.attr if isinstance(node, ast.Attribute) else node.id).lstrip("_") for node in nodes}
    return name.split(".")[1].lstrip("_") in used


def test_each_name_in_a_chain_exists(chains, functions):
    assert [name for chain in chains for name in chain if name not in functions] == []


def test_each_step_of_a_chain_refers_to_the_next(chains, functions):
    links = [link for chain in chains for link in pairwise(chain)]
    assert [(step, following) for step, following in links if not refers_to(functions[step], following)] == []


def test_each_method_that_the_text_names_exists(tour, functions):
    names = re.findall(r"`([A-Z]\w+\.[a-z_]+)`", tour)
    assert names
    assert [name for name in names if name not in functions] == []
