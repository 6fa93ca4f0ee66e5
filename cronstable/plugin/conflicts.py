"""Decides which plugin keeps a name or a configuration key that several plugins provide.

This project's plugins give up what was free in an earlier release. ``hints.py`` lists those names and keys. Any other
conflict makes the installed plugins in it unusable.
"""

from collections.abc import Iterable
from dataclasses import replace

from cronstable.cron.phrases import join_words
from cronstable.plugin import hints
from cronstable.plugin.descriptors import (
    ConfigFragment,
    Descriptor,
    JsonSchema,
    LogStoreBackend,
    RuleProvider,
    RunnerBackend,
)
from cronstable.plugin.loaded import FeatureName, LoadedPlugin, identify_feature
from cronstable.plugin.validate import list_key_paths

KEY = "configuration key"
"""The ``kind`` that identifies a configuration key in messages and lookups."""


def resolve_conflicts(loaded: list[LoadedPlugin]) -> frozenset[str]:
    """Leave one provider for each name and key. Return the built-in keys that third-party plugins have taken."""
    overridden = _withdraw_overridden(loaded)
    _withdraw_yielding_names(loaded)
    _withdraw_yielding_keys(loaded)
    _refuse_duplicates(loaded)
    return overridden


def _list_descriptors(plugins: Iterable[LoadedPlugin]) -> list[Descriptor]:
    return [item for entry in plugins for item in entry.descriptors]


def _has_path_below(key: str, paths: Iterable[str]) -> bool:
    return any(path.startswith((f"{key}.", f"{key}[]")) for path in paths)


def _withdraw_overridden(loaded: list[LoadedPlugin]) -> frozenset[str]:
    """Remove each overridable built-in feature whose key or name a third-party plugin provides. Return those keys."""
    usable = [entry for entry in loaded if entry.usable]
    others = _list_descriptors(entry for entry in usable if not entry.plugin.builtin)
    names = set(map(identify_feature, others))
    paths = [path for item in others for path in list_key_paths(item)]
    taken = hints.OVERRIDABLE_KEYS.intersection(paths)
    taken |= {key for key in hints.OVERRIDABLE_FROM_BELOW if _has_path_below(key, paths)}
    for entry in filter(lambda entry: entry.plugin.builtin, loaded):
        kept: list[Descriptor] = []
        for item in entry.descriptors:
            if isinstance(item, ConfigFragment):
                kept.append(_omit_keys(item, taken))
                continue
            overridable = hints.OVERRIDABLE_KEYS.intersection(list_key_paths(item))
            feature = identify_feature(item)
            may_lose_name = overridable or feature in hints.OVERRIDABLE_NAMES
            is_overridden = overridable & taken or (may_lose_name and feature in names)
            if not is_overridden:
                kept.append(item)
        entry.descriptors = kept
    return taken


def _withdraw_yielding_names(loaded: list[LoadedPlugin]) -> None:
    """Remove each feature in ``hints.YIELDING_NAMES`` from its first-party plugin if another plugin provides it."""
    usable = [entry for entry in loaded if entry.usable]
    for kind, name in hints.YIELDING_NAMES:
        feature = FeatureName(kind, name)
        claimants = [entry for entry in usable if _provides(entry, feature)]
        for entry in claimants:
            if len(claimants) > 1 and entry.plugin.distribution == hints.PROVIDERS[feature]:
                entry.descriptors = [item for item in entry.descriptors if identify_feature(item) != feature]


def _provides(entry: LoadedPlugin, feature: FeatureName) -> bool:
    # A store without a schema declares its keys in a fragment, and may use ``state.NAME`` under another name.
    key = f"state.{feature.name}" if feature.kind == hints.STATE_STORE else None
    return any(identify_feature(item) == feature or key in list_key_paths(item) for item in entry.descriptors)


def _withdraw_yielding_keys(loaded: list[LoadedPlugin]) -> None:
    """Remove each of ``hints.YIELDING_KEYS`` from its first-party plugin if another provides it or a key below it."""
    usable = [entry for entry in loaded if entry.usable]
    for key in hints.YIELDING_KEYS:
        others = _list_descriptors(entry for entry in usable if entry.plugin.distribution != hints.PATHS[key])
        paths = [path for item in others for path in list_key_paths(item)]
        if key in paths or _has_path_below(key, paths):
            for entry in loaded:
                if entry.plugin.distribution == hints.PATHS[key]:
                    _withdraw_key(entry, key)


def _withdraw_key(entry: LoadedPlugin, key: str) -> None:
    """Take a key from a plugin. A runner or a log store has only that one key, so it is removed whole."""
    kept = []
    for item in entry.descriptors:
        needs_key = isinstance(item, RunnerBackend | LogStoreBackend) and key in list_key_paths(item)
        if not needs_key:
            kept.append(_omit_keys(item, frozenset({key})))
    entry.descriptors = kept


def _omit_keys(item: Descriptor, keys: frozenset[str]) -> Descriptor:
    if isinstance(item, ConfigFragment):
        schemas = {key: _omit_properties(key, part, keys) for key, part in item.schemas.items() if key not in keys}
        return replace(item, schemas=schemas, not_in_defaults=item.not_in_defaults - keys)
    if isinstance(item, RuleProvider):
        return replace(item, keys=item.keys - keys, schedule_key="" if item.schedule_key in keys else item.schedule_key)
    return item


def _omit_properties(path: str, schema: JsonSchema, keys: frozenset[str]) -> JsonSchema:
    """Return the schema of the section at ``path`` without the properties whose paths are in ``keys``."""
    if "properties" not in schema:
        return schema
    kept = {name: part for name, part in schema["properties"].items() if f"{path}.{name}" not in keys}
    return {**schema, "properties": kept}


def _refuse_duplicates(loaded: list[LoadedPlugin]) -> None:
    """Mark third-party plugins as broken if another plugin provides the same name or key.

    All providers are collected first, so that the result does not depend on the loading order.
    """
    claims: dict[tuple[str, str], list[LoadedPlugin]] = {}
    for entry in filter(lambda entry: entry.usable, loaded):
        for descriptor in entry.descriptors:
            claims.setdefault(identify_feature(descriptor), []).append(entry)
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
