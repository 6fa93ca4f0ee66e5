"""Puts plugins with admission rules in place of the installed ones."""

import re
import sys
from functools import cache
from pathlib import Path
from types import ModuleType

from cronstable.api import ConfigFragment, RuleProvider, hookimpl
from cronstable.plugin import manager
from cronstable.plugin.discovery import DiscoveredPlugin, discover

GUIDE = Path(__file__).parents[1] / "docs/plugins/runners.md"
MODULE = "rule_under_test"


def read_guide():
    """Return the guide's plugin and its tests, as text."""
    section = GUIDE.read_text(encoding="utf-8").partition("## Decide when a run may start")[2]
    return re.findall(r"```python\n(.*?)```", section, re.DOTALL)


@cache
def list_builtins():
    return [found for found in discover(frozenset()) if found.plugin.builtin]


def use_module(monkeypatch, module):
    monkeypatch.setitem(sys.modules, MODULE, module)
    info = manager.PluginInfo("acme", "acme-rule", "1.0", MODULE, builtin=False)
    monkeypatch.setattr(
        manager, "discover", lambda *_, **__: [*list_builtins(), DiscoveredPlugin(info, namespace=module)]
    )
    return manager.load_plugins({})


def use_guide(monkeypatch):
    module = ModuleType(MODULE)
    exec(read_guide()[0], vars(module))
    return use_module(monkeypatch, module)


def use_factory(monkeypatch, factory, *, keys=("jobs[].gate", "gates"), schedule_key=""):
    """Use the rule ``gate``, whose keys accept any value."""
    module = ModuleType(MODULE)
    fragment = ConfigFragment(id="urn:gate", schemas={key: {"examples": ["x"]} for key in keys})
    provider = RuleProvider(name="gate", factory=f"{MODULE}:factory", keys=frozenset(keys), schedule_key=schedule_key)
    module.factory = factory
    module.cronstable_config_fragments = hookimpl(lambda: [fragment])
    module.cronstable_admission_rules = hookimpl(lambda: [provider])
    return use_module(monkeypatch, module)
