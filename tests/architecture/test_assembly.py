"""Checks that a missing wire in the daemon's assembly is an error, and that no wire points at a later component."""

import ast
import importlib
import inspect
import pkgutil
import re
from functools import partial

import pytest

from cronstable.daemon import assembly, components
from cronstable.daemon.components.build import build_components
from cronstable.daemon.components.components import Components
from cronstable.daemon.features import import_features
from cronstable.daemon.phases import Phases
from tests.daemons import Fleet, virtual

BUILDERS = [
    importlib.import_module(f"{components.__name__}.{found.name}")
    for found in pkgutil.iter_modules(components.__path__)
    if found.name != "components"
]
FEATURES = [inspect.getmodule(feature) for feature in import_features()]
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
    # Programs that were written for release 2.0 build a ClusterManager without it.
    assert set(optional) <= {"ClusterManager(current)"}


@MODULES
def test_nothing_is_bound_late(module):
    tree = ast.parse(inspect.getsource(module))
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
    inner = [node for function in functions for line in function.body for node in ast.walk(line)]
    assert [node.lineno for node in inner if isinstance(node, ast.Lambda | ast.FunctionDef)] == []


@virtual
async def test_the_daemon_passes_on_every_kind_of_call_of_a_feature():
    """The lists of ``Phases`` have defaults, so mypy would accept an assembly that forgets one."""
    added = Phases(**{name: [object()] for name in Phases.__struct_fields__})
    async with Fleet().running() as fleet:
        node = await fleet.start()
        first = node.load()
        joined = assembly.list_phases(build_components(first, first.config, node.make_dependencies()), added)
    assert [name for name in added.__struct_fields__ if getattr(added, name)[0] not in getattr(joined, name)] == []


def test_each_component_has_the_name_of_its_class():
    names = {name: re.sub(r"\B(?=[A-Z])", "_", cls).lower() for name, cls in Components.__annotations__.items()}
    assert {name for name in names if name != names[name]} == {"log", "tasks", "run_tasks"}


@virtual
async def test_each_component_is_built_once_and_in_the_listed_order(monkeypatch):
    built = []

    def record(parts, name, value):
        built.append(name)
        vars(parts)[name] = value

    monkeypatch.setattr(Components, "__setattr__", record)
    async with Fleet().running() as fleet:
        await fleet.start()
    assert built == list(Components.__annotations__)
    # With a default, a builder could read a component before it exists.
    assert [name for name in built if hasattr(Components, name)] == []
