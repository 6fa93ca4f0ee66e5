"""Merges defaults into jobs and finds where a merged value was written."""

from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import Struct

from cronstable.config.document import YamlDocument
from cronstable.model.finding import KeyPath
from cronstable.model.job import Json

_REPLACED_LISTS: Final = ("fingerprint", "onlyOn")
"""Sentry's ``fingerprint`` is one value. A job's ``onlyOn`` must not gain the days of that in ``defaults``."""


def list_environment(keys: Mapping[str, Json]) -> Mapping[str, Json]:
    """Return a job's keys with ``environment`` as a list of entries, which is the form that is merged.

    The entry of a secret that is not in a file gets ``is_masked``, which no file can write.
    """
    written = keys.get("environment")
    if not isinstance(written, dict):
        return keys
    return {**keys, "environment": [{"key": name, **_read_variable(value)} for name, value in written.items()]}


def _read_variable(written: Json) -> Mapping[str, Json]:
    if written is None:
        return {}
    if not isinstance(written, dict):
        return {"value": written}
    return written if "fromFile" in written else {**written, "is_masked": True}


def deep_merge(base: Mapping[str, Json], over: Mapping[str, Json]) -> dict[str, Json]:
    """Merge ``over`` into a copy of ``base``.

    Mappings are merged, and None does not replace a mapping. Lists are concatenated, except that ``environment`` is
    merged by variable name and the ``_REPLACED_LISTS`` are replaced.
    """
    merged = dict(base)
    for key, value in over.items():
        below = merged.get(key)
        if isinstance(below, dict):
            if isinstance(value, dict):
                merged[key] = deep_merge(below, value)
            elif value is not None:
                merged[key] = value
        elif isinstance(below, list) and isinstance(value, list) and key not in _REPLACED_LISTS:
            merged[key] = _merge_environment(below, value) if key == "environment" else [*below, *value]
        else:
            merged[key] = value
    return merged


def _merge_environment(below: Sequence[Json], over: Sequence[Json]) -> list[Json]:
    variables: dict[object, Json] = {}
    for entry in (*below, *over):
        variables[entry.get("key") if isinstance(entry, dict) else id(entry)] = entry
    return list(variables.values())


class Layer(Struct, frozen=True):
    """One input of a merge, the mapping at the path ``prefix`` in ``document``."""

    document: YamlDocument
    prefix: KeyPath

    @property
    def is_defaults(self) -> bool:
        """True for a section that jobs inherit, and False for a job's own keys."""
        return len(self.prefix) == 1

    @property
    def keys(self) -> Mapping[str, Any]:
        """The mapping as it is written."""
        node: Any = self.document.root
        for step in self.prefix:
            node = node[step]
        return node if isinstance(node, dict) else {}

    def has(self, path: KeyPath) -> bool:
        """Return True if the key at ``path`` is written in this layer."""
        return self.document.locate((*self.prefix, *path))[2] == len(self.prefix) + len(path)

    def list_variables(self) -> dict[str | int, str]:
        """Return the name of each valid entry of ``environment``, by its key in the map or its index in the list."""
        entries = self.keys.get("environment")
        if isinstance(entries, dict):
            return {name: name for name in entries}
        if not isinstance(entries, list):
            return {}
        names = (each.get("key") if isinstance(each, dict) else None for each in entries)
        return {i: name for i, name in enumerate(names) if isinstance(name, str)}


def find_variable(layers: Sequence[Layer], name: str) -> tuple[Layer, str | int] | None:
    """Return the layer and the key or index of the entry of ``environment`` that sets a variable, or None."""
    for layer in layers:
        for step, own_name in reversed(layer.list_variables().items()):
            if own_name == name:
                return layer, step
    return None


def locate_variable(layers: Sequence[Layer], path: KeyPath) -> tuple[Sequence[Layer], KeyPath]:
    """Replace a variable's name in a path by the key or index of its entry, and return that entry's layer alone."""
    match path:
        case ("environment", str(name), *rest) if (found := find_variable(layers, name)) is not None:
            return [found[0]], ("environment", found[1], *rest)
    return layers, path


def locate(layers: Sequence[Layer], path: KeyPath) -> tuple[Layer, int, int]:
    """Return the layer, line and column of the merged value at ``path``. The first layer has the highest priority.

    If no layer has the whole path, use the first with the longest match. For an item of a concatenated list the
    position is approximate, because its index can differ in its own layer.
    """
    positions = [(layer, *layer.document.locate((*layer.prefix, *path))) for layer in layers]
    return max(positions, key=lambda position: position[3] - len(position[0].prefix))[:3]
