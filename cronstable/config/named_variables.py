"""Chooses the daemon's variables that a job of another user gets because its command names them."""

import os
import re
import stat
from collections.abc import Iterator, Mapping, Set
from dataclasses import replace
from typing import Final

from cronstable.config.jobs import JobCollector
from cronstable.config.shell_variables import LOGIN_VARIABLE, list_used
from cronstable.model.finding import Problem, Severity
from cronstable.model.job import SECRET_SOURCES, Job, Json, gets_named_variables
from cronstable.model.redaction import list_secret_parts
from cronstable.model.secret_names import is_secret_variable
from cronstable.system.share_reads import read_in_time

_GIVEN_ANYWAY: Final = re.compile(
    r"TZ|LANG|LANGUAGE|LC_.*"
    r"|CRONSTABLE_(JOB_NAME|SCHEDULED_(AT|DATE)|TIMEZONE|OCCURRENCE_ID|ATTEMPT|RUN_ID|NODE|CATCHUP|FENCE)"
)
"""Matches the zone, the locale and the variables of a run."""


def pass_named_variables(job_set: JobCollector, referenced: Set[str]) -> None:
    """Set the jobs' ``named_variables``, and report those that are withheld. ``referenced`` has each ``${NAME}``."""
    environ = job_set.options.environ
    jobs = [job for job in job_set.jobs if gets_named_variables(job.options)]
    if not jobs:
        return
    offered = {name for name in environ if not (LOGIN_VARIABLE.fullmatch(name) or _GIVEN_ANYWAY.fullmatch(name))}
    secret: Set[str] | None = None
    for job in jobs:
        if not (named := set(list_used(job, offered))):
            continue
        if secret is None:
            secret = _list_secrets(job_set, referenced)
        if _is_users_text(job):
            _report(job_set, job, named, "another user than the daemon's has written its crontab")
            continue
        _report(job_set, job, named & secret, "a job of another user gets no secret by default")
        job_set.replace(replace(job, options=replace(job.options, named_variables=tuple(sorted(named - secret)))))


def _report(job_set: JobCollector, job: Job, withheld: Set[str], reason: str) -> None:
    options = job.options
    of_file = job_set.options.env_names.get(options.env_file or "", ())
    own = {*dict(options.environment), *dict(options.secret_files), *options.params, *of_file}
    if not options.enabled or not (names := sorted(withheld - own)):
        return
    message = f"job `{job.name}` does not get the daemon's {', '.join(names)}, because {reason}"
    place = "`sharedDefaults.environment`" if options.from_crontab else "its `environment`"
    hint = f'to pass it on, add {{key: {names[0]}, value: "${{{names[0]}}}"}} to {place}'
    job_set.report_at(job.name, Problem(("command",), message, Severity.ADVISORY, hint=hint), "cronstable")


def _is_users_text(job: Job) -> bool:
    """Return True if an ordinary user may have chosen the command. No rule finds every secret that she could name.

    The author of a YAML file is trusted, because that file can also leave out ``user``.
    """
    if job.options.imported_from:
        return True
    if not job.options.from_crontab:
        return False
    try:
        return not read_in_time(_is_daemons_file, job.source.rpartition(":")[0])
    except OSError:
        return True


def _is_daemons_file(path: str) -> bool:
    """Return True if only root and the daemon's user can edit a file, and own each link to it. Raise ``OSError``."""
    os.stat(path)  # It fails for a loop of links.
    info = os.lstat(path)
    if info.st_uid not in (0, os.geteuid()):
        return False
    if stat.S_ISLNK(info.st_mode):
        return _is_daemons_file(os.path.join(os.path.dirname(path), os.readlink(path)))
    writers = stat.S_IWOTH if info.st_gid == 0 else stat.S_IWOTH | stat.S_IWGRP
    return not info.st_mode & writers


def _list_secrets(job_set: JobCollector, referenced: Set[str]) -> set[str]:
    """Return the daemon's variables that look secret, or that a file uses as a secret or as a part of one."""
    environ = job_set.options.environ
    values: set[str] = set()
    names = {name for name, value in environ.items() if _looks_secret(name, value)}
    for document in job_set.documents:
        for key, text in _list_texts("", document.root):
            if key == "fromEnvVar":
                names.add(text)
            elif _looks_secret(key, text):
                values |= {text, *list_secret_parts(text, keep_words=True)}
    return names | {name for name in referenced if environ.get(name) in values}


def _looks_secret(name: str, value: str) -> bool:
    has_login = re.search(r"://[^\s/]*:[^\s/]*@", value) is not None
    return has_login or is_secret_variable(name, value)


def _list_texts(key: str, value: Json) -> Iterator[tuple[str, str]]:
    """Yield each text at or below ``value``, with the name that says whether it is a secret."""
    if isinstance(value, str):
        yield key, value
    elif isinstance(value, list):
        for item in value:
            yield from _list_texts(key, item)
    elif isinstance(value, Mapping):
        for own_key, child in value.items():
            yield from _list_texts(_name_entry(key, value, own_key), child)


def _name_entry(key: str, mapping: Mapping[str, Json], own_key: str) -> str:
    """Return the name of one entry of the ``mapping`` that stands at ``key``."""
    if own_key == "value" and mapping.keys() <= SECRET_SOURCES:
        return "secret"
    if own_key == "value":
        return str(mapping.get("key") or mapping.get("name") or key)  # a variable, or one of `web.authTokens`
    if own_key == "default":
        return "secret" if mapping.get("secret") is True else key  # a parameter
    if own_key == "key" and "value" in mapping:
        return "name"
    return own_key
