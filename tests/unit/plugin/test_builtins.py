"""Built-in plugins pass the checks for third-party plugins, including those that are skipped at start."""

import sys

import pytest

from cronstable.plugin.builtins import BUILTIN_MODULES
from cronstable.plugin.manager import Plugins, Provided, load_plugins
from cronstable.plugin.validate import check, is_first_party, validate_schemas


@pytest.fixture(scope="module")
def plugins() -> Plugins:
    return load_plugins({})


def provided(plugins: Plugins) -> list[Provided]:
    by_name = (plugins.election_backends, plugins.state_stores, plugins.notifiers, plugins.services)
    more = (plugins.observers, plugins.cli_commands, plugins.runners, plugins.calendar_sources)
    return [one for mapping in (*by_name, *more) for one in mapping.values()] + list(plugins.fragments)


def test_every_builtin_is_usable(plugins: Plugins) -> None:
    builtins = [health for health in plugins.health if health.plugin.builtin]
    assert [health.plugin.module for health in builtins] == list(BUILTIN_MODULES)
    assert [(health.plugin.name, health.error) for health in builtins if not health.ok] == []


def test_every_descriptor_that_is_not_checked_at_start_is_sound_and_has_valid_examples() -> None:
    own = [one for one in provided(load_plugins({})) if one.plugin.builtin or is_first_party(one.descriptor)]
    assert own
    for one in own:
        check(one.descriptor)
        validate_schemas(one.descriptor)


def test_the_http_runner_is_listed_and_disabled_with_the_job_keys(plugins: Plugins) -> None:
    assert plugins.runners["http"].plugin.name == "builtin.jobs"
    assert "http" not in load_plugins({"CRONSTABLE_DISABLED_PLUGINS": "builtin.jobs"}).runners


def test_without_the_package_the_host_loads_its_own_plugins_quietly(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "cronstable_daemon", None)
    plugins = load_plugins({})
    names = [health.plugin.name for health in plugins.health if health.plugin.builtin]
    assert names == ["builtin.jobs", "builtin.cluster", "builtin.state", "builtin.notify"]
    assert list(plugins.list_warnings()) == []
    assert "http" not in plugins.runners


def test_one_missing_module_of_the_package_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "cronstable_daemon.builtin.web", None)
    (warning,) = load_plugins({}).list_warnings()
    assert warning.startswith("plugin builtin.web ")
