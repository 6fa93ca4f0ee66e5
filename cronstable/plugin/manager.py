"""Loads plugins into a typed catalogue of their features and errors.

pluggy validates the hooks once, at start. Later code reads only the catalogue. A plugin is used completely or not at
all, because a partly loaded plugin would turn some of its configuration into unknown keys.
"""

from __future__ import annotations

import importlib
import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from importlib.metadata import distributions
from types import MappingProxyType, ModuleType
from typing import Generic, TextIO, TypeVar

import msgspec
import pluggy
from msgspec import Struct

from cronstable import __version__
from cronstable.cron.phrases import join_words
from cronstable.model.finding import Problem
from cronstable.model.job import Json
from cronstable.plugin import hints, hookspecs
from cronstable.plugin.builtins import BUILTIN_MODULES, BUILTIN_PARTS, get_plugin_name, is_installed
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
from cronstable.plugin.discovery import DISABLED_VARIABLE, DiscoveredPlugin, PluginInfo, discover, format_error
from cronstable.plugin.errors import FactoryError, PluginError
from cronstable.plugin.validate import check, is_first_party, list_key_paths, validate_schemas
from cronstable.plugin.validators import ARGUMENT_BY_HOOK, Validators, iterate_result

__all__ = ["PluginHealth", "PluginInfo", "Plugins", "Provided", "load_factory", "load_plugins"]

T = TypeVar("T")
D = TypeVar("D", bound=Descriptor)

TRACE_VARIABLE = "CRONSTABLE_TRACE_PLUGINS"

_YIELDS: Mapping[str, tuple[str, type[Descriptor]]] = MappingProxyType(
    {
        "cronstable_election_backends": (hints.ELECTION_BACKEND, ElectionBackend),
        "cronstable_state_stores": (hints.STATE_STORE, StateStoreBackend),
        "cronstable_notifiers": (hints.NOTIFIER, NotifierBackend),
        "cronstable_config_fragments": ("configuration fragment", ConfigFragment),
        "cronstable_services": ("service", ServiceProvider),
        "cronstable_cli_commands": ("command", CliCommand),
        "cronstable_runners": ("runner", RunnerBackend),
        "cronstable_run_observers": ("observer", ObserverProvider),
        "cronstable_calendar_sources": (hints.CALENDAR_SOURCE, CalendarSource),
        "cronstable_admission_rules": ("admission rule", RuleProvider),
        "cronstable_log_stores": ("log store", LogStoreBackend),
    }
)
"""The display name and type of the descriptors that each hook yields."""

KEY = "configuration key"
"""The ``kind`` that identifies a configuration key in messages and lookups."""


class Provided(Struct, Generic[T], frozen=True):
    """A descriptor and the plugin that yielded it."""

    descriptor: T
    plugin: PluginInfo


class PluginHealth(Struct, frozen=True):
    """The result of loading one plugin. Broken and disabled plugins are not used.

    ``hooks`` lists the hooks it implements. ``provides`` has a ``"kind:name"`` for each descriptor that it yielded.
    """

    plugin: PluginInfo
    ok: bool
    error: str | None = None
    hooks: tuple[str, ...] = ()
    disabled: bool = False
    provides: tuple[str, ...] = ()


class Plugins(Struct, frozen=True):
    """The features of all usable plugins: built-in plugins first, then third-party plugins by name.

    ``unknown_disabled`` lists the names in CRONSTABLE_DISABLED_PLUGINS that match no plugin.
    ``overridden`` holds the paths of the built-in keys that third-party plugins have taken.
    """

    election_backends: Mapping[str, Provided[ElectionBackend]]
    state_stores: Mapping[str, Provided[StateStoreBackend]]
    notifiers: Mapping[str, Provided[NotifierBackend]]
    services: Mapping[str, Provided[ServiceProvider]]
    cli_commands: Mapping[str, Provided[CliCommand]]
    fragments: tuple[Provided[ConfigFragment], ...]
    health: tuple[PluginHealth, ...]
    unknown_disabled: tuple[str, ...] = ()
    validators: Validators = msgspec.field(default_factory=Validators)
    runners: Mapping[str, Provided[RunnerBackend]] = msgspec.field(default_factory=dict)
    observers: Mapping[str, Provided[ObserverProvider]] = msgspec.field(default_factory=dict)
    calendar_sources: Mapping[str, Provided[CalendarSource]] = msgspec.field(default_factory=dict)
    overridden: frozenset[str] = frozenset()
    rules: Mapping[str, Provided[RuleProvider]] = msgspec.field(default_factory=dict)
    log_stores: Mapping[str, Provided[LogStoreBackend]] = msgspec.field(default_factory=dict)
    job_validators: Validators = msgspec.field(default_factory=Validators)

    def check_config(self, config: Mapping[str, Json]) -> Iterator[tuple[PluginInfo, Problem]]:
        """Run the validators on one configuration file, and yield each problem with its plugin."""
        return self.validators.run(config)

    def find_section_owner(self, section: str) -> Provided[ServiceProvider] | Provided[LogStoreBackend] | None:
        """Return the service or log store that ``section`` configures, or None."""
        service = next((each for each in self.services.values() if each.descriptor.section == section), None)
        return service or next((each for each in self.log_stores.values() if each.descriptor.section == section), None)

    def list_warnings(self) -> Iterator[str]:
        """Yield a warning for each broken plugin and each unknown name in CRONSTABLE_DISABLED_PLUGINS."""
        for health in self.health:
            if health.error is not None:
                yield f"plugin {health.plugin} cannot be used: {health.error}"
        for name in self.unknown_disabled:
            yield f"{DISABLED_VARIABLE} names {name!r}, which is not an installed plugin"

    def explain_missing(self, kind: str, name: str) -> str | None:
        """Explain why no plugin provides ``name``, for use in an error message. Return None if no reason is known.

        ``kind`` is a kind from ``PluginHealth.provides``, or ``KEY`` if ``name`` is a dotted key path.
        """
        known = hints.PATHS.get(name) if kind == KEY else hints.PROVIDERS.get((kind, name))
        broken = [health for health in self.health if health.error is not None]
        for health in broken:
            if f"{kind}:{name}" in health.provides or health.plugin.distribution == known:
                return f"plugin {health.plugin} provides it but cannot be used: {health.error}"
        disabled = [health.plugin for health in self.health if health.disabled]
        for plugin in disabled:
            if plugin.distribution == known:
                return f"plugin {plugin} provides it but is disabled by {DISABLED_VARIABLE}"
        if known is not None:
            from cronstable.plugin.install_command import format_install_command

            host = next(iter(distributions(name="cronstable")), None)
            return f"{known} provides it{hints.INSTALL_WITH}{format_install_command(known, host, sys.executable)}"
        # A plugin that failed before it yielded anything could be the provider.
        silent = [f"{health.plugin}: {health.error}" for health in broken if not health.provides]
        if silent:
            return f"it may come from a plugin that cannot be used: {'; '.join(silent)}"
        if disabled:
            return f"it may come from a plugin that {DISABLED_VARIABLE} disables: {join_words(map(str, disabled))}"
        return None


def load_plugins(
    environ: Mapping[str, str],
    *,
    timer: Callable[[], float] | None = None,
    trace_to: TextIO | None = None,
    builtins: tuple[str, ...] = BUILTIN_MODULES,
) -> Plugins:
    """Load and validate all built-in and installed plugins. Record failures in ``health`` instead of raising.

    If CRONSTABLE_TRACE_PLUGINS is set and not ``0``, write a trace to ``trace_to`` (default: stderr). The trace
    includes import times if there is a ``timer``, which returns seconds.
    """
    disabled = frozenset(filter(None, map(str.strip, environ.get(DISABLED_VARIABLE, "").split(","))))
    catalogue = _PluginManager(hookspecs.PROJECT)
    catalogue.add_hookspecs(hookspecs)
    found = [_import_builtin(module, disabled, timer) for module in builtins if is_installed(module)]
    loaded = [_load(catalogue, entry) for entry in found]
    # Import third-party plugins last, so that their side effects cannot disturb the built-in ones.
    third_parties = discover(disabled, timer)
    loaded += [_load(catalogue, entry) for entry in third_parties]
    overridden = _withdraw_overridden(loaded)
    _withdraw_yielding_names(loaded)
    _withdraw_yielding_keys(loaded)
    _refuse_duplicates(loaded)
    if environ.get(TRACE_VARIABLE, "0") not in ("", "0"):
        _trace(loaded, trace_to or sys.stderr)
    return msgspec.structs.replace(_build_catalogue(loaded, disabled), overridden=overridden)


def load_factory(target: str, provided: Provided[T]) -> Callable[..., object]:
    """Import the callable named ``"module:attribute"``. On failure, raise a ``FactoryError`` naming the plugin."""
    module, _, attributes = target.partition(":")
    try:
        found: object = importlib.import_module(module)
        for attribute in attributes.split("."):
            found = getattr(found, attribute)
    except (Exception, SystemExit) as error:  # third-party code can raise anything
        raise FactoryError(str(provided.plugin), target, f"did not load: {format_error(error)}") from error
    if not callable(found):
        raise FactoryError(str(provided.plugin), target, "is not callable")
    return found


class _PluginManager(pluggy.PluginManager):
    def parse_hookimpl_opts(self, plugin: object, name: str) -> pluggy.HookimplOpts | None:
        """Skip a module's classes and constants. They cannot be hooks, and pluggy is slow to inspect them."""
        if isinstance(plugin, ModuleType) and name in vars(plugin) and not inspect.isroutine(vars(plugin)[name]):
            return None
        return super().parse_hookimpl_opts(plugin, name)


class _LoadedPlugin(Struct):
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
        return tuple(f"{kind}:{name}" for kind, name in map(_identify, self.descriptors))


def _import_builtin(module: str, disabled: frozenset[str], timer: Callable[[], float] | None) -> DiscoveredPlugin:
    plugin = PluginInfo(get_plugin_name(module), "cronstable", __version__, module, builtin=True)
    if plugin.name in disabled:
        return DiscoveredPlugin(plugin, disabled=True)
    begin = timer() if timer else 0.0
    try:
        namespace = _import_with_part(module)
    except Exception as error:  # noqa: BLE001  # such as a missing dependency
        return DiscoveredPlugin(plugin, error=format_error(error))
    return DiscoveredPlugin(plugin, namespace=namespace, took=timer() - begin if timer else None)


def _import_with_part(name: str) -> ModuleType:
    """Import a built-in plugin. If it has a part, return one module with the hooks of both."""
    module = importlib.import_module(name)
    part = BUILTIN_PARTS.get(name)
    if part is None or not is_installed(part):
        return module
    joined = ModuleType(name)
    vars(joined).update(vars(importlib.import_module(part)) | vars(module))
    return joined


def _load(catalogue: pluggy.PluginManager, found: DiscoveredPlugin) -> _LoadedPlugin:
    """Register a plugin, validate its hooks and collect their descriptors."""
    loaded = _LoadedPlugin(found, error=found.error)
    if found.namespace is None:
        return loaded
    name = f"{found.plugin.distribution}:{found.plugin.name}"
    try:
        _refuse_second_registration(catalogue, found)
        catalogue.register(found.namespace, name)
        hooks = _find_hooks(catalogue, name)
        loaded.hooks = tuple(sorted(hooks))
        for hook, implementations in hooks.items():
            for implementation in implementations:
                _call_hook(hook, implementation, loaded)
    except (Exception, SystemExit) as error:  # noqa: BLE001  # third-party code can raise anything
        loaded.error = str(error) if isinstance(error, PluginError) else format_error(error)
        # pluggy keeps a plugin whose validation failed, and would go on calling it.
        if catalogue.has_plugin(name):
            catalogue.unregister(name=name)
    return loaded


def _refuse_second_registration(catalogue: pluggy.PluginManager, found: DiscoveredPlugin) -> None:
    other = catalogue.get_name(found.namespace)
    if other is not None:
        raise PluginError(f"{found.plugin.module} is already loaded as {other}; remove one of the two entry points")


def _find_hooks(catalogue: pluggy.PluginManager, name: str) -> dict[str, list[pluggy.HookImpl]]:
    """Return a registered plugin's hook implementations, in specification order. Skip unknown optional hooks."""
    plugin = catalogue.get_plugin(name)
    implemented = {
        caller.name: [each for each in caller.get_hookimpls() if each.plugin_name == name]
        for caller in catalogue.get_hookcallers(plugin) or ()
    }
    known = (*_YIELDS, *ARGUMENT_BY_HOOK)
    for hook, implementations in implemented.items():
        if hook not in known and not all(each.optionalhook for each in implementations):
            raise PluginError(f"it implements an unknown hook {hook}; the hooks are {join_words(known)}")
    if not implemented:
        raise PluginError("it implements no hook; mark its functions with cronstable.api.hookimpl")
    return {hook: [_require_usable(hook, each) for each in implemented[hook]] for hook in known if hook in implemented}


def _require_usable(hook: str, implementation: pluggy.HookImpl) -> pluggy.HookImpl:
    function, is_wrapper = implementation.function, implementation.wrapper or implementation.hookwrapper
    argument = ARGUMENT_BY_HOOK.get(hook)
    if is_wrapper and argument is None:
        raise PluginError(f"{hook} is a hook wrapper; only {join_words(ARGUMENT_BY_HOOK)} can be wrapped")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise PluginError(f"{hook} is async; hooks are plain functions, called before there is an event loop")
    if argument is not None and not is_wrapper and argument not in implementation.argnames:
        raise PluginError(f"{hook} takes no argument; its signature is {hook}({argument})")
    return implementation


def _call_hook(hook: str, implementation: pluggy.HookImpl, loaded: _LoadedPlugin) -> None:
    if hook in ARGUMENT_BY_HOOK:
        loaded.validators.setdefault(hook, []).append(implementation)
        return
    kind, expected = _YIELDS[hook]
    for descriptor in iterate_result(implementation.function()):
        if not isinstance(descriptor, expected):
            raise PluginError(f"{hook} yielded a {type(descriptor).__name__}, not a {expected.__name__}")
        loaded.descriptors.append(descriptor)
        try:
            check(descriptor)
            if not (loaded.plugin.builtin or is_first_party(descriptor)):
                validate_schemas(descriptor)
        except PluginError as error:
            raise PluginError(f"{kind} {_identify(descriptor)[1]}: {error}") from error


def _identify(descriptor: Descriptor) -> tuple[str, str]:
    name = descriptor.id if isinstance(descriptor, ConfigFragment) else descriptor.name
    return next(kind for kind, cls in _YIELDS.values() if isinstance(descriptor, cls)), name


def _withdraw_overridden(loaded: list[_LoadedPlugin]) -> frozenset[str]:
    """Remove each overridable built-in feature whose key or name a third-party plugin provides. Return those keys."""
    others = [item for entry in loaded if entry.usable and not entry.plugin.builtin for item in entry.descriptors]
    names = set(map(_identify, others))
    paths = [path for item in others for path in list_key_paths(item)]
    taken = hints.OVERRIDABLE_KEYS.intersection(paths)
    taken |= {key for key in hints.CALENDAR_KEYS for path in paths if path.startswith((f"{key}.", f"{key}[]"))}
    for entry in filter(lambda entry: entry.plugin.builtin, loaded):
        kept: list[Descriptor] = []
        for item in entry.descriptors:
            keys = hints.OVERRIDABLE_KEYS.intersection(list_key_paths(item))
            if isinstance(item, ConfigFragment):
                kept.append(_omit_keys(item, taken))
            elif not keys or not (keys & taken or _identify(item) in names):
                kept.append(item)
        entry.descriptors = kept
    return taken


def _withdraw_yielding_names(loaded: list[_LoadedPlugin]) -> None:
    """Remove each feature in ``hints.YIELDING_NAMES`` from its first-party plugin if another plugin provides it."""
    for name in hints.YIELDING_NAMES:
        # A store without a schema declares its keys in a fragment, and may use ``state.NAME`` under another name.
        key = f"state.{name[1]}" if name[0] == hints.STATE_STORE else None
        claimants = [
            entry
            for entry in loaded
            if entry.usable
            and any(_identify(item) == name or key in list_key_paths(item) for item in entry.descriptors)
        ]
        for entry in claimants:
            if len(claimants) > 1 and entry.plugin.distribution == hints.PROVIDERS[name]:
                entry.descriptors = [item for item in entry.descriptors if _identify(item) != name]


def _withdraw_yielding_keys(loaded: list[_LoadedPlugin]) -> None:
    """Remove each of ``hints.YIELDING_KEYS`` from its first-party plugin if another provides it or a key below it."""
    for key in hints.YIELDING_KEYS:
        others = [entry for entry in loaded if entry.usable and entry.plugin.distribution != hints.PATHS[key]]
        paths = (path for entry in others for item in entry.descriptors for path in list_key_paths(item))
        if any(path == key or path.startswith((f"{key}.", f"{key}[]")) for path in paths):
            for entry in loaded:
                if entry.plugin.distribution == hints.PATHS[key]:
                    entry.descriptors = [
                        _omit_keys(item, frozenset({key}))
                        for item in entry.descriptors
                        if not (isinstance(item, RunnerBackend | LogStoreBackend) and key in list_key_paths(item))
                    ]


def _omit_keys(item: Descriptor, keys: frozenset[str]) -> Descriptor:
    if isinstance(item, ConfigFragment):
        schemas = {key: part for key, part in item.schemas.items() if key not in keys}
        return replace(item, schemas=schemas, not_in_defaults=item.not_in_defaults - keys)
    if isinstance(item, RuleProvider):
        return replace(item, keys=item.keys - keys, schedule_key="" if item.schedule_key in keys else item.schedule_key)
    return item


def _refuse_duplicates(loaded: list[_LoadedPlugin]) -> None:
    """Mark third-party plugins as broken if another plugin provides the same name or key.

    All providers are collected first, so that the result does not depend on the loading order.
    """
    claims: dict[tuple[str, str], list[_LoadedPlugin]] = {}
    for entry in filter(lambda entry: entry.usable, loaded):
        for descriptor in entry.descriptors:
            claims.setdefault(_identify(descriptor), []).append(entry)
            for path in list_key_paths(descriptor):
                claims.setdefault((KEY, path), []).append(entry)
    errors: dict[int, list[str]] = {}
    for (kind, name), claimants in claims.items():
        if len(claimants) > 1:
            providers = join_words(dict.fromkeys(str(entry.plugin) for entry in claimants))
            twice = " twice" if len({id(entry) for entry in claimants}) == 1 else ""
            for entry in claimants:
                if not entry.plugin.builtin or twice:
                    errors.setdefault(id(entry), []).append(f"{kind} {name!r} is provided by {providers}{twice}")
    for entry in loaded:
        if id(entry) in errors:
            entry.error = "; ".join(dict.fromkeys(errors[id(entry)])) + "; only one plugin can provide it"


def _index_by_name(loaded: list[_LoadedPlugin], cls: type[D]) -> Mapping[str, Provided[D]]:
    provided: dict[str, Provided[D]] = {}
    for entry in loaded:
        for descriptor in entry.descriptors:
            if isinstance(descriptor, cls):
                provided[_identify(descriptor)[1]] = Provided(descriptor, entry.plugin)
    return MappingProxyType(provided)


def _build_catalogue(loaded: list[_LoadedPlugin], disabled: frozenset[str]) -> Plugins:
    usable = [entry for entry in loaded if entry.usable]
    return Plugins(
        election_backends=_index_by_name(usable, ElectionBackend),
        state_stores=_index_by_name(usable, StateStoreBackend),
        notifiers=_index_by_name(usable, NotifierBackend),
        runners=_index_by_name(usable, RunnerBackend),
        observers=_index_by_name(usable, ObserverProvider),
        calendar_sources=_index_by_name(usable, CalendarSource),
        rules=_index_by_name(usable, RuleProvider),
        log_stores=_index_by_name(usable, LogStoreBackend),
        services=_index_by_name(usable, ServiceProvider),
        cli_commands=_index_by_name(usable, CliCommand),
        fragments=tuple(_index_by_name(usable, ConfigFragment).values()),
        health=tuple(
            PluginHealth(
                plugin=entry.plugin,
                ok=entry.usable,
                error=entry.error,
                hooks=entry.hooks,
                disabled=entry.found.disabled,
                provides=entry.list_features(),
            )
            for entry in loaded
        ),
        unknown_disabled=tuple(sorted(disabled - {entry.plugin.name for entry in loaded})),
        validators=_collect_validators(usable, hookspecs.CHECK_CONFIG),
        job_validators=_collect_validators(usable, hookspecs.CHECK_JOBS),
    )


def _collect_validators(usable: list[_LoadedPlugin], hook: str) -> Validators:
    return Validators([(entry.plugin, each) for entry in usable for each in entry.validators.get(hook, ())], hook)


def _trace(loaded: list[_LoadedPlugin], out: TextIO) -> None:
    for entry in loaded:
        took = "" if entry.found.took is None else f" in {entry.found.took * 1000:.1f} ms"
        if entry.found.disabled:
            state = f"disabled by {DISABLED_VARIABLE}"
        elif entry.found.namespace is None:
            state = "not imported"
        else:
            state = f"imported {entry.plugin.module}{took}"
        print(f"cronstable plugins: {entry.plugin}: {state}", file=out)
        for hook in entry.hooks:
            kind = _YIELDS[hook][0] if hook in _YIELDS else ""
            provided = [item for item in entry.list_features() if item.startswith(f"{kind}:")] if kind else ["checks"]
            print(f"cronstable plugins:   {hook}: {', '.join(provided) or 'nothing'}", file=out)
        if entry.error is not None:
            print(f"cronstable plugins:   cannot be used: {entry.error}", file=out)
