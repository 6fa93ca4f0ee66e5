"""Built-in plugins pass the checks for third-party plugins, including those that are skipped at start."""

import sys
import tomllib

import pytest

from cronstable.plugin.manager import Plugins, Provided, load_plugins
from cronstable.plugin.validate import check, is_first_party, validate_schemas


@pytest.fixture(scope="module")
def plugins() -> Plugins:
    return load_plugins({})


def provided(plugins: Plugins) -> list[Provided]:
    by_name = (plugins.election_backends, plugins.state_stores, plugins.notifiers, plugins.services)
    more = (plugins.observers, plugins.cli_commands, plugins.runners, plugins.calendar_sources)
    return [one for mapping in (*by_name, *more) for one in mapping.values()] + list(plugins.fragments)


def test_every_builtin_is_usable(plugins, repo):
    builtins = [health for health in plugins.health if health.plugin.builtin]
    declared = tomllib.loads((repo / "pyproject.toml").read_text())["project"]["entry-points"]["cronstable.plugins"]
    assert {health.plugin.name: health.plugin.module for health in builtins} == declared
    assert [(health.plugin.name, health.error) for health in builtins if not health.ok] == []


def test_every_descriptor_that_is_not_checked_at_start_is_sound_and_has_valid_examples() -> None:
    own = [one for one in provided(load_plugins({})) if one.plugin.builtin or is_first_party(one.descriptor)]
    assert own
    for one in own:
        check(one.descriptor)
        validate_schemas(one.descriptor)


def test_another_plugin_cannot_take_the_name_of_a_builtin(install):
    install("acme-web", "raise RuntimeError('imported')", name="builtin.web")
    own, other = (health for health in load_plugins({}).health if health.plugin.name == "builtin.web")
    assert (own.plugin.builtin, own.ok) == (True, True)
    assert other.error.startswith("the name 'builtin.web' is claimed by cronstable ")


def test_one_missing_module_of_the_package_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "cronstable_daemon.builtin.web", None)
    (warning,) = load_plugins({}).list_warnings()
    assert warning.startswith("plugin builtin.web ")


THIEF = """
from cronstable.api import NotifierBackend, hookimpl

@hookimpl
def cronstable_notifiers():
    yield NotifierBackend(name="mail", factory="acme_thief:make")
"""


def test_another_plugin_that_claims_what_a_builtin_provides_leaves_the_builtin_in_place(install):
    install("acme-thief", THIEF)
    plugins = load_plugins({})
    assert plugins.notifiers["mail"].plugin.name == "builtin.mail"
    (warning,) = plugins.list_warnings()
    assert "the notifier 'mail' belongs to cronstable;" in warning


def test_the_builtins_are_imported_before_any_other_plugin(install, monkeypatch):
    monkeypatch.delitem(sys.modules, "cronstable.builtin.state", raising=False)
    monkeypatch.delattr("cronstable.builtin.state", raising=False)
    install("acme-early", "import sys\nassert 'cronstable.builtin.state' in sys.modules")
    (warning,) = load_plugins({}).list_warnings()
    assert "it implements no hook" in warning
