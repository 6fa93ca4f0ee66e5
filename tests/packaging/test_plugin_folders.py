"""A plugin's folder needs nothing else from the repository. ``test_plugin_suites.py`` is the slow, complete check."""

import ast
import re
import sys
import tomllib
from functools import cache
from importlib.metadata import packages_distributions
from pathlib import Path

import pytest

from cronstable import __version__

pytestmark = pytest.mark.slow

REPO = Path(__file__).resolve().parents[2]
PLUGINS = sorted(path.parent for path in REPO.glob("plugins/*/pyproject.toml"))
KNOWN_MARKERS = {"anyio", "filterwarnings", "parametrize", "skip", "skipif", "usefixtures", "xfail"}
each_plugin = pytest.mark.parametrize("plugin", PLUGINS, ids=lambda path: path.name)
find_distributions = cache(packages_distributions)


def read_pyproject(folder):
    return tomllib.loads((folder / "pyproject.toml").read_text())


def list_names(requirements):
    return {re.match(r"[\w.-]+", text)[0].lower().replace("_", "-") for text in requirements}


def find_undeclared_imports(nodes, own_modules, requirements):
    modules = [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
    modules += [node.module for node in nodes if isinstance(node, ast.ImportFrom)]
    foreign = {name.partition(".")[0] for name in modules} - sys.stdlib_module_names - own_modules
    return {name for name in foreign if not list_names(find_distributions().get(name, [name])) & requirements}


def evaluate_path(node, names):
    """Return the path that an expression builds from ``names`` and literals, or None."""
    match node:
        case ast.Name(name):
            return names.get(name)
        case ast.Call(ast.Name("Path"), [ast.Constant(str(text))]) if not text.startswith("/"):
            return REPO / text if (REPO / text).exists() else None
        case ast.Call(ast.Name("Path"), [inner]) | ast.Call(ast.Attribute(inner, "resolve" | "absolute")):
            step = "."
        case ast.Attribute(inner, "parent") | ast.Call(ast.Attribute(_, "dirname"), [inner]):
            step = ".."
        case ast.Subscript(ast.Attribute(inner, "parents"), ast.Constant(int(level))):
            step = "../" * (level + 1)
        case ast.BinOp(inner, ast.Div(), ast.Constant(str(text))):
            step = text
        case _:
            return None
    base = evaluate_path(inner, names)
    return base and (base / step).resolve()


def find_outside_paths(nodes, file, plugin):
    names, found = {"__file__": file}, set()
    for node in nodes:
        if isinstance(node, ast.Assign) and (path := evaluate_path(node.value, names)):
            names[ast.unparse(node.targets[0])] = path
        elif isinstance(node, ast.Call | ast.Attribute | ast.Subscript | ast.BinOp):
            path = evaluate_path(node, names)
            if path and not path.is_relative_to(plugin):
                found.add(ast.unparse(node))
    return found


@each_plugin
def test_a_plugin_has_the_version_of_the_host_and_builds_from_its_own_files(plugin):
    pyproject = read_pyproject(plugin)
    assert pyproject["project"]["version"] == __version__
    assert "../" not in str(pyproject)
    assert "/tests" in pyproject["tool"]["hatch"]["build"]["targets"]["sdist"]["include"]
    assert [path for path in plugin.glob("[!.]*/**/*") if path.is_symlink()] == []


@each_plugin
def test_a_plugin_uses_only_its_own_files_and_what_it_declares(plugin):
    pyproject = read_pyproject(plugin)
    # Installing the host installs its dependencies, but not its extras.
    needed = list_names(pyproject["project"]["dependencies"] + read_pyproject(REPO)["project"]["dependencies"])
    for_tests = needed | list_names(pyproject["project"]["optional-dependencies"]["test"])
    markers = KNOWN_MARKERS | list_names(pyproject["tool"]["pytest"]["ini_options"].get("markers", []))
    own_modules = {path.name for path in (plugin / "src").iterdir()}
    for folder, requirements in {"src": needed, "tests": for_tests}.items():
        for file in (plugin / folder).rglob("*.py"):
            text = file.read_text(encoding="utf-8")
            nodes = list(ast.walk(ast.parse(text)))
            assert not find_undeclared_imports(nodes, own_modules, requirements), f"{file}: declare the dependency"
            assert not find_outside_paths(nodes, file, plugin), f"{file}: move the test to the host's tests"
            assert set(re.findall(r"pytest\.mark\.(\w+)", text)) <= markers, f"{file}: declare the marker"


def test_no_conftest_above_the_plugins_gives_them_a_fixture():
    files = [*REPO.glob("conftest.py"), *REPO.glob("plugins/conftest.py")]
    assert [file for file in files if "@pytest.fixture" in file.read_text()] == []


@pytest.mark.parametrize(
    ("code", "outside"),
    [
        ("Path(__file__).resolve().parents[3] / 'example'", True),
        ("HERE = Path(__file__).parent\nHERE.parents[1] / 'cronstable-redis'", True),
        ("Path(__file__).parent / '../../../docs'", True),
        ("Path('example/etcd')", True),
        ("Path(__file__).parent.parent / 'README.md'", False),
        ("tmp_path.parent / 'docs'", False),
    ],
)
def test_a_path_outside_the_folder_is_detected(code, outside):
    assert bool(find_outside_paths(ast.walk(ast.parse(code)), PLUGINS[0] / "tests/test_a.py", PLUGINS[0])) == outside


def test_an_undeclared_import_is_detected():
    nodes = list(ast.walk(ast.parse("import os, own, trustme, yaml, cronstable_fs\nfrom tests.daemons import Node")))
    assert find_undeclared_imports(nodes, {"own"}, {"pyyaml"}) == {"trustme", "cronstable_fs", "tests"}
