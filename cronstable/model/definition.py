"""Job definitions for comparison between nodes: the non-default keys, with secrets masked.

Environment values and anything that might be a secret are masked. A seal is an HMAC of the masked values. Two parties
that share a key can compare seals to find out whether those values are equal.
"""

import hashlib
import hmac
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field, fields
from datetime import date, datetime, timedelta
from enum import Enum
from types import MappingProxyType
from typing import Final

from cronstable.cron.exclusions import Exclusion, NamedCalendar
from cronstable.model.fingerprint import REDACTED, REPORTER_DEFAULTS, drop_defaults, dump_canonical
from cronstable.model.job import BOUND_KEY, SECRET_SOURCES, Job, JobOptions, Json
from cronstable.model.job_keys import FAILS_WHEN_FIELDS, JOB_KEYS
from cronstable.model.policies import RETRY_DEFAULTS, FailsWhen
from cronstable.model.redaction import contains_secret, is_secret_path
from cronstable.model.secret_names import looks_secret

_PLAIN_KEYS: Final = {key.field: key.name for key in JOB_KEYS.values() if key.name not in ("failsWhen", "environment")}
KEY_OF_FIELD: Final[Mapping[str, str]] = MappingProxyType(
    {option.name: _PLAIN_KEYS[option.name] for option in fields(JobOptions) if option.name in _PLAIN_KEYS}
)
"""The configuration key for each ``JobOptions`` field that holds its value unchanged, in the order of the fields."""
_HOOKS: Final = ("onFailure", "onPermanentFailure", "onSuccess", "onLate", "alert")
_DEFAULTS: Final = JobOptions()
_FREE_TEXT: Final = re.compile(r"(body|payload|templates?)$|^(extra|env)$", re.IGNORECASE)
"""Matches keys that hold message bodies or variables. These often contain API keys or interpolated variables."""
_TEMPLATE: Final = re.compile(r"\{[{%]")
_NAME_KEYS: Final = ("name", "key")
"""The keys that hold the name in a name/value pair."""


@dataclass(frozen=True, slots=True)
class Definition:
    """A job's non-default settings. ``keys`` holds them under their configuration names, with secrets masked.

    ``hidden`` holds the masked values per top-level key, as input for ``seal``.
    """

    keys: Mapping[str, Json]
    hidden: Mapping[str, bytes] = field(repr=False)


def definitions(jobs: Iterable[Job]) -> Iterator[tuple[Job, Definition]]:
    """Yield each job with its definition. Options shared by several jobs are processed once."""
    cache: dict[int, tuple[JobOptions, Definition]] = {}
    for job in jobs:
        options = job.options
        # Keep a reference to the options, so that their id is not reused.
        entry = cache.get(id(options))
        if entry is None:
            entry = cache[id(options)] = (options, _define_options(options))
        line = job.schedule.without_calendars.text
        schedule: Json = line if job.schedule.day_match == "any" else {"line": line, "dayMatch": job.schedule.day_match}
        command: Json = job.command if isinstance(job.command, str) else list(job.command)
        own: dict[str, Json] = {"command": command, "schedule": schedule}
        if job.runner is not None:
            del own["command"]  # only a summary of the runner's section
        _, shared = entry
        keys = {**own, **shared.keys}
        # A child can have the `onlyOn` of its parent, or that and its own. A time must then be in each of the lists.
        if limits := [list[Json](each.only_on) for each in job.schedule.calendars if each.only_on]:
            keys["onlyOn"] = limits[0] if len(limits) == 1 else [*limits]
        yield job, Definition(keys, shared.hidden)


def define_calendars(calendars: Iterable[NamedCalendar]) -> dict[str, Json]:
    """Return each calendar's ``horizon`` and ``dates`` as text, by its name."""
    return {
        calendar.name: {
            "horizon": None if calendar.horizon is None else str(calendar.horizon),
            "dates": [*sorted(set(map(str, calendar.exclusions)))],
        }
        for calendar in calendars
    }


def read_calendar(name: str, dates: Iterable[str], horizon: str | None) -> NamedCalendar:
    """Reverse ``define_calendars`` for one calendar, without the labels. Raise ``ValueError`` for other texts."""
    return NamedCalendar(name, tuple(map(_read_exclusion, dates)), date.fromisoformat(horizon) if horizon else None)


def _read_exclusion(text: str) -> Exclusion:
    start, has_times, end = text.partition(" to ")
    if has_times:
        return Exclusion(datetime.fromisoformat(start), datetime.fromisoformat(end))
    first, _, last = text.partition("..")
    return Exclusion(date.fromisoformat(first), date.fromisoformat(last or first) + timedelta(1))


def get_default(path: tuple[str, ...]) -> Json:
    """Return the default value of the key at ``path``, or None if it has none."""
    if len(path) == 2 and path[0] == "failsWhen":
        name = FAILS_WHEN_FIELDS.get(path[1])
        return None if name is None else getattr(FailsWhen(), name)
    found = next((getattr(_DEFAULTS, field) for field, key in KEY_OF_FIELD.items() if (key,) == path), None)
    return _to_json(found)


def sealing_key(secret: bytes, nonce: str) -> bytes:
    """Derive the key for the seals of one response from a shared secret and the response's nonce."""
    return hmac.digest(secret, b"cronstable definition " + nonce.encode(), "sha256")


def seal(key: bytes, job: str, name: str, hidden: bytes) -> str:
    """Return an HMAC (32 hex digits) of the masked values ``hidden``, bound to ``job`` and the setting ``name``."""
    message = json.dumps([job, name]).encode("ascii") + hashlib.sha256(hidden).digest()
    return hmac.digest(key, message, "sha256").hex()[:32]


def _define_options(options: JobOptions) -> Definition:
    keys: dict[str, Json] = {}
    for name, key in KEY_OF_FIELD.items():
        value = getattr(options, name)
        if value != getattr(_DEFAULTS, name):
            keys[key] = _to_json(value)
    fails: dict[str, Json] = {
        key: getattr(options.fails_when, name)
        for key, name in FAILS_WHEN_FIELDS.items()
        if getattr(options.fails_when, name) != getattr(_DEFAULTS.fails_when, name)
    }
    if options.fails_when.retries_stderr:
        fails["producesStderr"] = True  # It is the default, but only the written key allows a retry.
    if texts := options.fails_when.output_contains:
        fails["outputContains"] = list(texts)
    if fails:
        keys["failsWhen"] = fails
    hidden: dict[str, bytes] = {}
    variables: dict[str, Json] = {name: REDACTED for name, _ in options.environment}
    variables |= {name: {"fromFile": path} for name, path in options.secret_files}
    if variables:
        keys["environment"] = {name: variables[name] for name in sorted(variables)}
    if options.environment:
        hidden["environment"] = dump_canonical(sorted(options.environment)).encode()
    for key, value in {**options.raw, **options.rule_keys}.items():
        explicit = _drop_hook_defaults(value) if key in _HOOKS and isinstance(value, Mapping) else value
        if explicit in (None, {}, []):
            continue
        masked: list[tuple[str, Json]] = []
        keys[key] = _mask((key,), explicit, masked)
        if masked:
            hidden[key] = dump_canonical(sorted(masked, key=lambda pair: pair[0])).encode()
    if options.calendars:
        keys["except"] = list(options.calendars)
    if options.tags:
        keys["tags"] = list(options.tags)
    return Definition(MappingProxyType(keys), MappingProxyType(hidden))


def _drop_hook_defaults(hook: Mapping[str, Json]) -> dict[str, Json]:
    found: dict[str, Json] = {}
    for key, value in hook.items():
        if key == "report" and isinstance(value, Mapping):
            explicit = {
                name: _drop_block_defaults(block, REPORTER_DEFAULTS.get(name, {})) for name, block in value.items()
            }
            value = {name: block for name, block in explicit.items() if block}
        elif key == "retry":
            value = _drop_block_defaults(value, RETRY_DEFAULTS)
        if value not in (None, {}, []):
            found[key] = value
    return found


def _drop_block_defaults(block: Json, defaults: Mapping[str, Json]) -> Json:
    if not isinstance(block, Mapping):
        return block
    return {key: value for key, value in drop_defaults(block, defaults).items() if key != BOUND_KEY}


def _mask(path: tuple[str, ...], value: Json, masked: list[tuple[str, Json]], *, in_secret: bool = False) -> Json:
    """Return ``value`` with its secrets masked, and append each (path, secret) to ``masked``.

    A value is secret if a key on its path, the name in its name/value pair, or its own form suggests so. Message bodies
    and templates are secret too. Booleans and the names of secret files and variables are not. ``in_secret`` is True if
    an enclosing value is already secret.
    """
    in_secret = in_secret or _FREE_TEXT.search(path[-1]) is not None
    if isinstance(value, Mapping):
        if value and value.keys() <= SECRET_SOURCES:
            return {k: _mask_leaf((*path, k), v, masked, hide=k == "value") for k, v in value.items()}
        in_secret = in_secret or _is_secret_pair(value)
        return {k: _mask((*path, k), v, masked, in_secret=in_secret) for k, v in value.items()}
    if isinstance(value, list):
        return [_mask((*path, str(i)), item, masked, in_secret=in_secret) for i, item in enumerate(value)]
    return _mask_leaf(path, value, masked, hide=in_secret or is_secret_path(path))


def _is_secret_pair(pair: Mapping[str, Json]) -> bool:
    """Return True for a mapping that is marked as secret, or whose name suggests a secret."""
    if pair.get("secret") is True:
        return True
    names = map(pair.get, _NAME_KEYS)
    return any(looks_secret(name) for name in names if isinstance(name, str))


def _mask_leaf(path: tuple[str, ...], value: Json, masked: list[tuple[str, Json]], *, hide: bool) -> Json:
    if value is None or isinstance(value, bool):
        return value
    if isinstance(value, str):
        hide = hide or _TEMPLATE.search(value) is not None or contains_secret(value)
    if not hide and not isinstance(value, Mapping | list):
        return _to_json(value)
    masked.append((".".join(path), value))
    return REDACTED


def _to_json(value: object) -> Json:
    """Convert a scalar or enum to a JSON value. Whole floats become integers."""
    if isinstance(value, Enum):
        return str(value.value)
    if isinstance(value, float) and value.is_integer():
        return int(value)
    if value is None or isinstance(value, bool | int | float | str):
        return value
    raise TypeError(f"a definition cannot contain {type(value).__name__}")
