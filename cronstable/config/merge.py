"""Merges defaults into jobs and finds where a merged value was written."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from cronstable.config.document import YamlDocument
from cronstable.model.finding import KeyPath
from cronstable.model.job import Json


def deep_merge(base: Mapping[str, Json], over: Mapping[str, Json]) -> dict[str, Json]:
    """Merge ``over`` into a copy of ``base``.

    Mappings are merged, and None does not replace a mapping. Lists are concatenated, except that ``environment`` is
    merged by variable name and a Sentry ``fingerprint`` is replaced.
    """
    merged = dict(base)
    for key, value in over.items():
        below = merged.get(key)
        if isinstance(below, dict):
            if isinstance(value, dict):
                merged[key] = deep_merge(below, value)
            elif value is not None:
                merged[key] = value
        elif isinstance(below, list) and isinstance(value, list) and key != "fingerprint":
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


def locate(layers: Sequence[Layer], path: KeyPath) -> tuple[Layer, int, int]:
    """Return the layer, line and column of the merged value at ``path``. The first layer has the highest priority.

    If no layer has the whole path, use the first with the longest match. For an item of a concatenated list the
    position is approximate, because its index can differ in its own layer.
    """
    positions = [(layer, *layer.document.locate((*layer.prefix, *path))) for layer in layers]
    return max(positions, key=lambda position: position[3] - len(position[0].prefix))[:3]
