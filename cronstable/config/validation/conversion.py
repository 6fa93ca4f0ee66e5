"""Converts YAML text to the types that the schema expects, and computes the shape of each job.

A job's *shape* holds everything about the job that can affect validation. It omits only text at places where the schema
accepts any text. Jobs of equal shape are therefore all valid or all invalid. If a schema compares several values, their
text becomes part of the shape, which is correct but slower.
"""

import math
import re
from array import array
from collections.abc import Hashable, Mapping
from functools import cached_property
from typing import Any, Final

from cronstable.config.document import Map, Null, Seq
from cronstable.cron.lengths import SECONDS_FORMAT, parse_length
from cronstable.model.job import SECRET_SOURCES, Json
from cronstable.plugin.descriptors import JsonSchema

type JobShape = tuple[Hashable, ...]

_ANNOTATIONS: Final = frozenset(
    {"$id", "$schema", "$comment", "$defs", "title", "description", "default", "examples", "deprecated", "writeOnly"}
    | {"contentMediaType"}
)
_STRUCTURE: Final = frozenset(
    {"type", "properties", "required", "additionalProperties", "items", "minItems", "maxItems"}
    | {"minProperties", "maxProperties", "dependentRequired"}
)
_NUMERIC: Final = frozenset({"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"})
_TEXT_KEYWORDS: Final = frozenset({"pattern", "minLength", "maxLength", "format"})
_NON_TEXT_KEYWORDS: Final = _ANNOTATIONS | _STRUCTURE | _NUMERIC

NULLS: Final = frozenset({"", "~", "null", "Null", "NULL"})
"""The unquoted YAML spellings of null."""
UNWRITTEN: Final = -1
"""The ``at`` of an empty list or mapping that stands in for a null."""
_TRUE: Final = frozenset({"true", "yes", "on", "y", "1"})
_TRUE_OR_FALSE: Final = _TRUE | {"false", "no", "off", "n", "0"}
_INTEGER: Final = re.compile(r"[-+]?[0-9]{1,30}")
_GROUPED: Final = re.compile(r"[-+]?[0-9]{1,9}(?:_[0-9]{1,9}){1,9}")
"""An integer with grouped digits, such as ``1_000_000``."""
_NUMBER: Final = re.compile(r"[-+]?(?:[0-9]{1,30}(?:\.[0-9]{0,30})?|\.[0-9]{1,30})(?:[eE][-+]?[0-9]{1,4})?")
PATH_KEYS: Final = frozenset({"fromFile", "env_file"})
_LIST: Final = 0
_UNKNOWN: Final = 1


class Rule:
    """A subschema, compiled for ``Converter``.

    - ``text``: any text is valid here, so the shape omits it.
    - ``opaque``: the schema names no type, so scalars follow YAML 1.2.
    - ``seconds``: the value is a number of seconds, and may be written as a length.
    - ``path``: a relative value starts at the configuration file. With ``config_file``, that file must be readable.
    - ``is_resolved``: the interpolator must see the value, even if it has no ``$``.
    - ``secret``: the value is the source of a secret.
    - ``template``: the value is a Jinja2 template.
    """

    extra: Rule | None
    items: Rule | None

    def __init__(self, schema: JsonSchema, root: JsonSchema, mask: bool, key: str = "") -> None:
        schema, root = _resolve(schema, root)
        self.schema = schema
        declared = schema.get("type", ())
        self.types = frozenset([declared] if isinstance(declared, str) else declared)
        self.opaque = not self.types
        self.text = mask and "string" in self.types and schema.keys() <= _NON_TEXT_KEYWORDS
        # Keywords such as ``if`` and ``uniqueItems`` inspect nested values, so all text below them matters.
        mask = mask and schema.keys() <= _NON_TEXT_KEYWORDS | _TEXT_KEYWORDS
        self.seconds = schema.get("format") == SECONDS_FORMAT
        self.config_file = schema.get("format") == "config-file"
        self.path = self.config_file or key in PATH_KEYS
        self.is_resolved = self.path or key == "fromEnvVar"
        self.template = schema.get("contentMediaType") == "text/x-jinja2"
        properties: Mapping[str, JsonSchema] = schema.get("properties", {})
        self._properties = properties
        self.root = root
        self._mask = mask
        extra = schema.get("additionalProperties")
        self.extra = Rule(extra, root, mask) if isinstance(extra, Mapping) else None
        items = schema.get("items")
        self.items = Rule(items, root, mask) if isinstance(items, Mapping) else None
        self.secret = properties.keys() >= SECRET_SOURCES

    @cached_property
    def props(self) -> dict[str, Rule]:
        """The rules of the named keys. They are compiled on first use, because a file uses few of the sections."""
        return {name: Rule(child, self.root, self._mask, name) for name, child in self._properties.items()}

    @cached_property
    def secrets(self) -> bool:
        """True if the value is or contains the source of a secret."""
        children = [*self.props.values(), *([self.items] if self.items else []), *([self.extra] if self.extra else [])]
        return self.secret or any(child.secrets for child in children)

    def get_child(self, part: str | int) -> Rule | None:
        """Return the rule for a key or list index, or None if there is none."""
        return self.items if isinstance(part, int) else self.props.get(part, self.extra)


def _resolve(schema: JsonSchema, root: JsonSchema) -> tuple[JsonSchema, JsonSchema]:
    """Follow up to eight local ``$ref`` references. Return the target and the root of its fragment."""
    for _ in range(8):
        if "$id" in schema:
            root = schema
        reference = schema.get("$ref")
        if not isinstance(reference, str) or not reference.startswith("#/"):
            break
        target: Any = root
        for step in reference[2:].split("/"):
            target = target.get(step, {})
        schema = target
    return schema, root


class Converter:
    """Converts the values of one file. Sets ``needs_interpolation`` when it sees a ``$`` or a file path."""

    def __init__(self, positions: array[int]) -> None:
        self._positions = positions
        self.needs_interpolation = False

    def convert_mapping(self, node: Map, rule: Rule) -> JobShape:
        """Convert the values of ``node`` in place and return its shape."""
        shape: list[Hashable] = []
        add = shape.append
        props, extra = rule.props, rule.extra
        at = node.at
        for i, (key, value) in enumerate(node.items()):
            child = props.get(key, extra)
            if child is None:
                add((key, _UNKNOWN))
            elif type(value) is str:
                if "$" in value or "`" in value or child.is_resolved:
                    self.needs_interpolation = True
                if child.text and len(child.types) == 1:
                    add(key)
                    continue
                quoted = self._positions[at + i] & 1
                new = convert(value, bool(quoted), child)
                if new is not value:
                    node[key] = new
                add(key if child.text and new is value else (key, value, quoted))
            else:
                add((key, self.convert_node(value, child)))
        return tuple(shape)

    def convert_node(self, value: Json, rule: Rule) -> JobShape:
        """Convert a mapping or list in place and return its shape."""
        if isinstance(value, Map):
            if rule.props or rule.extra is not None or not rule.opaque:
                return self.convert_mapping(value, rule)
            return self.convert_mapping(value, _UNTYPED)
        if isinstance(value, Seq):
            item_rule = rule.items or _UNTYPED
            shape: list[Hashable] = [_LIST]
            for i, item in enumerate(value):
                if type(item) is not str:
                    shape.append(self.convert_node(item, item_rule))
                    continue
                if "$" in item:
                    self.needs_interpolation = True
                quoted = self._positions[value.at + i] & 1
                new = convert(item, bool(quoted), item_rule)
                if new is not item:
                    value[i] = new
                shape.append(_UNKNOWN if item_rule.text and new is item else (item, quoted))
            return tuple(shape)
        return (repr(value),)


def convert(text: str, quoted: bool, rule: Rule) -> Json:
    """Convert a scalar to a type that ``rule`` allows.

    Quoted text stays text where text is allowed. Text that fits no type is returned unchanged and fails validation.
    """
    if rule.opaque:
        return text if quoted else _parse_scalar(text)
    if rule.seconds and (seconds := parse_length(text)) is not None:
        return seconds
    types = rule.types
    if "string" in types and (quoted or len(types) == 1):
        return text
    if not quoted and text in NULLS:
        return _convert_null(text, types)
    if "boolean" in types and (word := text.lower()) in _TRUE_OR_FALSE:
        return word in _TRUE
    return _convert_number(text, types)


def _convert_null(text: str, types: frozenset[str]) -> Json:
    """Convert an unquoted null. Where only a mapping or list is allowed, it is a key with all lines commented out."""
    if "null" in types:
        return None
    if "string" in types:
        return text
    if "object" in types:
        return _place_empty(Null() if text else Map())
    if "array" in types:
        return _place_empty(Seq())
    return text


def _convert_number(text: str, types: frozenset[str]) -> Json:
    """Return the number that ``text`` spells, if ``types`` allows it. Return any other text unchanged."""
    allows_integer = "integer" in types or "number" in types
    if allows_integer and (_INTEGER.fullmatch(text) or _GROUPED.fullmatch(text)):
        return int(text)
    if "number" in types and _NUMBER.fullmatch(text) and math.isfinite(number := float(text)):
        return number
    return text


def _place_empty(node: Map | Seq) -> Map | Seq:
    node.at = UNWRITTEN
    return node


def _parse_scalar(text: str) -> Json:
    """Parse an unquoted scalar according to the YAML 1.2 core schema."""
    if text in NULLS:
        return None
    if text in ("true", "True", "TRUE"):
        return True
    if text in ("false", "False", "FALSE"):
        return False
    if _INTEGER.fullmatch(text):
        return int(text)
    if _NUMBER.fullmatch(text):
        number = float(text)
        return number if math.isfinite(number) else text
    return text


_UNTYPED: Final = Rule({}, {}, False)
"""The rule for values that the schema does not describe, at any depth."""
_UNTYPED.extra = _UNTYPED.items = _UNTYPED
