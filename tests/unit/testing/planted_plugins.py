"""Installs a plugin from its source for one test, and runs one check of a contract on it."""

import sys
from types import ModuleType

import anyio
import pytest

from cronstable.plugin import manager
from cronstable.plugin.discovery import DiscoveredPlugin, PluginInfo
from tests.rule_plugins import list_builtins


def install(monkeypatch, source):
    """Make ``source`` the only foreign plugin. Its module and its entry point are named ``planted``."""
    module = ModuleType("planted")
    exec(source, vars(module))
    monkeypatch.setitem(sys.modules, "planted", module)
    found = DiscoveredPlugin(PluginInfo("planted", "acme", "1", "planted", builtin=False), namespace=module)
    monkeypatch.setattr(manager, "discover", lambda *_, **__: (*list_builtins(), found))


def list_cases(faults):
    """CI plants the first fault of each check, and the tests for a release plant the others."""
    cases, seen = [], set()
    for check, *rest in faults:
        cases.append(pytest.param(check, *rest, id=check, marks=[pytest.mark.release] if check in seen else []))
        seen.add(check)
    return cases


def find_check(suite, word):
    (name,) = [name for name in suite.kit_tests() if word in name]
    return name


def read_failure(suite, word, harness):
    """Return the failure of the check that has ``word`` in its name."""
    with pytest.raises(AssertionError) as failure:
        anyio.run(getattr(suite(), find_check(suite, word)), harness)
    return "\n".join([str(failure.value), *failure.value.__notes__])
