"""Computes the job-set ID, a hash that is equal on two nodes if they have the same jobs.

A job's digest is the SHA-256 of its settings as canonical JSON. The ID hashes the sorted digests, so the order of jobs
and their division into files do not matter. Secrets and the values of environment variables are excluded.
``JOB_KEYS`` says which keys are hashed. This module has code only for those marked ``InId.SPECIAL``.
"""

import hashlib
import json
import re
from collections.abc import Callable, Iterable, Mapping
from datetime import tzinfo
from types import MappingProxyType

from cronstable.cron.expression import Schedule, ScheduleError
from cronstable.cron.forms import parse_schedule_text
from cronstable.cron.lint import get_zone_name
from cronstable.model.job import MASK, SECRET_SOURCES, Job, JobOptions, Json, get_merged_hook, read_key
from cronstable.model.job_keys import FAILS_WHEN_FIELDS, JOB_KEYS, InId
from cronstable.model.policies import RETRY_DEFAULTS

SCHEME = "v1"
REDACTED = "<redacted>"

type EnvNames = Callable[[Job], Iterable[str]]
"""A function that returns the variable names in a job's ``env_file``."""

REPORTER_DEFAULTS: Mapping[str, Mapping[str, Json]] = MappingProxyType(
    {
        "mail": {"smtpPort": 25, "tls": False, "starttls": False, "validate_certs": True, "html": False},
        "sentry": {
            "fingerprint": ["cronstable", "{{environment.HOSTNAME}}", "{{name}}"],
            "level": "error",
            "maxStringLength": 8192,
        },
        "shell": {"timeout": 60},
        "webhook": {"method": "POST", "contentType": "application/json", "headers": {}, "timeout": 10},
    }
)
_CANONICAL = json.JSONEncoder(sort_keys=True, separators=(",", ":"), ensure_ascii=True)
_SECRETS = frozenset({("sentry", "dsn"), ("mail", "password"), ("webhook", "url")})
_ALWAYS = tuple(key for key in JOB_KEYS.values() if key.in_id is InId.ALWAYS)
_UNLESS_DEFAULT = tuple(key for key in JOB_KEYS.values() if key.in_id is InId.UNLESS_DEFAULT)


def hash_job(job: Job, env_names: EnvNames | None = None) -> str:
    """Return the SHA-256 of a job's definition in hex. Stored records use it to detect that the job has changed.

    It leaves out the settings of admission rules, such as the limit of a pool.
    """
    return _hash_document(job, _dump_options(job.options, _list_env_names(job, env_names), {}))


def compute_job_set_id(jobs: Iterable[Job], env_names: EnvNames | None = None) -> str:
    """Return the ID of a job set, which may be empty: ``v1:`` followed by 64 hex digits."""
    total = hashlib.sha256("\n".join([SCHEME, *sorted(list_digests(jobs, env_names))]).encode("ascii"))
    return f"{SCHEME}:{total.hexdigest()}"


def list_digests(jobs: Iterable[Job], env_names: EnvNames | None = None) -> list[str]:
    """Return each job's digest for the job-set ID. It equals ``hash_job`` unless the job has an admission rule."""
    cache: dict[int, tuple[JobOptions, str]] = {}
    digests = []
    for job in jobs:
        options = job.options
        if env_names is not None and options.env_file is not None:
            dumped = _dump_options(options, _list_env_names(job, env_names), options.rule_keys)
            digests.append(_hash_document(job, dumped))
            continue
        # Keep a reference to the options, so that their id is not reused.
        entry = cache.get(id(options))
        if entry is None:
            dumped = _dump_options(options, _list_env_names(job, None), options.rule_keys)
            entry = cache[id(options)] = (options, dumped)
        _, dumped = entry
        digests.append(_hash_document(job, dumped))
    return digests


def identify_schedule(job: Job) -> str:
    """Identify the job's schedule, zone and names of calendars."""
    return f"{job.schedule.text}|{job.schedule.day_match}|{get_zone_name(job.schedule)}"


def read_schedule(
    definition: str, job: Job, find_zone: Callable[[str], tzinfo | None]
) -> tuple[Schedule, list[str]] | None:
    """Reverse ``identify_schedule``. Return the schedule without calendars and their names, or else None."""
    found = re.fullmatch(r"(.+?)(?: except (.+))?\|(any|all)\|([^|]+)", definition)
    if found is None:
        return None
    text, calendars, day_match, zone_name = found.groups()
    zone = job.schedule.zone if zone_name == get_zone_name(job.schedule) else find_zone(zone_name)
    if zone is None:
        return None
    try:
        schedule = parse_schedule_text(
            text, job_name=job.name, zone=zone, day_match="all" if day_match == "all" else "any"
        )
    except ScheduleError:
        return None
    return schedule, calendars.split(", ") if calendars else []


def _hash_document(job: Job, options: str) -> str:
    """Hash the document {command, name, options, schedule}; the options are JSON already."""
    command: Json = (
        {"shell_command": job.command}
        if isinstance(job.command, str)
        else {"argv": [str(word) for word in job.command]}
    )
    if job.runner is not None:
        command = {"runner": job.runner, "settings": _normalise_runner(job.options.raw.get(job.runner))}
    schedule: Json = job.schedule.text
    if job.schedule.day_match != "any":
        schedule = {"dayMatch": job.schedule.day_match, "line": job.schedule.text}
    document = f'{{"command":{dump_canonical(command)},"name":{dump_canonical(job.name)},'
    document += f'"options":{options},"schedule":{dump_canonical(schedule)}}}'
    return hashlib.sha256(document.encode("ascii")).hexdigest()


def _list_env_names(job: Job, env_names: EnvNames | None) -> list[str]:
    names = {name for name, _ in (*job.options.environment, *job.options.secret_files)}
    # The file of a pinned job may be missing on the other nodes.
    if env_names is not None and job.options.env_file is not None and not job.options.on_nodes:
        names.update(env_names(job))
    return sorted(names)


def _dump_options(options: JobOptions, env: list[str], rule_keys: Mapping[str, Json]) -> str:
    document: dict[str, Json] = {key.name: read_key(options, key) for key in _ALWAYS}
    for key in _UNLESS_DEFAULT:
        value = read_key(options, key)
        if value != key.default:
            document[key.name] = value
    if options.is_stdout_implied:
        # Nodes agree on their jobs while a log store is added to one after the other.
        document["captureStdout"] = False
    fails: dict[str, Json] = {key: getattr(options.fails_when, name) for key, name in FAILS_WHEN_FIELDS.items()}
    if options.from_crontab:
        # Version 2.0 hashed crontab jobs with True. They keep their ID and their @reboot markers.
        fails["producesStderr"] = True
    if texts := options.fails_when.output_contains:  # A job without texts keeps the ID that it had in 2.9.
        fails["outputContains"] = list(texts)
    document["failsWhen"] = fails
    document["timezone"] = options.timezone or ("UTC" if options.utc else None)
    document["environment"] = list(env)
    if calendars := options.calendars:
        document["except"] = list(calendars)
    if only_on := options.only_on:
        document["onlyOn"] = list(only_on)
    if rule_keys:
        document["rules"] = _redact_sources(dict(rule_keys))
    if params := options.params:
        document["params"] = {name: _normalise_param(param) for name, param in params.items()}
    for hook in ("onFailure", "onPermanentFailure", "onSuccess"):
        if canonical := _normalise_hook(get_merged_hook(options, hook)):
            document[hook] = canonical
    return dump_canonical(_normalise_numbers(document))


def _normalise_param(param: Mapping[str, Json]) -> Json:
    """Return a parameter's default and choices. Only a written ``secret`` hides the default, as on every node."""
    default = MASK if param.get("secret") else param.get("default", "")
    return [default, param.get("choices")]


def _normalise_runner(section: Json) -> Json:
    """Return a runner's section without literal secrets, credentials in URLs, and values of headers and variables."""
    if isinstance(section, dict):
        section = {key: _drop_credentials(value) for key, value in section.items()}
        if isinstance(headers := section.get("headers"), dict):
            section["headers"] = dict.fromkeys(headers, REDACTED)
    return _normalise_numbers(_redact_sources(_redact_env(section)))


def _redact_env(value: Json, key: str = "") -> Json:
    """Redact the literal values in each ``env``, which is a mapping or a list of entries with a ``value``."""
    match key, value:
        case "env", dict():
            return {name: item if isinstance(item, dict) else REDACTED for name, item in value.items()}
        case "env", list():
            return [{**item, "value": REDACTED} if isinstance(item, dict) else REDACTED for item in value]
        case _, dict():
            return {name: _redact_env(item, name) for name, item in value.items()}
        case _, list():
            return [_redact_env(item) for item in value]
    return value


def _drop_credentials(value: Json) -> Json:
    return re.sub(r"://[^\s/]*@", "://", value) if isinstance(value, str) else value


def _normalise_hook(hook: Json) -> dict[str, Json]:
    """Return a hook's settings with defaults dropped and secrets redacted."""
    if not isinstance(hook, Mapping):
        return {}
    found: dict[str, Json] = {}
    for key, value in hook.items():
        if key == "report" and isinstance(value, Mapping):
            reporters: dict[str, Json] = {name: _normalise_reporter(name, block) for name, block in value.items()}
            if any(block for block in reporters.values()):
                found["report"] = {name: block for name, block in reporters.items() if block}
        elif key == "retry" and isinstance(value, Mapping):
            if retry := drop_defaults(value, RETRY_DEFAULTS):
                found["retry"] = {**RETRY_DEFAULTS, **retry}
        elif value is not None:
            found[key] = _redact_sources(value)
    return found


def _normalise_reporter(name: str, block: Json) -> Json:
    if not isinstance(block, Mapping):
        return block
    kept = drop_defaults(block, REPORTER_DEFAULTS.get(name, {}))
    for key, value in kept.items():
        if (name, key) in _SECRETS and not isinstance(value, Mapping):
            kept[key] = REDACTED
        elif (name, key) == ("webhook", "headers"):
            kept[key] = dict.fromkeys(value, REDACTED) if isinstance(value, Mapping) else REDACTED
        else:
            kept[key] = _redact_sources(value)
    return kept


def drop_defaults(block: Mapping[str, Json], defaults: Mapping[str, Json]) -> dict[str, Json]:
    """Return the entries of ``block`` that are neither None nor equal to their default."""
    return {key: value for key, value in block.items() if value not in (None, defaults.get(key))}


def _redact_sources(value: Json) -> Json:
    """Redact literal secrets. The names of the files and variables that hold secrets are kept."""
    if isinstance(value, Mapping):
        if value and SECRET_SOURCES.issuperset(value):
            source: dict[str, Json] = {key: item for key, item in value.items() if item is not None}
            if "value" in source:
                source["value"] = REDACTED
            return source
        return {key: _redact_sources(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_redact_sources(item) for item in value]
    return value


def _normalise_numbers(value: Json) -> Json:
    """Convert whole floats to integers recursively, so that 30.0 and 30 hash alike."""
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if isinstance(value, Mapping):
        return {key: _normalise_numbers(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_normalise_numbers(item) for item in value]
    return value


def dump_canonical(value: object) -> str:
    """Serialise ``value`` as JSON with sorted keys, no spaces and only ASCII."""
    return _CANONICAL.encode(value)
