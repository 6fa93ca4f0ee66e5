"""Checks the size limits of the sources, their class names and the absence of import cycles."""

import ast
import graphlib
from collections import Counter

import grimp


def test_no_source_file_has_more_than_600_lines(repo, host_sources, plugin_sources):
    paths = [
        *host_sources,
        *plugin_sources,
        *(repo / "cronstable_builtin").rglob("*.js"),
        *(repo / "cronstable_builtin").rglob("*.css"),
    ]
    assert [str(path) for path in paths if (repo / path).read_bytes().count(b"\n") > 600] == []


def test_no_source_folder_has_more_than_25_files(repo):
    paths = [*repo.glob("cronstable*/**/*"), *repo.glob("plugins/*/src/**/*")]
    sizes = Counter(path.parent for path in paths if path.is_file() and path.parent.name != "__pycache__")
    assert {str(folder): size for folder, size in sizes.items() if size > 25} == {}


def test_there_is_no_import_cycle_even_in_functions_or_type_checking_blocks(plugin_sources):
    plugins = {path.parts[3] for path in plugin_sources}
    graph = grimp.build_graph("cronstable", "cronstable_builtin", *plugins, cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in graph.modules}
    order = list(graphlib.TopologicalSorter(imports).static_order())  # raises CycleError with the cycle
    assert order.index("cronstable.model.job") < order.index("cronstable.daemon.assembly")


def test_each_class_name_is_used_once(host_sources):
    names = Counter(node.name for tree in host_sources.values() for node in tree.body if isinstance(node, ast.ClassDef))
    # These two are released names of both `cronstable.api` and `cronstable.testing`.
    assert {name for name, count in names.items() if count > 1} == {"Member", "Refused"}
