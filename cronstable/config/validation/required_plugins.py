"""Checks that the distributions in ``requiredPlugins`` are installed, have a fitting version and can be used."""

from collections.abc import Iterator, Sequence
from typing import Final

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name
from packaging.version import InvalidVersion, Version

from cronstable.config.plugin_failures import describe_plugin_failure
from cronstable.config.validation.messages import quote
from cronstable.model.finding import KeyPath, Problem
from cronstable.model.job import Json
from cronstable.plugin.discovery import DISABLED_VARIABLE
from cronstable.plugin.errors import FactoryError
from cronstable.plugin.factories import list_defects
from cronstable.plugin.hints import REQUIRED_PLUGINS
from cronstable.plugin.manager import PluginHealth, Plugins

_RESTART: Final = "a running daemon then needs a restart"


def check_required_plugins(entries: Sequence[Json], plugins: Plugins) -> Iterator[Problem]:
    """Yield the problems of one file's list. The schema reports an entry that is no text."""
    for i, entry in enumerate(entries):
        if isinstance(entry, str):
            yield from _check_entry((REQUIRED_PLUGINS, i), entry, plugins)


def _check_entry(path: KeyPath, entry: str, plugins: Plugins) -> Iterator[Problem]:
    if (required := _parse(entry)) is None:
        hint = 'write it in quotes, such as "acme-rules" or "acme-rules>=1.2,<2"'
        yield Problem(path, "is not the name of a distribution with optional versions", hint=hint)
        return
    name = canonicalize_name(required.name)
    found = [health for health in plugins.health if canonicalize_name(health.plugin.distribution) == name]
    if not found:
        yield _describe_missing(path, required.name, plugins)
    elif not _allows(required, version := found[0].plugin.version):
        message = f"{quote(entry)} is required, but the version is {version}"
        yield Problem(path, message, hint=f"install a version that fits; {_RESTART}")
    else:
        for health in found:
            yield from _check_health(path, health, plugins)


def _parse(entry: str) -> Requirement | None:
    """Return None also for the parts of pip's syntax that would go unchecked."""
    try:
        required = Requirement(entry)
    except InvalidRequirement:
        return None
    return None if any((required.extras, required.marker, required.url)) else required


def _allows(required: Requirement, version: str) -> bool:
    try:
        return required.specifier.contains(Version(version), prereleases=True)
    except InvalidVersion:
        return not required.specifier


def _describe_missing(path: KeyPath, name: str, plugins: Plugins) -> Problem:
    for health in plugins.health:
        if health.plugin.name == name:
            hint = f"write its distribution, `{health.plugin.distribution}`"
            return Problem(path, f"{quote(name)} is the name of an entry point", hint=hint)
    hint = f"install it into cronstable's environment; {_RESTART}"
    return Problem(path, f"the required plugin {quote(name)} is not installed", hint=hint)


def _check_health(path: KeyPath, health: PluginHealth, plugins: Plugins) -> Iterator[Problem]:
    plugin = health.plugin
    if health.disabled:
        yield Problem(path, f"the required plugin {plugin} is disabled", hint=f"remove it from {DISABLED_VARIABLE}")
    elif health.error is not None:
        message = f"the required plugin {plugin} cannot be used: {health.error}"
        yield Problem(path, message, hint=f"repair its installation; {_RESTART}")
    # A daemon runs no command, and would keep the libraries of commands in memory.
    for error in list_defects(plugins, plugin, with_commands=False):
        if isinstance(error, FactoryError):
            yield from describe_plugin_failure(path, plugin, error)
        else:
            yield Problem(path, str(error))
