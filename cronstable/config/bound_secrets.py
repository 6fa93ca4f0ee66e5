"""Keeps the headers, secrets, logins and certificates that a reporter inherits with the host they were written for.

An address can be a secret in a file, so only the sender knows the hosts. Where two hosts may differ, the loader adds
``BOUND_KEY`` to the merged section. Its value is JSON text, which survives each copy of the section, and in which no
search for secrets finds an address that the job has replaced. No notifier gets that key.
"""

import json
import re
from collections.abc import Sequence
from contextlib import suppress
from functools import reduce
from typing import Any, Final
from urllib.parse import urlsplit

from msgspec import Struct, structs

from cronstable.config.merge import deep_merge
from cronstable.config.validation.conversion import Rule
from cronstable.model.job import BOUND_KEY, SECRET_SOURCES, Json
from cronstable.model.secret_names import is_certain_secret
from cronstable.plugin.descriptors import Section
from cronstable.plugin.errors import InvalidSettings
from cronstable.system.secret import SecretSource
lazy from cronstable.plugin.contract.host import Host

_HOST_KEYS: Final = ("url", "smtpHost")
_CREDENTIAL_KEY: Final = re.compile(
    r".*headers|(smtp|http|auth)?_?user_?(name)?|login|(basic_?)?auth(orization)?|credentials"
    r"|(.*cert(ificate)?s?|(tls|ssl)?_?ca|(client|tls|ssl)?_?key)_?(file|path|bundle)?",
    re.IGNORECASE,
)


class Level(Struct, frozen=True):
    """The ``keys`` with credentials that a job or one of its defaults writes, and what is ``public`` in them.

    ``address`` is the one that was in force there. It is None if the keys may go to the section's host in any case.
    """

    address: Any
    keys: dict[str, Any]
    public: dict[str, Any]


def get_host_key(section: Section) -> str | None:
    """Return the key that names the section's host, or None."""
    return next((key for key in _HOST_KEYS if key in section), None)


def list_credential_keys(section: Section, rule: Rule | None) -> list[str]:
    """Return the keys of a section that are or contain a header, a secret, a login or a certificate."""
    public = _remove_credentials(section, rule)
    return [key for key, value in section.items() if key not in _HOST_KEYS and public.get(key) != value]


def _remove_credentials(section: Section, rule: Rule | None) -> dict[str, Json]:
    public: dict[str, Json] = {}
    for key, value in section.items():
        child = None if rule is None else rule.get_child(key)
        if _is_credential(key, value, child):
            continue
        if not isinstance(value, dict) or not value:
            public[key] = value
        elif rest := _remove_credentials(value, child):
            public[key] = rest
    return public


def _is_credential(key: str, value: Json, rule: Rule | None) -> bool:
    if not isinstance(value, str | list | dict):
        return False  # A switch or a limit, such as `validate_certs`.
    if _CREDENTIAL_KEY.fullmatch(key) or is_certain_secret(key, ""):
        return True
    if isinstance(value, dict):
        return bool(value) and value.keys() <= SECRET_SOURCES
    return rule is not None and (rule.secrets or bool(rule.schema.get("writeOnly")))


def bind_secrets(section: dict[str, Json], written: Sequence[Section], rule: Rule | None) -> dict[str, Json]:
    """Return the merged section, with ``BOUND_KEY`` if it needs that. ``written`` has its parts, the lowest first."""
    if (host_key := get_host_key(section)) is None:
        return section
    names = {key for part in written for key in list_credential_keys(part, rule)}
    levels = []
    merged: dict[str, Json] = {}
    for part in written:
        merged = deep_merge(merged, part)
        if keys := {key: value for key, value in part.items() if key in names}:
            address = merged.get(host_key)
            is_bound = _may_be_other_host(address, section[host_key])
            levels.append(Level(address if is_bound else None, keys, _remove_credentials(keys, rule)))
    bound = {**section, BOUND_KEY: json.dumps([structs.astuple(level) for level in levels])}
    withholds_nothing = select_secrets(bound, None, [None] * len(levels)) == section
    return section if withholds_nothing else bound


def _may_be_other_host(written_for: Json, address: Json) -> bool:
    former, present = SecretSource.of(written_for), SecretSource.of(address)
    if former is None or former.value == "":
        return False  # It was written without a host.
    if former == present:
        return False
    return present is None or not _is_same_host(former.value, present.value)


def _is_same_host(written_for: str | None, address: str | None) -> bool:
    if not written_for or not address:
        return False
    return set(map(_find_host, address.split())) <= set(map(_find_host, written_for.split()))


def _find_host(address: str) -> str:
    """Return the host of a URL, or else the text itself. The port and the scheme do not count."""
    with suppress(ValueError):
        if "://" in address:
            address = urlsplit(address).hostname or address
    return address.lower().removesuffix(".")


def list_levels(section: Section) -> list[Level]:
    """Return the levels of a section that has ``BOUND_KEY``, the lowest first."""
    return [Level(*fields) for fields in json.loads(str(section[BOUND_KEY]))]


def remove_binding(section: Section) -> dict[str, Json]:
    """Return the section with all that it inherits. It is fit for checks, and not for sending."""
    return {key: value for key, value in section.items() if key != BOUND_KEY}


def select_secrets(section: Section, address: str | None, written_for: Sequence[str | None]) -> dict[str, Json]:
    """Return the section that may go to ``address``. ``written_for`` has each level's address, or None if unknown."""
    levels = list_levels(section)
    parts = []
    for level, former in zip(levels, written_for, strict=True):
        is_allowed = level.address is None or _is_same_host(former, address)
        parts.append(level.keys if is_allowed else level.public)
    allowed: dict[str, Json] = reduce(deep_merge, parts, {})
    selected = remove_binding(section)
    for key in {key for level in levels for key in level.keys}:
        whole = selected.pop(key, None)
        # The rest of a mapping such as `signature` only says how to use its secret.
        has_lost_secret = _has_secret(whole) and not _has_secret(allowed.get(key))
        if key in allowed and not has_lost_secret:
            selected[key] = allowed[key]
    return selected


def _has_secret(value: Json) -> bool:
    return isinstance(value, dict) and bool(value.get("secret"))


async def prepare_to_send(section: Section, host: Host) -> Section:
    """Return the section for a notifier, without what belongs to another host. Raises ``InvalidSettings``."""
    if BOUND_KEY not in section or (host_key := get_host_key(section)) is None:
        return section
    source = SecretSource.of(section[host_key])
    address = None if source is None else await source.reveal_optional(host)
    selected = select_secrets(section, address, [await _reveal(level.address, host) for level in list_levels(section)])
    if address is not None and isinstance(section[host_key], dict):
        selected[host_key] = {"value": address}  # The notifier could read another host from a rotated file.
    return selected


async def _reveal(address: Json, host: Host) -> str | None:
    """Return an address that the job has replaced, or None. Its loss must not stop the job's own message."""
    source = SecretSource.of(address)
    with suppress(InvalidSettings):
        return None if source is None else await source.reveal(host)
    return None
