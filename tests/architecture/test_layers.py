"""Checks the rules of imports that the contracts in pyproject.toml cannot express."""

import ast
import graphlib
import re
import tomllib
from collections.abc import Iterator, Mapping
from pathlib import Path

import grimp
import pytest

pytestmark = pytest.mark.slow

Sources = Mapping[Path, ast.Module]


def imports(tree: ast.Module) -> Iterator[str]:
    """List a module's imports, including those in functions. ``from a import b`` gives ``a.b``."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def importers(sources: Sources, package: str) -> set[str]:
    return {
        str(path)
        for path, tree in sources.items()
        if any(name == package or name.startswith(f"{package}.") for name in imports(tree))
    }


def test_only_the_modules_that_define_or_call_hooks_import_pluggy(
    host_sources: Sources, plugin_sources: Sources
) -> None:
    assert importers({**host_sources, **plugin_sources}, "pluggy") == {
        "cronstable/plugin/hookspecs.py",
        "cronstable/plugin/loaded.py",
        "cronstable/plugin/manager.py",
        "cronstable/plugin/validators.py",
    }


def test_only_discovery_imports_stevedore(host_sources: Sources, plugin_sources: Sources) -> None:
    assert importers({**host_sources, **plugin_sources}, "stevedore") == {"cronstable/plugin/discovery.py"}


def test_only_the_schedule_parser_imports_croniter(host_sources: Sources, plugin_sources: Sources) -> None:
    assert len(importers({**host_sources, **plugin_sources}, "croniter")) == 1


def test_plugins_do_not_import_each_other(plugin_sources: Sources) -> None:
    packages = {path.parts[3] for path in plugin_sources}
    for path, tree in plugin_sources.items():
        others = packages - {path.parts[3]}
        for name in imports(tree):
            assert name.split(".")[0] not in others, f"{path} imports {name}"


def texts(tree: ast.Module) -> set[str]:
    """List a module's string constants, except docstrings."""
    docs = {id(node.value) for node in ast.walk(tree) if isinstance(node, ast.Expr)}
    constants = (node for node in ast.walk(tree) if isinstance(node, ast.Constant) and id(node) not in docs)
    return {node.value for node in constants if isinstance(node.value, str)}


def test_the_host_names_no_plugin_outside_its_hint_table(host_sources: Sources, plugin_sources: Sources) -> None:
    names = {path.parts[part] for path in plugin_sources for part in (1, 3)}
    for path, tree in host_sources.items():
        if path != Path("cronstable/plugin/hints.py"):
            assert not [(text, name) for text in texts(tree) for name in names if name in text], path
            assert not [name for name in imports(tree) if name.split(".")[0] in names], path


def test_the_host_names_the_daemon_as_text_only_in_one_forwarding(
    host_sources: Sources,
) -> None:
    naming = {
        str(path)
        for path, tree in host_sources.items()
        if path.parts[0] == "cronstable" and any("cronstable_daemon" in text for text in texts(tree))
    }
    assert naming == {"cronstable/testing/sim/__init__.py"}


def test_every_bundled_plugin_is_in_the_tool_configuration(repo: Path, plugin_sources: Sources) -> None:
    project = tomllib.loads((repo / "pyproject.toml").read_text())
    tools = project["tool"]
    distributions = {"cronstable", *(path.parts[1] for path in plugin_sources)}
    assert distributions == set(project["dependency-groups"]["workspace"]) == set(tools["uv"]["sources"])
    packages = {path.parts[3] for path in plugin_sources}
    assert packages <= set(tools["importlinter"]["root_packages"])
    assert packages == set(tools["importlinter"]["contracts"][-1]["source_modules"])
    assert {f"plugins/{path.parts[1]}/src" for path in plugin_sources} == set(tools["mypy"]["mypy_path"])


def test_only_the_claims_package_and_the_simulator_reach_into_the_claim_log(host_sources: Sources) -> None:
    private = re.compile(r"\.(session|open_session)$|\.state\.ledger$|claims\.(runs|pending|log)$")
    found = [
        f"{path}:{node.lineno}"
        for path, tree in host_sources.items()
        if path.parts[1] in ("engine", "lifecycle", "features") and path.parts[2] != "claims"
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute) and private.search(ast.unparse(node))
    ]
    assert found == []


@pytest.fixture(scope="module")
def graph(plugin_sources):
    plugins = {path.parts[3] for path in plugin_sources}
    return grimp.build_graph("cronstable", "cronstable_daemon", *plugins, cache_dir=None)


PUBLIC = ("__main__", "api", "builtin", "cluster", "leadership", "testing")
SCRIPTS = {"cronstable.process.drain_helper", "cronstable.process.exec_helper"}
"""The host's spawner starts these by their paths."""


def test_the_host_has_only_what_a_plugin_or_the_public_api_reaches(graph):
    host = graph.find_descendants("cronstable")
    waiting = {module for module in host if module.split(".")[1] in PUBLIC}
    reached = set()
    while waiting:
        module = waiting.pop()
        reached.add(module)
        package = module.rpartition(".")[0]
        waiting |= {package, *graph.find_modules_directly_imported_by(module)} & host - reached
    assert host - reached == SCRIPTS, "move what only the daemon uses to cronstable_daemon"


def test_there_is_no_import_cycle_even_in_functions_or_type_checking_blocks(graph):
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    order = list(graphlib.TopologicalSorter(imports).static_order())  # raises CycleError with the cycle
    assert order.index("cronstable.model.job") < order.index("cronstable_daemon.assembly")
