"""Loads plugins into a typed catalogue of their features and errors.

pluggy validates the hooks once, at start. Later code reads only the catalogue. A plugin is used completely or not at
all, because a partly loaded plugin would turn some of its configuration into unknown keys.
"""

import importlib
import inspect
import sys
from collections.abc import Callable, Iterator, Mapping
from importlib.metadata import distributions
from types import MappingProxyType, ModuleType
from typing import TextIO

import msgspec
import pluggy
from msgspec import Struct

from cronstable.cron.phrases import join_words
from cronstable.model.finding import Problem
from cronstable.model.job import Json
from cronstable.plugin import hints, hookspecs
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.conflicts import KEY, resolve_conflicts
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
from cronstable.plugin.discovery import DISABLED_VARIABLE, DiscoveredPlugin, PluginInfo, discover
from cronstable.plugin.errors import FactoryError, PluginError
from cronstable.plugin.loaded import YIELDS, LoadedPlugin, identify_feature
from cronstable.plugin.validate import check, is_first_party, validate_schemas
from cronstable.plugin.validators import ARGUMENT_BY_HOOK, Validators, iterate_result
lazy from cronstable.plugin.install_command import format_install_command

__all__ = ["KEY", "PluginHealth", "PluginInfo", "Plugins", "Provided", "load_factory", "load_plugins"]


TRACE_VARIABLE = "CRONSTABLE_TRACE_PLUGINS"


class Provided[T](Struct, frozen=True):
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
    """The features of all usable plugins: built-in plugins first, and each group by name.

    ``unknown_disabled`` lists the names in CRONSTABLE_DISABLED_PLUGINS that match no plugin.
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
    rules: Mapping[str, Provided[RuleProvider]] = msgspec.field(default_factory=dict)
    log_stores: Mapping[str, Provided[LogStoreBackend]] = msgspec.field(default_factory=dict)
    job_validators: Validators = msgspec.field(default_factory=Validators)

    def check_config(self, config: Mapping[str, Json]) -> Iterator[tuple[PluginInfo, Problem]]:
        """Run the validators on one configuration file, and yield each problem with its plugin."""
        return self.validators.run(config)

    def find_section_owner(self, section: str) -> Provided[ServiceProvider] | Provided[LogStoreBackend] | None:
        """Return the service or log store that ``section`` configures, or None."""
        for service in self.services.values():
            if service.descriptor.section == section:
                return service
        return next((store for store in self.log_stores.values() if store.descriptor.section == section), None)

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
    only_builtin: bool = False,
) -> Plugins:
    """Load and validate all installed plugins, or only the built-in ones. Record failures in ``health``.

    If CRONSTABLE_TRACE_PLUGINS is set and not ``0``, write a trace to ``trace_to`` (default: stderr). The trace
    includes import times if there is a ``timer``, which returns seconds.
    """
    disabled = frozenset(filter(None, map(str.strip, environ.get(DISABLED_VARIABLE, "").split(","))))
    catalogue = _PluginManager(hookspecs.PROJECT)
    catalogue.add_hookspecs(hookspecs)
    discovered = discover(disabled, timer, only_builtin=only_builtin)
    loaded = [_load(catalogue, entry) for entry in discovered]
    resolve_conflicts(loaded)
    if environ.get(TRACE_VARIABLE, "0") not in ("", "0"):
        _trace(loaded, trace_to or sys.stderr)
    return _build_catalogue(loaded, disabled)


def load_factory[T](target: str, provided: Provided[T]) -> Callable[..., object]:
    """Import the callable named ``"module:attribute"``. On failure, raise a ``FactoryError`` naming the plugin."""
    module, _, attributes = target.partition(":")
    try:
        found: object = importlib.import_module(module)
        for attribute in attributes.split("."):
            found = getattr(found, attribute)
    except (Exception, SystemExit) as error:  # third-party code can raise anything
        raise FactoryError(str(provided.plugin), target, f"did not load: {describe_bug(error)}") from error
    if not callable(found):
        raise FactoryError(str(provided.plugin), target, "is not callable")
    return found


class _PluginManager(pluggy.PluginManager):
    def parse_hookimpl_opts(self, plugin: object, name: str) -> pluggy.HookimplOpts | None:
        """Skip a module's classes and constants. They cannot be hooks, and pluggy is slow to inspect them."""
        if isinstance(plugin, ModuleType) and name in vars(plugin) and not inspect.isroutine(vars(plugin)[name]):
            return None
        return super().parse_hookimpl_opts(plugin, name)


def _load(catalogue: pluggy.PluginManager, found: DiscoveredPlugin) -> LoadedPlugin:
    """Register a plugin, validate its hooks and collect their descriptors."""
    loaded = LoadedPlugin(found, error=found.error)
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
        loaded.error = str(error if isinstance(error, PluginError) else describe_bug(error))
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
    implemented = {}
    for caller in catalogue.get_hookcallers(plugin) or ():
        implemented[caller.name] = [each for each in caller.get_hookimpls() if each.plugin_name == name]
    known = (*YIELDS, *ARGUMENT_BY_HOOK)
    for hook, implementations in implemented.items():
        if hook not in known and not all(each.optionalhook for each in implementations):
            raise PluginError(f"it implements an unknown hook {hook}; the hooks are {join_words(known)}")
    if not implemented:
        raise PluginError("it implements no hook; mark its functions with cronstable.api.hookimpl")
    hooks = {hook: implemented[hook] for hook in known if hook in implemented}
    for hook, implementations in hooks.items():
        for implementation in implementations:
            _require_usable(hook, implementation)
    return hooks


def _require_usable(hook: str, implementation: pluggy.HookImpl) -> None:
    function = implementation.function
    argument = ARGUMENT_BY_HOOK.get(hook)
    is_wrapper = implementation.wrapper or implementation.hookwrapper
    if is_wrapper and argument is None:
        raise PluginError(f"{hook} is a hook wrapper; only {join_words(ARGUMENT_BY_HOOK)} can be wrapped")
    if implementation.hookwrapper:
        raise PluginError(f"{hook} has hookwrapper=True; write wrapper=True, and return the results of its yield")
    if inspect.iscoroutinefunction(function) or inspect.isasyncgenfunction(function):
        raise PluginError(f"{hook} is async; hooks are plain functions, called before there is an event loop")
    if argument is not None and not is_wrapper and argument not in implementation.argnames:
        raise PluginError(f"{hook} takes no argument; its signature is {hook}({argument})")


def _call_hook(hook: str, implementation: pluggy.HookImpl, loaded: LoadedPlugin) -> None:
    if hook in ARGUMENT_BY_HOOK:
        loaded.validators.setdefault(hook, []).append(implementation)
        return
    kind, expected = YIELDS[hook]
    for descriptor in iterate_result(implementation.function()):
        if not isinstance(descriptor, expected):
            raise PluginError(f"{hook} yielded a {type(descriptor).__name__}, not a {expected.__name__}")
        loaded.descriptors.append(descriptor)
        try:
            check(descriptor)
            if not (loaded.plugin.builtin or is_first_party(descriptor)):
                validate_schemas(descriptor)
        except PluginError as error:
            raise PluginError(f"{kind} {identify_feature(descriptor).name}: {error}") from error


def _index_by_name[D: Descriptor](loaded: list[LoadedPlugin], cls: type[D]) -> Mapping[str, Provided[D]]:
    provided: dict[str, Provided[D]] = {}
    for entry in loaded:
        for descriptor in entry.descriptors:
            if isinstance(descriptor, cls):
                provided[identify_feature(descriptor).name] = Provided(descriptor, entry.plugin)
    return MappingProxyType(provided)


def _build_catalogue(loaded: list[LoadedPlugin], disabled: frozenset[str]) -> Plugins:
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


def _collect_validators(usable: list[LoadedPlugin], hook: str) -> Validators:
    return Validators([(entry.plugin, each) for entry in usable for each in entry.validators.get(hook, ())], hook)


def _trace(loaded: list[LoadedPlugin], out: TextIO) -> None:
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
            if hook in YIELDS:
                kind, _ = YIELDS[hook]
                provided = [item for item in entry.list_features() if item.startswith(f"{kind}:")]
            else:
                provided = ["checks"]
            print(f"cronstable plugins:   {hook}: {', '.join(provided) or 'nothing'}", file=out)
        if entry.error is not None:
            print(f"cronstable plugins:   cannot be used: {entry.error}", file=out)
