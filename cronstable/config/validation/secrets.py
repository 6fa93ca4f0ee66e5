"""Checks that each configured secret can be read and is not empty, without revealing it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from cronstable.config.validation.conversion import Rule
from cronstable.model.finding import KeyPath, Problem
from cronstable.model.job import Json

SOURCES: Final = ("value", "fromFile", "fromEnvVar")
"""The keys that can supply a secret, in order of priority."""

_MAX_SECRET_BYTES: Final = 1 << 20


def _find_secrets(value: Json, rule: Rule, path: KeyPath = ()) -> Iterator[tuple[KeyPath, Mapping[str, Json]]]:
    """Yield the path and source of every secret at or below ``value``."""
    if not rule.secrets:
        return
    if isinstance(value, dict):
        if rule.secret:
            yield path, value
            return
        for key, inside in value.items():
            child = rule.get_child(key)
            if child is not None:
                yield from _find_secrets(inside, child, (*path, key))
    elif isinstance(value, list) and rule.items is not None:
        for i, inside in enumerate(value):
            yield from _find_secrets(inside, rule.items, (*path, i))


def check_secrets(
    value: Json, rule: Rule, path: KeyPath, environ: Mapping[str, str], watched: dict[str, None]
) -> list[Problem]:
    """Return the problems of all secrets at or below ``value``, and add their files to ``watched``."""
    problems = []
    for where, source in _find_secrets(value, rule, path):
        name = source.get("fromFile")
        if isinstance(name, str) and name:
            watched[name] = None
        if problem := _check_source(where, source, environ):
            problems.append(problem)
    return problems


def _check_source(path: KeyPath, source: Mapping[str, Json], environ: Mapping[str, str]) -> Problem | None:
    """Return a problem if the source yields no value. Such a source must not be treated as "no secret"."""
    for key in SOURCES:
        given = source.get(key)
        if not isinstance(given, str):
            continue
        where = (*path, key)
        if key == "value":
            return None if given else Problem(where, "the secret is empty")
        if not given:
            return Problem(where, f"`{key}` is empty")
        if key == "fromFile":
            return _check_file(where, given)
        if not environ.get(given):
            state = "is empty" if given in environ else "is not set"
            return Problem(where, f"the variable {given}, which holds the secret, {state}")
        return None
    return Problem(path, "the secret has no source", allowed=SOURCES)


def _check_file(where: KeyPath, name: str) -> Problem | None:
    try:
        with open(name, "rb") as file:
            text = file.read(_MAX_SECRET_BYTES + 1).decode("utf-8-sig")
    except UnicodeDecodeError:
        return Problem(where, f"the secret in {name} is not UTF-8")
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) and error.strerror else "not a usable path"
        return Problem(where, f"the secret in {name} cannot be read: {reason}")
    if len(text) > _MAX_SECRET_BYTES:
        return Problem(where, f"the secret in {name} is longer than {_MAX_SECRET_BYTES} bytes")
    return None if text.strip() else Problem(where, f"the secret in {name} is empty")
