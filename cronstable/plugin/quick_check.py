"""Accepts clearly valid values and schemas without importing jsonschema.

That import would add about 80 ms and 2.5 MiB to every command that reads a configuration. These functions know only the
common keywords, so False means "not sure". jsonschema decides those cases and produces all error messages.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from cronstable.plugin.descriptors import JsonSchema

DRAFT: Final = "https://json-schema.org/draft/2020-12/schema"

_TEXTS: Final = frozenset({"$comment", "title", "description"})
_FLAGS: Final = frozenset({"deprecated", "readOnly", "writeOnly"})
_ANNOTATIONS: Final = frozenset({"$schema", "$id", "default", "examples"}) | _TEXTS | _FLAGS
_LIMITS: Final = frozenset({"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"})
_SIZES: Final = frozenset({"minItems", "maxItems", "minLength", "maxLength"})
_STRUCTURE: Final = frozenset({"properties", "required", "additionalProperties", "items"})
_KNOWN: Final = _ANNOTATIONS | _LIMITS | _SIZES | _STRUCTURE | {"type", "enum", "const", "pattern"}
_TYPES: Final = frozenset({"string", "integer", "number", "boolean", "array", "object", "null"})
_TYPE_NAMES: Final[Mapping[type, set[str]]] = {
    bool: {"boolean"},
    int: {"integer", "number"},
    float: {"number"},
    str: {"string"},
    list: {"array"},
    dict: {"object"},
    type(None): {"null"},
}
_URI: Final = re.compile(r"https?://[A-Za-z0-9./_-]+")


def is_surely_valid(value: object, schema: object) -> bool:
    """Return True only if jsonschema would accept ``value``. ``schema`` must be a valid schema."""
    if schema is True:
        return True
    if not isinstance(schema, Mapping) or not schema.keys() <= _KNOWN or not _has_allowed_type(value, schema):
        return False
    if "enum" in schema and not any(_is_same_scalar(value, choice) for choice in schema["enum"]):
        return False
    if "const" in schema and not _is_same_scalar(value, schema["const"]):
        return False
    match value:
        case dict():
            return _is_valid_object(value, schema)
        case list():
            items = schema.get("items", True)
            return _has_allowed_length(value, schema, "Items") and all(is_surely_valid(item, items) for item in value)
        case str():
            pattern = schema.get("pattern")
            return _has_allowed_length(value, schema, "Length") and (
                pattern is None or re.search(pattern, value) is not None
            )
        case bool() | None:
            return True
        case int() | float():
            return _is_in_range(value, schema)
        case _:
            return False


def _has_allowed_type(value: object, schema: JsonSchema) -> bool:
    allowed = schema.get("type", _TYPES)
    actual = next((names for cls, names in _TYPE_NAMES.items() if isinstance(value, cls)), set())
    return allowed in actual if isinstance(allowed, str) else not actual.isdisjoint(allowed)


def _is_same_scalar(value: object, other: object) -> bool:
    """Return whether both are equal scalars of one type. Floats and containers are left to jsonschema."""
    return type(value) is type(other) and isinstance(value, str | bool | int | None) and value == other


def _is_valid_object(value: dict[Any, object], schema: JsonSchema) -> bool:
    properties, extra = schema.get("properties", {}), schema.get("additionalProperties", True)
    if not all(name in value for name in schema.get("required", ())):
        return False
    return all(is_surely_valid(child, properties.get(key, extra)) for key, child in value.items())


def _has_allowed_length(value: list[object] | str, schema: JsonSchema, suffix: str) -> bool:
    least, most = schema.get(f"min{suffix}", 0), schema.get(f"max{suffix}")
    return least <= len(value) and (most is None or len(value) <= most)


def _is_in_range(value: float, schema: JsonSchema) -> bool:
    at_least, at_most = schema.get("minimum"), schema.get("maximum")
    above, below = schema.get("exclusiveMinimum"), schema.get("exclusiveMaximum")
    return (
        (at_least is None or value >= at_least)
        and (at_most is None or value <= at_most)
        and (above is None or value > above)
        and (below is None or value < below)
    )


def is_surely_a_schema(schema: object) -> bool:
    """Return True only if ``schema`` is a valid JSON Schema of draft 2020-12."""
    if isinstance(schema, bool):
        return True
    return isinstance(schema, dict) and all(_is_valid_keyword(key, value) for key, value in schema.items())


def _is_valid_keyword(key: object, value: Any) -> bool:
    match key:
        case "$schema":
            return bool(value == DRAFT)
        case "$id":
            return isinstance(value, str) and _URI.fullmatch(value) is not None
        case "type":
            names = [value] if isinstance(value, str) else value
            return isinstance(names, list) and bool(names) and _has_unique_strings(names) and _TYPES.issuperset(names)
        case "properties":
            return isinstance(value, dict) and all(
                isinstance(name, str) and is_surely_a_schema(child) for name, child in value.items()
            )
        case "additionalProperties" | "items":
            return is_surely_a_schema(value)
        case "required":
            return isinstance(value, list) and _has_unique_strings(value)
        case "enum" | "examples":
            return isinstance(value, list)
        case "default" | "const":
            return True
        case "pattern":
            return isinstance(value, str) and _is_regex(value)
        case _ if key in _TEXTS:
            return isinstance(value, str)
        case _ if key in _FLAGS:
            return isinstance(value, bool)
        case _ if key in _SIZES:
            return type(value) is int and value >= 0
        case _ if key in _LIMITS:
            return type(value) in (int, float)
        case _:
            return False


def _has_unique_strings(names: list[object]) -> bool:
    return all(isinstance(name, str) for name in names) and len(set(names)) == len(names)


def _is_regex(pattern: str) -> bool:
    try:
        re.compile(pattern)
    except re.error:
        return False
    return True
