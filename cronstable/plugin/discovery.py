"""Finds installed plugins and imports them with stevedore.

The entry points come directly from package metadata. stevedore's own list is cached on disk, does not name the
distribution, and hides identical entries of two distributions.
"""

from collections.abc import Callable, Sequence
from email.parser import HeaderParser
from importlib.metadata import Distribution, EntryPoint, distributions, entry_points

from msgspec import Struct
from stevedore.extension import ExtensionManager

from cronstable.cron.phrases import join_words
from cronstable.plugin.bugs import describe_bug
from cronstable.plugin.hookspecs import ENTRY_POINT_GROUP

DISABLED_VARIABLE = "CRONSTABLE_DISABLED_PLUGINS"
HOST_DISTRIBUTION = "cronstable"
"""The distribution whose entry points are the built-in plugins."""


class PluginInfo(Struct, frozen=True):
    """The origin of a plugin. ``name`` and ``module`` are the name and target of its entry point."""

    name: str
    distribution: str
    version: str
    module: str
    builtin: bool

    def __str__(self) -> str:
        return f"{self.name} ({self.distribution} {self.version})"


class DiscoveredPlugin(Struct, frozen=True):
    """An installed plugin with its imported ``namespace`` or its import ``error``. A disabled plugin has neither.

    ``took`` is the import time in seconds, if it was measured.
    """

    plugin: PluginInfo
    disabled: bool = False
    namespace: object | None = None
    error: str | None = None
    took: float | None = None


def discover(
    disabled: frozenset[str], timer: Callable[[], float] | None = None, *, only_builtin: bool = False
) -> tuple[DiscoveredPlugin, ...]:
    """Import the installed plugins, and return them by name and distribution. Broken plugins do not raise.

    The built-in ones come first, so that the side effects of another import cannot disturb them. If two other
    distributions use the same plugin name, neither is imported.
    """
    loader = _PluginLoader(disabled, timer, only_builtin=only_builtin)
    loaded = {id(extension.entry_point): extension.plugin for extension in loader.extensions}
    found = []
    for entry in loader.found:
        error = entry.error
        namespace = loaded.get(id(entry))
        if entry.name in disabled:
            found.append(DiscoveredPlugin(entry.plugin, disabled=True))
        elif namespace is None and error is None:
            found.append(
                DiscoveredPlugin(entry.plugin, error=f"{entry.value} is None, not a module or object with hooks")
            )
        else:
            found.append(DiscoveredPlugin(entry.plugin, namespace=namespace, error=error, took=entry.took))
    return tuple(found)


def _read_metadata(distribution: Distribution | None, *keys: str) -> list[str]:
    """Return metadata fields, with "unknown" for a missing one."""
    # Distribution.metadata would also parse the README, which follows the first blank line.
    text = None
    if distribution:
        text = distribution.read_text("METADATA") or distribution.read_text("PKG-INFO")
    headers = HeaderParser().parsestr((text or "").partition("\n\n")[0])
    return [headers.get(key, "unknown") for key in keys]


class _TrackedEntryPoint(EntryPoint):
    """An entry point that records its distribution, import time and import error."""

    plugin: PluginInfo
    error: str | None
    took: float | None

    def __init__(self, entry: EntryPoint, origin: Sequence[str], timer: Callable[[], float] | None) -> None:
        super().__init__(entry.name, entry.value, entry.group)
        name, version = origin
        plugin = PluginInfo(entry.name, name, version, entry.value, builtin=name == HOST_DISTRIBUTION)
        # The base class forbids plain assignment.
        vars(self).update(dist=entry.dist, plugin=plugin, error=None, took=None, _timer=timer)

    def load(self) -> object:
        """Import the plugin. Raise every failure as ImportError: stevedore does not catch all exception types."""
        timer: Callable[[], float] | None = vars(self)["_timer"]
        begin = timer() if timer else 0.0
        try:
            return super().load()
        except (Exception, SystemExit) as error:  # third-party code can raise anything
            vars(self).update(error=str(describe_bug(error)))
            raise ImportError(str(error)) from error
        finally:
            if timer:
                vars(self).update(took=timer() - begin)


def _list_builtin(group: str) -> Sequence[EntryPoint]:
    """Read only the host's own entry points, which is much faster than a search of all distributions."""
    host = next(iter(distributions(name=HOST_DISTRIBUTION)), None)
    return () if host is None else host.entry_points.select(group=group)


def _explain_duplicate(name: str, entries: list[_TrackedEntryPoint]) -> str:
    claimants = join_words(f"{entry.plugin.distribution} {entry.plugin.version}" for entry in entries)
    return f"the name {name!r} is claimed by {claimants}"


class _PluginLoader(ExtensionManager[object]):
    def __init__(self, disabled: frozenset[str], timer: Callable[[], float] | None, *, only_builtin: bool) -> None:
        self.found: tuple[_TrackedEntryPoint, ...] = ()
        self._only_builtin = only_builtin
        self._disabled = disabled
        self._timer = timer
        # Each entry records its own failure, so stevedore need not log it.
        super().__init__(ENTRY_POINT_GROUP, on_load_failure_callback=lambda *_: None)

    def list_entry_points(self) -> list[EntryPoint]:
        """Return the entry points that are enabled and keep their name."""
        listed = _list_builtin(self.namespace) if self._only_builtin else entry_points(group=self.namespace)
        origins = {each: _read_metadata(each, "Name", "Version") for each in {entry.dist for entry in listed}}
        entries = [_TrackedEntryPoint(entry, origins[entry.dist], self._timer) for entry in listed]
        entries.sort(key=lambda entry: (not entry.plugin.builtin, entry.name, entry.plugin.distribution, entry.value))
        self.found = tuple(entries)
        by_name: dict[str, list[_TrackedEntryPoint]] = {}
        for entry in entries:
            by_name.setdefault(entry.name, []).append(entry)
        for entry in entries:
            claimants = by_name[entry.name]
            if len(claimants) > 1 and not entry.plugin.builtin:
                vars(entry).update(error=_explain_duplicate(entry.name, claimants))
        return [entry for entry in entries if entry.name not in self._disabled and entry.error is None]
