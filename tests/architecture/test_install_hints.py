"""The install hints name every plugin in plugins/, with all that a user can ask of it."""

from cronstable.config.schema import compose
from cronstable.plugin import hints
from cronstable.plugin.manager import load_plugins


def test_every_plugin_is_installed_and_has_a_hint(repo):
    folders = {path.parent.name for path in repo.glob("plugins/*/pyproject.toml")}
    assert folders <= {health.plugin.distribution for health in load_plugins({}).health}
    assert folders == {*hints.PROVIDERS.values(), *hints.PATHS.values()}


def test_every_backend_notifier_and_command_has_a_hint():
    plugins = load_plugins({})
    features = {
        hints.ELECTION_BACKEND: plugins.election_backends,
        hints.STATE_STORE: plugins.state_stores,
        hints.NOTIFIER: plugins.notifiers,
        hints.CALENDAR_SOURCE: plugins.calendar_sources,
        "command": plugins.cli_commands,
    }
    owners = {(kind, name): each.plugin.distribution for kind in features for name, each in features[kind].items()}
    assert {key: owner for key, owner in owners.items() if owner != "cronstable"} == hints.PROVIDERS


def test_every_key_has_a_hint():
    # The section of a backend is found through the backend's name.
    sections = {hints.ELECTION_BACKEND: "cluster", hints.STATE_STORE: "state", hints.CALENDAR_SOURCE: "calendars.*"}
    named = {f"{sections[kind]}.{name}" for kind, name in hints.PROVIDERS if kind in sections}
    owners = compose(load_plugins({})).owners
    assert {path: owner for path, owner in owners.items() if owner != "cronstable" and path not in named} == hints.PATHS
