"""Finds the installed plugin of a store under test, and checks it. The suites of leases and state stores inherit it."""

import sys
import warnings
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, NamedTuple, Protocol

from cronstable.plugin import hints
from cronstable.plugin.manager import PluginHealth, Plugins, Provided
from cronstable.testing._example_settings import InstalledBackend, NotBuilt
from cronstable.testing._loading import explain_missing, load_installed
from cronstable.testing.kit import AsyncContractKit


class NotProvenWarning(UserWarning):
    """A suite has passed, but could not check the plugin's entry point."""


class Kind(NamedTuple):
    """A kind of backend: its name in messages, its hook, and its field in ``Plugins``."""

    name: str
    hook: str
    field: str

    def get_installed(self, plugins: Plugins) -> Mapping[str, Provided[Any]]:
        installed: Mapping[str, Provided[Any]] = getattr(plugins, self.field)
        return installed


ELECTION = Kind(hints.ELECTION_BACKEND, "cronstable_election_backends", "election_backends")
STATE = Kind(hints.STATE_STORE, "cronstable_state_stores", "state_stores")


class Subject(NamedTuple):
    """What a suite knows of the code under test: its class, and the name that a state store gives itself."""

    kind: Kind
    cls: type
    test_module: str
    reported_name: str | None = None


class Harness(Protocol):
    def store(self) -> Any: ...


class EntryPointContract(AsyncContractKit, suite=True):
    """The test of a plugin's hook, schema and factory."""

    backend_name: str | None = None
    """The backend's name in a configuration. With None, the kit looks for the installed plugin of the store's class."""

    async def test_the_daemon_can_load_the_plugin(self, harness: Harness) -> None:
        """The plugin loads, its schema accepts its examples and no wrong key, and its factory builds from them."""
        store = harness.store()
        if hasattr(store, "acquire"):
            subject = Subject(ELECTION, type(store), type(self).__module__)
        else:
            subject = Subject(STATE, type(store), type(self).__module__, (await store.open()).backend)
        await check_entry_point(subject, self.backend_name)


async def check_entry_point(subject: Subject, name: str | None) -> None:
    """Check the installed backend ``name``, or else those of the subject. Warn of what cannot be checked."""
    kind = subject.kind
    if name is None:
        if _is_reference_store(subject.cls):
            return
        plugins = load_installed(lambda found: not any(health.disabled for health in found.health))
        backends = _find_backends(subject, plugins)
    else:
        plugins = load_installed(lambda found: name in kind.get_installed(found))
        installed = kind.get_installed(plugins)
        assert name in installed, explain_missing(kind.name, name, installed, plugins)
        backends = [installed[name]]
    for provided in backends:
        try:
            await InstalledBackend(provided, plugins).check()
        except NotBuilt as reason:
            _warn(
                f"the factory of the {kind.name} {provided.descriptor.name}. Give its schema an example that needs "
                f"no file or secret. This machine cannot build the others: {reason}"
            )


def _is_reference_store(cls: type) -> bool:
    return any(base.__module__.startswith(("cronstable.testing.", "cronstable.builtin.")) for base in cls.__mro__)


def _find_backends(subject: Subject, plugins: Plugins) -> list[Provided[Any]]:
    """Return the installed backends that use the subject's class. Fail if its plugin is broken."""
    kind = subject.kind
    owners = [health for health in plugins.health if _is_owner(health, subject)]
    infos = [health.plugin for health in owners]
    backends = [provided for provided in kind.get_installed(plugins).values() if provided.plugin in infos]
    if backends:
        # A plugin's other backends may need libraries that are not installed.
        beside = [each for each in backends if each.descriptor.factory.startswith(f"{subject.cls.__module__}:")]
        return beside or backends
    for health in owners:
        assert health.error is None, f"The daemon cannot use the plugin {health.plugin}: {health.error}"
        assert kind.hook not in health.hooks, f"{kind.hook} of the plugin {health.plugin} yields nothing."
    is_lease_of_a_state_store = kind is ELECTION and any(STATE.hook in health.hooks for health in owners)
    if not is_lease_of_a_state_store:
        _warn(
            f"the entry point, the schema and the factory of {subject.cls.__name__}. No installed plugin provides it. "
            "Install your plugin with `pip install -e .`, and set `backend_name` on the suite."
        )
    return []


def _is_owner(health: PluginHealth, subject: Subject) -> bool:
    """Return whether the subject belongs to a plugin. One link is enough, because a mistake may break the others."""
    packages = {_get_package(base.__module__) for base in subject.cls.__mro__} - {"cronstable"}
    if health.plugin.distribution in hints.FIRST_PARTY:
        # Another plugin may build on one of ours, or report the same name.
        return _get_package(health.plugin.module) == _get_package(subject.cls.__module__) != "cronstable"
    if _get_package(health.plugin.module) in packages:
        return True
    hooks = _get_names(health.plugin.module)
    imported = _get_names(subject.test_module)
    for name, value in hooks.items():
        if isinstance(value, frozenset) and value and imported.get(name) is value:
            return True  # The tests have imported the plugin's capabilities.
    # The catalogue has no descriptors of a broken plugin, so ask the hook itself. It may be missing, or raise.
    for hook in (ELECTION.hook, STATE.hook):
        with suppress(Exception):
            for descriptor in hooks[hook]():
                if _get_package(descriptor.factory) in packages:
                    return True
                if hook == subject.kind.hook and descriptor.name == subject.reported_name:
                    return True
    return False


def _get_package(target: str) -> str:
    return target.partition(":")[0].partition(".")[0]


def _get_names(module: str) -> Mapping[str, Any]:
    return getattr(sys.modules.get(module), "__dict__", {})


def _warn(unproven: str) -> None:
    # A project that turns warnings into errors must still pass.
    with warnings.catch_warnings(action="always"):
        warnings.warn(f"Not proven: {unproven}", NotProvenWarning, stacklevel=1)
