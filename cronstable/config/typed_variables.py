"""Lets ``${VAR}`` stand for a number, a length of time, a switch or a choice.

The schema must check the variable's value, so these keys are expanded before validation. Free text is expanded after
it, by ``interpolate.py``. An editor sees the file unexpanded, and gets its schema from ``allow_variables``.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from jsonschema import Draft202012Validator
from msgspec import Struct, field, structs

from cronstable.config.document import Map, Seq, YamlDocument
from cronstable.config.interpolate import Interpolator
from cronstable.config.problems import HostProblem
from cronstable.config.validation.conversion import Rule, convert
from cronstable.config.validation.messages import quote
from cronstable.model.finding import KeyPath, Problem
from cronstable.model.job import MASK, Json
from cronstable.model.secret_names import is_secret_variable
from cronstable.plugin.descriptors import JsonSchema

_VARIABLE: Final = r"\$\{[A-Za-z_][A-Za-z0-9_]*(:-[^}]*)?\}"
_TYPED: Final = frozenset({"integer", "number", "boolean"})
_BRANCHES: Final = ("anyOf", "oneOf", "allOf")
_CHOICES: Final = frozenset({"enum", "const"})
_FOR_EDITORS: Final = ("title", "description", "default", "examples", "deprecated")


class TypedVariables(Struct):
    """Expands the typed values of one file in place.

    A value whose variable is unset gets a valid stand-in, so that the rest of its job or section can still be checked.
    ``guessed`` has the paths of these values.
    """

    document: YamlDocument
    interpolator: Interpolator
    guessed: list[KeyPath] = field(default_factory=list)
    _secrets: dict[KeyPath, Json] = field(default_factory=dict)

    def expand(self, node: Any, path: KeyPath = ()) -> None:
        """Expand the values below ``node``, which is a mapping or a list."""
        entries: Iterable[tuple[str | int, Json]] = node.items() if type(node) is Map else enumerate(node)
        for i, (key, value) in enumerate(entries):
            if type(value) is str:
                if "${" in value:
                    is_quoted = bool(self.document.positions[node.at + i] & 1)
                    node[key] = self._read(value, (*path, key), is_quoted)
            elif isinstance(value, Map | Seq):
                self.expand(value, (*path, key))

    def mask(self, problem: Problem) -> Problem:
        """Return a problem of the schema without the value of a secret variable."""
        if problem.path not in self._secrets:
            return problem
        return replace(problem, message=problem.message.replace(quote(self._secrets[problem.path]), MASK))

    def _read(self, written: str, path: KeyPath, is_quoted: bool) -> Json:
        if self.interpolator.is_verbatim(path):
            return written
        rule = self.interpolator.find_rule(path)
        if _refuses(rule.schema, written):
            return self._read_typed(written, path, rule)
        if rule.types & _TYPED:
            return self._read_text_or_typed(written, path, rule, is_quoted)
        return written

    def _read_typed(self, written: str, path: KeyPath, rule: Rule) -> Json:
        interpolator = self.interpolator
        known = len(interpolator.problems)
        text, variables = interpolator.substitute(written, path)
        interpolator.expanded.add(path)
        names = [name for name, _, _ in variables]
        if names and not text.strip():
            # Compose passes an unset variable on as empty. As a null, that would silently remove a limit.
            hint = f"give it a value, or write ${{{names[0]}:-default}}"
            message = f"the variable {names[0]} is empty"
            interpolator.problems.append(HostProblem(path, message, hint=hint, variable=names[0]))
        if len(interpolator.problems) > known:
            self.guessed.append(path)
            return next(_list_stand_ins(rule), written)
        value = convert(text.strip(), False, rule)
        if any(is_secret_variable(name, interpolator.environ[name]) for name in names):
            self._secrets[path] = value
        return value

    def _read_text_or_typed(self, written: str, path: KeyPath, rule: Rule, is_quoted: bool) -> Json:
        """Read a key that also takes free text. Text such as ``007`` stays text, because a number would change it."""
        probe = structs.replace(self.interpolator, problems=[], references=[])
        text = probe.substitute(written, path)[0]
        value = convert(text, is_quoted, rule)
        if not isinstance(value, int | float):
            return written
        is_switch = isinstance(value, bool) and text.isalpha()
        if is_switch or rule.seconds or str(value) == text:
            return self._read_typed(written, path, rule)
        return written


def _list_types(schema: JsonSchema) -> set[str]:
    """Return the types that a schema or its alternatives name."""
    declared = schema.get("type", ())
    types = {declared} if isinstance(declared, str) else set(declared)
    for keyword in _BRANCHES:
        for branch in schema.get(keyword, ()):
            if isinstance(branch, Mapping):
                types |= _list_types(branch)
    return types


def _takes_no_free_text(schema: JsonSchema) -> bool:
    """Return True for a choice, and for a number or switch that cannot be text."""
    if _CHOICES & schema.keys():
        return True
    types = _list_types(schema)
    return "string" not in types and bool(types & _TYPED)


def _refuses(schema: JsonSchema, written: str) -> bool:
    """Return True if the schema takes a scalar, but not this text before its expansion."""
    return _takes_no_free_text(schema) or re.search(schema.get("pattern", ""), written) is None


def _list_stand_ins(rule: Rule) -> Iterator[Json]:
    """Yield valid values for a key, its default first."""
    schema = rule.schema
    named = [schema.get("default"), *schema.get("examples", ()), *schema.get("enum", ()), schema.get("const")]
    bounds = [schema.get("minimum"), schema.get("exclusiveMinimum", 0) + 1, schema.get("maximum")]
    validator = Draft202012Validator(rule.root).evolve(schema=schema)
    for value in (*named, True, 1, *bounds):
        if isinstance(value, str | int | float) and validator.is_valid(value):
            yield value


def allow_variables(schema: JsonSchema) -> dict[str, Any]:
    """Return a copy of the composed schema that accepts ``${VAR}`` where the daemon expands it."""
    widened: dict[str, Any] = _widen(schema)
    if "logging" in schema["properties"]:
        widened["properties"]["logging"] = schema["properties"]["logging"]
    for section in ("cluster", "state"):
        # Scripts read the installed backends from this `enum`, so it keeps its place.
        widened["properties"][section]["properties"]["backend"] = schema["properties"][section]["properties"]["backend"]
    return widened


def _widen(part: Any) -> Any:
    if not isinstance(part, Mapping):
        return part
    schema = dict(part)
    for keyword in schema.keys() & {"properties", "$defs", "definitions"}:
        schema[keyword] = {name: _widen(child) for name, child in schema[keyword].items()}
    for keyword in schema.keys() & {"items", "additionalProperties"}:
        schema[keyword] = _widen(schema[keyword])
    if not _takes_no_free_text(schema):
        if "pattern" in schema:
            schema["pattern"] += f"|{_VARIABLE}"
        return schema
    if schema.keys() & {*_CHOICES, *_BRANCHES}:
        shown = {keyword: schema.pop(keyword) for keyword in _FOR_EDITORS if keyword in schema}
        return shown | {"anyOf": [schema, {"type": "string", "pattern": _VARIABLE}]}
    return schema | {"type": [*sorted(_list_types(schema)), "string"], "pattern": _VARIABLE}
