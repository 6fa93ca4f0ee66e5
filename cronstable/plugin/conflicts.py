"""Leaves one provider for each name and each configuration key.

This project's plugins keep theirs, and another plugin with the same one cannot be used. If neither of two providers is
this project's, both cannot be used. The result does not depend on the loading order.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from cronstable.cron.phrases import join_words
from cronstable.plugin import hints
from cronstable.plugin.descriptors import JsonSchema
from cronstable.plugin.loaded import FeatureName, LoadedPlugin, identify_feature
from cronstable.plugin.validate import map_key_schemas

KEY: Final = "configuration key"
"""The ``kind`` that identifies a configuration key in messages and lookups."""


def resolve_conflicts(loaded: Sequence[LoadedPlugin]) -> None:
    """Set the error of each plugin that cannot keep one of its names or keys."""
    usable = [entry for entry in loaded if entry.usable]
    own = [entry for entry in usable if _is_own(entry)]
    others = [entry for entry in usable if not _is_own(entry)]
    _refuse_duplicates(own)
    _refuse_duplicates(others)
    if not others:
        return
    own_names = _OwnNames([entry for entry in own if entry.usable])
    for entry in others:
        # This error replaces that of a duplicate, because the new name ends both conflicts.
        entry.error = own_names.explain_conflicts(entry) or entry.error


def _is_own(entry: LoadedPlugin) -> bool:
    return entry.plugin.distribution in hints.FIRST_PARTY


def _list_names(entry: LoadedPlugin) -> Iterator[FeatureName]:
    """Yield each feature and each configuration key of a plugin."""
    for descriptor in entry.descriptors:
        yield identify_feature(descriptor)
        for path in map_key_schemas(descriptor):
            yield FeatureName(KEY, path)


class _OwnNames:
    """The names and keys of this project's plugins, each with its distribution."""

    def __init__(self, plugins: Sequence[LoadedPlugin]) -> None:
        self._owners = {FeatureName(hints.COMMAND, name): "cronstable" for name in hints.COMMAND_NAMES}
        self._schemas: dict[str, JsonSchema] = {}
        for entry in plugins:
            self._owners |= dict.fromkeys(_list_names(entry), entry.plugin.distribution)
            for descriptor in entry.descriptors:
                self._schemas |= map_key_schemas(descriptor)

    def explain_conflicts(self, entry: LoadedPlugin) -> str | None:
        """Say what another plugin must rename, or return None if it has none of these names."""
        conflicts = []
        for feature in dict.fromkeys(_list_names(entry)):
            owner = self._find_owner(feature)
            if owner is not None:
                conflicts.append(f"the {feature.kind} {feature.name!r} belongs to {owner}")
        if not conflicts:
            return None
        subject = "it" if len(conflicts) == 1 else "each"
        remedy = f"in the plugin, give {subject} a name that begins with {entry.plugin.name!r}"
        return "; ".join([*conflicts, remedy])

    def _find_owner(self, feature: FeatureName) -> str | None:
        if feature in self._owners or feature.kind != KEY:
            return self._owners.get(feature)
        for section, schema in self._schemas.items():
            is_below = feature.name.startswith((f"{section}.", f"{section}[]"))
            if is_below and not _has_room(section, schema, feature.name):
                return self._owners[FeatureName(KEY, section)]
        return None


def _has_room(section: str, schema: JsonSchema, path: str) -> bool:
    """Return True if a plugin can add ``path``, which lies below a section with this schema."""
    if section == hints.SHARED_DEFAULTS:
        return False  # Its keys are those of a job.
    below = path.removeprefix(section)
    has_fixed_keys = schema.get("additionalProperties") is False
    if not has_fixed_keys or below.startswith("[]"):
        return False  # The value is a scalar or a list, or the user chooses its keys.
    key = below.split(".")[1].removesuffix("[]")
    return key not in schema.get("properties", {})


def _refuse_duplicates(plugins: Sequence[LoadedPlugin]) -> None:
    """Set the error of each installed plugin with a name or key that these plugins provide more than once."""
    providers: dict[FeatureName, list[str]] = {}
    for entry in plugins:
        for feature in _list_names(entry):
            providers.setdefault(feature, []).append(str(entry.plugin))
    for entry in plugins:
        duplicates = [feature for feature in dict.fromkeys(_list_names(entry)) if len(providers[feature]) > 1]
        if duplicates and not entry.plugin.builtin:
            conflicts = [_describe_duplicate(feature, providers[feature]) for feature in duplicates]
            entry.error = "; ".join([*conflicts, "only one plugin can provide it"])


def _describe_duplicate(feature: FeatureName, providers: Sequence[str]) -> str:
    distinct = list(dict.fromkeys(providers))
    twice = " twice" if len(distinct) == 1 else ""
    return f"{feature.kind} {feature.name!r} is provided by {join_words(distinct)}{twice}"
