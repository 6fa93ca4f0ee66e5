"""Checks that each configured secret can be read and is not empty, without revealing it."""

from collections.abc import Iterator, Mapping
from typing import Final

from cronstable.config.pasted import check_value
from cronstable.config.problems import HostProblem, LookupProblem, classify_read_error
from cronstable.config.shell_text import hint_at_home
from cronstable.config.validation.conversion import Rule
from cronstable.model.finding import KeyPath, Problem, ProblemKind, Severity
from cronstable.model.job import Json
from cronstable.system.text_files import read_text_file

SOURCES: Final = ("value", "fromFile", "fromEnvVar")
"""The keys that can supply a secret, in order of priority."""
MAX_VARIABLE_BYTES: Final = 127 << 10
"""Linux starts no process if the name and the value of one variable have more than 128 KiB."""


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
        given = [key for key in SOURCES if isinstance(source.get(key), str)]
        for ignored in filter(source.get, given[1:]):
            message = f"the secret has more than one source: `{given[0]}` wins, and `{ignored}` is ignored"
            hint = "remove one, or set it to null if it comes from `defaults`"
            problems.append(Problem((*where, ignored), message, Severity.ADVISORY, hint=hint))
    return problems


def _check_source(path: KeyPath, source: Mapping[str, Json], environ: Mapping[str, str]) -> Problem | None:
    """Return a problem if the source yields no value. Such a source must not be treated as "no secret"."""
    for key in SOURCES:
        given = source.get(key)
        if not isinstance(given, str):
            continue
        where = (*path, key)
        if key == "value":
            return None if given else HostProblem(where, "the secret is empty", kind=ProblemKind.EMPTY_SECRET)
        if not given:
            return HostProblem(where, f"`{key}` is empty", kind=ProblemKind.EMPTY_SECRET)
        if key == "fromFile":
            return check_secret_file(where, given)
        if not environ.get(given):
            state = "is empty" if given in environ else "is not set"
            kind = ProblemKind.EMPTY_SECRET if given in environ else ProblemKind.UNSET_SECRET
            message = f"the variable {given}, which holds the secret, {state}"
            return LookupProblem(where, message, kind=kind, variable=given, subject=f"the variable {given}")
        return None
    return HostProblem(path, "the secret has no source", allowed=SOURCES, kind=ProblemKind.SECRET_WITHOUT_SOURCE)


def check_secret_file(where: KeyPath, name: str, *, is_variable: bool = False) -> Problem | None:
    """Return the problem of the secret in the file ``name``, if it has one. A variable cannot hold a NUL."""

    def describe(
        state: str, severity: Severity = Severity.ERROR, hint: str | None = None, kind: ProblemKind = ProblemKind.OTHER
    ) -> Problem:
        message, subject = f"the secret in {name} {state}", f"the secret file {name}"
        return LookupProblem(where, message, severity, hint=hint, kind=kind, subject=subject)

    try:
        text = read_text_file(name).strip()
    except OSError as error:
        return describe(f"cannot be read: {error.strerror}", hint=hint_at_home(name), kind=classify_read_error(error))
    if is_variable and "\0" in text:
        return describe("contains a NUL character")
    if is_variable and len(text.encode()) > MAX_VARIABLE_BYTES:
        state = f"has more than {MAX_VARIABLE_BYTES >> 10} KiB, and a process cannot start with so long a variable"
        return describe(state, Severity.ADVISORY, "pass the file's path as `value`, and read the file in the job")
    if remark := check_value(text):
        return describe(remark, Severity.ADVISORY)
    return None if text else describe("is empty", kind=ProblemKind.EMPTY_SECRET)
