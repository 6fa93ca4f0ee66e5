"""Warns of a secret in the daemon's environment that a job of another user inherits."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.merge import Layer
from cronstable.config.validation.accounts import is_other_user
from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import Job, Json
from cronstable.model.printable import format_count
from cronstable.model.redaction import is_secret_variable, list_secret_parts

_NO_SECRETS: Final = frozenset({"environment", "env", "params", "env_file", "fromFile", "tls"})
"""Keys whose values are meant for the job, or are paths."""
_PASSWORD: Final = re.compile(r"://[^\s/:@]*:(\S+)@|\bpassword=([^\s&]+)")


def check_inherited_secrets(
    job_set: JobCollector, references: Iterable[tuple[str, KeyPath, str]], environ: Mapping[str, str]
) -> None:
    """Report each such variable at its first use. ``references`` has the file and path of each ``${VAR}``."""
    is_other = cache(is_other_user)
    jobs = [job for job in job_set.jobs if is_other(job.options.user) and _inherits(job)]
    if not jobs:
        return
    by_file: defaultdict[str, dict[KeyPath, list[str]]] = defaultdict(dict)
    for file, path, name in references:
        by_file[file].setdefault(path, []).append(name)
    seen: set[str] = set()
    for document in job_set.documents:
        for path, name in _find_secret_variables(document.root, (), by_file[document.file], environ):
            if name in seen:
                continue
            seen.add(name)
            heirs = [job for job in jobs if not _replaces(job, name, job_set)]
            if heirs:
                job_set.report_once(Layer(document, ()), _advise(path, name, heirs))


def _inherits(job: Job) -> bool:
    return job.options.enabled and job.runner is None and job.options.inherits_environment


def _replaces(job: Job, name: str, job_set: JobCollector) -> bool:
    options = job.options
    is_own = any(key == name for key, _ in (*options.environment, *options.secret_files))
    return is_own or name in options.params or name in job_set.options.env_names.get(options.env_file or "", ())


def _find_secret_variables(
    value: Json, path: KeyPath, references: Mapping[KeyPath, Sequence[str]], environ: Mapping[str, str]
) -> Iterator[tuple[KeyPath, str]]:
    """Yield the path and the name of each variable that is set, and that supplies a secret at or below ``value``."""
    if isinstance(value, dict):
        for key in (key for key in value if key not in _NO_SECRETS):
            yield from _find_secret_variables(value[key], (*path, key), references, environ)
    elif isinstance(value, list):
        for i, item in enumerate(value):
            yield from _find_secret_variables(item, (*path, i), references, environ)
    elif isinstance(value, str) and path[-1] == "fromEnvVar":
        yield from [(path, value)] if environ.get(value) else ()
    elif isinstance(value, str):
        for name in references.get(path, ()):
            if environ.get(name) and _is_secret(name, environ[name], path, value):
                yield path, name


def _is_secret(name: str, value: str, path: KeyPath, text: str) -> bool:
    """Return True if the variable supplies a secret part of ``text``, and not only a host or a user's name."""
    if is_secret_variable(name, value):
        return True
    password = _PASSWORD.search(text)
    if password and (password[1] or password[2]) in value:
        return True
    # The other parts of a URL with a password are public.
    is_secret_key = path[-1] == "value" or (not password and is_secret_variable(str(path[-1]), text))
    return is_secret_key and any(part in value for part in list_secret_parts(text, keep_words=True))


def _advise(path: KeyPath, name: str, heirs: Sequence[Job]) -> Problem:
    first = heirs[0]
    more = f" and by {format_count(len(heirs) - 1, 'more job')}" if len(heirs) > 1 else ""
    message = f"the secret in {name} is inherited by job `{first.name}` of user `{first.options.user}`{more}"
    hint = f'read the secret with `fromFile` and unset {name}, or set {name} to "" in the job\'s `environment`'
    return Problem(path, message, Severity.ADVISORY, hint=hint)
