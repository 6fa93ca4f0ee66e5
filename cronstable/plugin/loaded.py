"""What is known of one plugin while the plugins are loaded."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import NamedTuple

import msgspec
import pluggy
from msgspec import Struct

from cronstable.plugin import hints
from cronstable.plugin.descriptors import (
    CalendarSource,
    CliCommand,
    ConfigFragment,
    Descriptor,
    ElectionBackend,
    LogStoreBackend,
    NotifierBackend,
    ObserverProvider,
    RuleProvider,
    RunnerBackend,
    ServiceProvider,
    StateStoreBackend,
)
from cronstable.plugin.discovery import DiscoveredPlugin, PluginInfo

YIELDS: Mapping[str, tuple[str, type[Descriptor]]] = MappingProxyType(
    {
        "cronstable_election_backends": (hints.ELECTION_BACKEND, ElectionBackend),
        "cronstable_state_stores": (hints.STATE_STORE, StateStoreBackend),
        "cronstable_notifiers": (hints.NOTIFIER, NotifierBackend),
        "cronstable_config_fragments": ("configuration fragment", ConfigFragment),
        "cronstable_services": ("service", ServiceProvider),
        "cronstable_cli_commands": (hints.COMMAND, CliCommand),
        "cronstable_runners": ("runner", RunnerBackend),
        "cronstable_run_observers": ("observer", ObserverProvider),
        "cronstable_calendar_sources": (hints.CALENDAR_SOURCE, CalendarSource),
        "cronstable_admission_rules": ("admission rule", RuleProvider),
        "cronstable_log_stores": ("log store", LogStoreBackend),
    }
)
"""The display name and type of the descriptors that each hook yields."""


class LoadedPlugin(Struct):
    """The results collected while one plugin is loaded."""

    found: DiscoveredPlugin
    error: str | None = None
    hooks: tuple[str, ...] = ()
    descriptors: list[Descriptor] = msgspec.field(default_factory=list)
    validators: dict[str, list[pluggy.HookImpl]] = msgspec.field(default_factory=dict)

    @property
    def plugin(self) -> PluginInfo:
        return self.found.plugin

    @property
    def usable(self) -> bool:
        return self.error is None and not self.found.disabled

    def list_features(self) -> tuple[str, ...]:
        return tuple(f"{kind}:{name}" for kind, name in map(identify_feature, self.descriptors))


class FeatureName(NamedTuple):
    """What only one plugin can provide, such as the ``kind`` "notifier" with the ``name`` "mail"."""

    kind: str
    name: str


def identify_feature(descriptor: Descriptor) -> FeatureName:
    """Return the kind and the name of the feature that a descriptor declares."""
    kind = next(kind for kind, cls in YIELDS.values() if isinstance(descriptor, cls))
    name = descriptor.id if isinstance(descriptor, ConfigFragment) else descriptor.name
    return FeatureName(kind, name)
