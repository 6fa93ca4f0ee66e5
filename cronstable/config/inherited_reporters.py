"""Corrects the merge of a job's reporters: ``null`` drops one, and ``bound_secrets.py`` ties secrets to their host."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import reduce
from typing import Any

from cronstable.config.bound_secrets import (
    bind_secrets,
    get_host_key,
    list_credential_keys,
    list_levels,
    select_secrets,
)
from cronstable.config.document import Null
from cronstable.config.fault_reporters import get_reporters
from cronstable.config.merge import deep_merge
from cronstable.config.validation.conversion import Rule
from cronstable.model.finding import KeyPath, Problem, Severity
from cronstable.model.job import BOUND_KEY, Json
from cronstable.plugin.descriptors import Section
from cronstable.plugin.hints import REPORTING_KEYS
from cronstable.system.secret import SecretSource
from cronstable.system.text_files import read_secret_file


def inherit_reporters(merged: Section, levels: Sequence[Section], job_rule: Rule) -> dict[str, Json]:
    """Return the hooks that differ from the plain merge. ``levels`` are the inputs of that merge, the lowest first."""
    hooks: dict[str, Json] = {}
    for key in REPORTING_KEYS:
        blocks = _list_written(_list_written(levels, key), "report")
        hook, rule = merged.get(key), job_rule.get_child(key)
        if len(blocks) < 2 or not isinstance(hook, dict) or rule is None:
            continue
        plain: Any = hook["report"]
        report: dict[str, Json] = {}
        for name, section in plain.items():
            written = _list_written(blocks, name)
            if len(written) == 1:
                report[name] = section
            elif parts := _apply_null(written):
                report[name] = _merge_section(parts, rule.props["report"].get_child(name))
        if report != plain:
            hooks[key] = {**hook, "report": report}
    return hooks


def _list_written(mappings: Sequence[Any], key: str) -> list[Any]:
    return [each[key] for each in mappings if isinstance(each, Mapping) and key in each]


def _is_null(value: Json) -> bool:
    return value is None or isinstance(value, Null)


def _apply_null(written: Sequence[Json]) -> list[Any]:
    """Return the parts of a section that follow its last ``null``."""
    parts: list[Json] = []
    for part in written:
        parts = [] if _is_null(part) else [*parts, part]
    return parts


def _merge_section(written: Sequence[Section], rule: Rule | None) -> dict[str, Json]:
    """Merge the parts of a section. A ``null`` drops inherited credentials, which ends the advisory about them."""
    parts: list[Section] = []
    for part in written:
        inherited = {key for below in parts for key in list_credential_keys(below, rule)}
        dropped = {key for key in inherited if isinstance(part.get(key), Null)}
        parts = [_remove_keys(each, dropped) for each in (*parts, part)]
    return bind_secrets(reduce(deep_merge, parts, {}), parts, rule)


def _remove_keys(section: Section, keys: set[str]) -> Section:
    return {key: value for key, value in section.items() if key not in keys}


def check_inheritance(
    merged: Section, hooks: Section, levels: Sequence[Section], environ: Mapping[str, str]
) -> Iterator[Problem]:
    """Yield what a job loses of its inherited reporters. ``hooks`` is the result of ``inherit_reporters``."""
    for key in REPORTING_KEYS:
        if not get_reporters(merged.get(key)):
            continue
        left = get_reporters(hooks.get(key, merged[key]))
        if left:
            yield from _check_outer_null(key, _list_written(levels, key))
        elif key != "alert":  # Each alert without a reporter has an advisory.
            message = "`null` drops the last reporter, so nobody is told"
            yield Problem((key, "report"), message, Severity.ADVISORY, hint="add another reporter")
        for name, section in left.items():
            if isinstance(section, dict) and BOUND_KEY in section:
                yield from _check_hosts((key, "report", name), section, environ)


def _check_outer_null(key: str, written: Sequence[Json]) -> Iterator[Problem]:
    """Yield an advisory for a ``null`` in the place of a whole hook or of its ``report``."""
    hint = "write `enabled: false`" if key == "alert" else "set each reporter to `null`"
    message = "`null` has no effect here, so the inherited reporters still get messages"
    last = written[-1]
    if isinstance(last, Null):
        yield Problem((key,), message, Severity.ADVISORY, hint=hint)
    elif isinstance(last, dict) and isinstance(last.get("report"), Null):
        yield Problem((key, "report"), message, Severity.ADVISORY, hint=hint)


def _check_hosts(path: KeyPath, section: Section, environ: Mapping[str, str]) -> Iterator[Problem]:
    """Yield what the sender will withhold. The message names no host, because an address can be a secret."""
    host_key, levels = str(get_host_key(section)), list_levels(section)
    address = _read_address(section[host_key], environ)
    written_for = [_read_address(level.address, environ) for level in levels]
    selected = select_secrets(section, address, written_for)
    withheld = [key for key, value in section.items() if key != BOUND_KEY and selected.get(key) != value]
    if not withheld:
        return
    names = ", ".join(f"`{key}`" for key in withheld)
    is_known = address is not None
    is_known &= all(level.address is None or text is not None for level, text in zip(levels, written_for, strict=True))
    if is_known:
        message = f"this host does not get the inherited {names}, written for another host"
        nulls = " and ".join(f"`{key}: null`" for key in withheld)
        hint = f"write {nulls} here to confirm that, or repeat what this host needs"
        yield Problem((*path, host_key), message, Severity.ADVISORY, hint=hint)
    else:
        message = f"this address gets the inherited {names} only if it has the host of the inherited `{host_key}`"
        yield Problem((*path, host_key), message, Severity.NOTE)


def _read_address(address: Json, environ: Mapping[str, str]) -> str | None:
    """Return an address as this machine has it now, or None. It is empty if the section takes its default."""
    if (source := SecretSource.of(address)) is None:
        return ""
    if source.value is not None:
        return None if "${" in source.value else source.value  # Offline, an unset variable stays in the text.
    if source.from_file is None:
        return environ.get(source.from_env_var or "") or None
    with suppress(OSError):
        return read_secret_file(source.from_file) or None
    return None
