"""Turns jsonschema errors into messages for users who do not know JSON Schema.

Messages never quote a value that could be a secret, such as one whose schema is marked ``writeOnly``.
"""

import difflib
import json
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from jsonschema.exceptions import ValidationError
from msgspec import Struct

from cronstable.config.problems import HostProblem
from cronstable.cron.lengths import LENGTH_HINT, SECONDS_FORMAT
from cronstable.model.finding import KeyPath, Problem, ProblemKind
from cronstable.model.redaction import contains_secret, is_secret_path

_TYPE_WORDS: Final = {
    "string": "text",
    "integer": "a whole number",
    "number": "a number",
    "boolean": "true or false",
    "array": "a list",
    "object": "a mapping",
    "null": "nothing",
}
"""The start of every message about an unknown key."""

_MAX_QUOTE_LENGTH: Final = 60
_BOUNDS: Final = {
    "const": "exactly",
    "minimum": "at least",
    "maximum": "at most",
    "exclusiveMinimum": "more than",
    "exclusiveMaximum": "less than",
    "multipleOf": "a multiple of",
}
_MESSAGES: Final = {
    "minLength": "must have at least {} characters",
    "maxLength": "must have at most {} characters",
    "minItems": "must have at least {} item(s)",
    "maxItems": "must have at most {} item(s)",
    "minProperties": "must have at least {} key(s)",
    "maxProperties": "must have at most {} key(s)",
    "uniqueItems": "must not list anything twice",
}
_SYNONYMS: Final = {
    "executionTimeout": "timeout timeoutseconds timelimit maxruntime maxduration activedeadlineseconds",
    "timezone": "tz crontz zone",
    "environment": "env envs envvars variables vars",
    "workingDirectory": "cwd dir directory workdir workingdir chdir",
    "command": "cmd run script exec args",
    "schedule": "cron crontab when time interval every",
    "from": "start starts startat startdate begin since after notbefore",
    "until": "end ends endat enddate to till before notafter",
    "every": "interval period",
    "except": "exclude skip calendar calendars holidays",
    "onlyOn": "only onlyin ondays workingday",
    "workingDay": "businessday workday bankday",
    "after": "dependson depends dependencies needs requires parent parents parentjob upstream",
    "tags": "tag label labels category",
    "user": "runas runasuser uid",
    "enabled: false": "disabled disable suspend paused",
    "concurrencyPolicy: Forbid": "nooverlap singleton",
    "onFailure.retry": "retry retries maxretries maximumretries backofflimit",
    "onFailure.report.mail": "mail mailto email",
    "onNodes": "node nodes host hosts machine nodename nodeselector",
    "memoryLimit": "memory memorymax maxmemory",
    "jobs": "tasks crons cronjobs",
}
"""Replacements for the keys of other schedulers, which are listed in lower case and without separators."""


class _SchemaFailure(Struct, frozen=True):
    """The parts of a jsonschema error that messages use. ``limit`` is the value of the failed keyword."""

    path: KeyPath
    keyword: str
    limit: Any
    instance: Any
    schema: Mapping[str, Any]
    message: str

    @property
    def description(self) -> str | None:
        """The schema's description of the invalid key, if it has one."""
        found = self.schema.get("description")
        return str(found) if found else None


def explain_error(error: ValidationError) -> Iterator[Problem]:
    """Yield the problems for one jsonschema error. Their paths start at the validated value."""
    while error.context:
        # Of several alternatives, the user probably meant the one that matched deepest.
        error = max(error.context, key=lambda inner: (len(inner.absolute_path), inner.validator != "type"))
    schema = error.schema if isinstance(error.schema, Mapping) else {}
    failure = _SchemaFailure(
        tuple(error.absolute_path), str(error.validator), error.validator_value, error.instance, schema, error.message
    )
    explain = _EXPLAIN.get(failure.keyword)
    if explain is not None:
        yield from explain(failure)
    elif failure.keyword in _BOUNDS:
        yield Problem(failure.path, f"must be {_BOUNDS[failure.keyword]} {failure.limit}{_describe_value(failure)}")
    elif failure.keyword in _MESSAGES:
        yield Problem(failure.path, _MESSAGES[failure.keyword].format(failure.limit))
    else:
        yield Problem(failure.path, f"does not satisfy `{failure.keyword}` of the schema", hint=failure.description)


def find_close_match(word: str, candidates: list[str]) -> str | None:
    """Return the candidate of which ``word`` is probably a misspelling, or None."""
    folded = {candidate.lower(): candidate for candidate in candidates}
    if word.lower() in folded:
        return folded[word.lower()]
    for candidate in difflib.get_close_matches(word, candidates, cutoff=0.6):
        # A weak match may be an abbreviation, such as `cmd`, but only if it begins alike.
        if candidate[0].lower() == word[0].lower() or _is_near(word, candidate):
            return candidate
    return None


def _is_near(word: str, other: str) -> bool:
    return difflib.SequenceMatcher(None, other, word).ratio() >= 0.65


def quote(value: object) -> str:
    """Format a scalar in backticks, on one line and truncated if it is long."""
    words: dict[object, str] = {True: "true", False: "false", None: "null"}
    plain = words.get(value, repr(value)) if value is None or isinstance(value, bool) else str(value)
    text = " ".join(plain.split())
    return f"`{text}`" if len(text) <= _MAX_QUOTE_LENGTH else f"`{text[:_MAX_QUOTE_LENGTH]}...`"


def _name_value(error: _SchemaFailure) -> str | None:
    """Return words such as "`x`" or "a list" for the invalid value, or None if it may be secret."""
    if isinstance(error.instance, dict):
        return "a mapping"
    if isinstance(error.instance, list):
        return "a list"
    if error.schema.get("writeOnly") or is_secret_path(error.path):
        return None
    if isinstance(error.instance, str) and ("@" in error.instance or contains_secret(error.instance)):
        return None
    return "empty" if error.instance == "" else quote(error.instance)


def _describe_value(error: _SchemaFailure) -> str:
    """Return a suffix such as ", not `x`" that shows the invalid value, or "" if the value may be secret."""
    name = _name_value(error)
    return "" if name is None else f", not {name}"


def _explain_type(error: _SchemaFailure) -> Iterator[Problem]:
    declared = error.limit
    types = [declared] if isinstance(declared, str) else list(declared)
    words = [_TYPE_WORDS[kind] for kind in types if kind != "null" or len(types) == 1]
    wanted = " or ".join([", ".join(words[:-1]), words[-1]] if len(words) > 1 else words)
    scalar = not {"object", "array", "string"} & set(types) or isinstance(error.instance, dict | list)
    actual = _describe_value(error) if scalar else ", not text"
    hint = _suggest_list(error, types)
    if error.schema.get("format") == SECONDS_FORMAT:
        wanted, hint = f"{wanted} of seconds or a length", LENGTH_HINT
    if "string" in types and isinstance(error.instance, dict):
        hint = "put text that contains `: ` or starts with { in quotes"
    if error.path[-1:] == ("value",) and isinstance(error.instance, dict) and "fromFile" in error.instance:
        hint = "write `fromFile` in place of `value`, and not below it"
    if isinstance(error.instance, str) and "fromEnvVar" in error.schema.get("properties", {}):
        hint = "write `{value: ...}`, `{fromFile: ...}` or `{fromEnvVar: ...}`"
    if error.path[-2:-1] == ("environment",) and isinstance(error.instance, str):
        hint = "write a map without dashes, such as `NAME: value`"
    if error.path[-2:] == ("schedule", "at") and isinstance(error.instance, list):
        hint = "write `schedule: [{at: ...}, {at: ...}]`"
    yield Problem(error.path, f"must be {wanted}{actual}", hint=hint)


def _suggest_list(error: _SchemaFailure, types: list[str]) -> str | None:
    items = error.schema.get("items")
    if set(types) - {"null"} != {"array"} or not isinstance(items, Mapping):
        return None
    if items.get("type") == "object" and isinstance(error.instance, dict):
        keys = list(items.get("required") or items.get("properties", {}))
        return f"write a list of mappings, each with {', '.join(f'`{key}`' for key in keys)}"
    if isinstance(error.instance, dict) or items.get("type") == "object":
        return None
    if not isinstance(error.instance, str) or _name_value(error) != f"`{error.instance}`":
        return "put the items in square brackets, with commas between them"
    listed = error.instance if re.fullmatch(r"\w[\w./, -]*", error.instance) else json.dumps(error.instance)
    return f"write `{error.path[-1]}: [{listed}]`"


def _explain_required(error: _SchemaFailure) -> Iterator[Problem]:
    missing = [key for key in error.limit if key not in error.instance]
    named = re.match(r"'(.*?)' is a required property", error.message)
    # jsonschema reports each missing key on its own.
    keys = [named[1]] if named and named[1] in missing else missing
    for key in keys:
        yield describe_missing_key(error.path, key)


def describe_missing_key(path: KeyPath, key: str) -> Problem:
    """Return the problem of a mapping that lacks a required key."""
    return Problem(path, f"`{key}` is missing")


def _explain_unknown_keys(error: _SchemaFailure) -> Iterator[Problem]:
    known: dict[str, Any] = error.schema.get("properties", {})
    for key in error.instance:
        if key in known:
            continue
        meant = _find_synonym(key, known) or find_close_match(key, list(known))
        path = (*error.path, key)
        problem = HostProblem(path, f"unknown key `{key}`", kind=ProblemKind.UNKNOWN_KEY)
        if meant:
            yield replace(problem, hint=f"did you mean `{meant}`?")
        else:
            yield replace(problem, allowed=tuple(known) if len(known) <= 12 else ())


def _find_synonym(key: str, known: Mapping[str, Any]) -> str | None:
    word = re.sub("[-_]", "", key.lower())
    fitting = (meant for meant, words in _SYNONYMS.items() if word in words.split())
    return next((meant for meant in fitting if re.split("[.:]", meant)[0] in known), None)


def _explain_enum(error: _SchemaFailure) -> Iterator[Problem]:
    allowed = tuple(str(value) for value in error.limit)
    meant = find_close_match(error.instance, list(allowed)) if isinstance(error.instance, str) else None
    shown = _name_value(error) or "this"
    yield Problem(
        error.path,
        f"{shown} is not one of the allowed values",
        allowed=allowed,
        hint=f"did you mean `{meant}`?" if meant else None,
    )


def _explain_pattern(error: _SchemaFailure) -> Iterator[Problem]:
    if error.instance.strip() == "":
        yield Problem(error.path, "must not be empty", hint=error.description)
        return
    yield Problem(
        error.path, f"is not of the right form{_describe_value(error)}", hint=error.description or f"{error.limit}"
    )


_EXPLAIN: Final[Mapping[str, Callable[[_SchemaFailure], Iterator[Problem]]]] = {
    "type": _explain_type,
    "required": _explain_required,
    "additionalProperties": _explain_unknown_keys,
    "enum": _explain_enum,
    "pattern": _explain_pattern,
}
