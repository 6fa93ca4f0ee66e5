"""Checks that a missing wire in the daemon's assembly is an error, and that no stage shows more than it must."""

import ast
import importlib
import inspect
import pkgutil
from functools import partial

import pytest

from cronstable_daemon import assembly
from cronstable_daemon.lifecycle import components, daemon
from cronstable_daemon.lifecycle.components.components import Components
from cronstable_daemon.lifecycle.features import Feature
from cronstable_daemon.lifecycle.phases import Phases

BUILDERS = [
    importlib.import_module(f"{components.__name__}.{found.name}")
    for found in pkgutil.iter_modules(components.__path__)
    if found.name != "components"
]
FEATURES = [inspect.getmodule(feature) for feature in Feature.__subclasses__()]
MODULES = pytest.mark.parametrize("module", [assembly, *BUILDERS, *FEATURES], ids=lambda module: module.__name__)


@MODULES
def test_every_constructor_argument_is_required(module):
    """With a default, mypy would accept the call after the argument is deleted."""
    calls = [node for node in ast.walk(ast.parse(inspect.getsource(module))) if isinstance(node, ast.Call)]
    built = [(call, vars(module).get(getattr(call.func, "id", ""))) for call in calls]
    optional = []
    for call, cls in [(call, cls) for call, cls in built if inspect.isclass(cls) and cls not in (partial, Phases)]:
        signature = inspect.signature(cls)
        passed = signature.bind(*call.args, **{keyword.arg: None for keyword in call.keywords}).arguments
        optional += [f"{cls.__name__}({n})" for n in passed if signature.parameters[n].default is not signature.empty]
    assert any(inspect.isclass(cls) for _, cls in built)
    # A program that only elects builds a ClusterManager without it.
    assert set(optional) <= {"ClusterManager(current)"}


def test_each_listed_component_is_used_outside_its_builder():
    used = set()
    for module in (assembly, daemon, *BUILDERS, *FEATURES):
        for definition in ast.parse(inspect.getsource(module)).body:
            attributes = (node for node in ast.walk(definition) if isinstance(node, ast.Attribute))
            parts = [node for node in attributes if ast.unparse(node.value) in ("parts", "self._parts", "core")]
            built = {node.attr for node in parts if isinstance(node.ctx, ast.Store)}
            used |= {node.attr for node in parts} - built
    assert set(inspect.get_annotations(Components)) - used == set()
