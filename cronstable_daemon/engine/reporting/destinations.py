"""Finds the reporters that an edit has taken from a job, or removed with it.

A reporter's settings can hold secrets and commands, so they never go into the store. An incident keeps a short hash of
each ``report`` block that it has used. The block itself comes from this daemon's memory, or from another job.
"""

import dataclasses
import hashlib
import json
from collections.abc import Iterable, Mapping
from types import MappingProxyType
from typing import Final

from msgspec.structs import replace

from cronstable.config.bound_secrets import remove_binding
from cronstable.config.loaded import LoadedConfig
from cronstable.model.hooks import FAILURE_EVENTS
from cronstable.model.job import Job, Json, choose_hook_key, get_alert_policy, get_merged_hook
from cronstable_daemon.engine.reporting.rules.alerts import ALERT, Incident

HOOKS: Final = (ALERT, "onLate", *FAILURE_EVENTS)
_DELIVERY_KEYS: Final = ("report", "groupInterval")


class Destinations:
    """The ``report`` blocks that this daemon knows, by their hash."""

    def __init__(self, loaded: LoadedConfig) -> None:
        self._loaded = loaded
        self._sections: dict[str, dict[str, Json]] = {}
        self._seen: set[tuple[str, str, str]] = set()  # job, hook and hash
        self._searched: Mapping[str, Job] | None = None

    def note(self, incident: Incident, job: Job, hooks: Iterable[str]) -> Incident:
        """Return the incident with a hash for each of these hooks. One that it has stays, for ``moved_pages.py``.

        A job or an alert that is off adds none, so no edit ends that alert.
        """
        if not job.options.enabled:
            return incident
        hashes = {}
        for hook in hooks:
            is_off = hook == ALERT and get_alert_policy(job.options) is None
            present = None if is_off else self._add(job, hook)
            if digest := incident.destinations.get(hook, present):
                hashes[hook] = digest
        return replace(incident, destinations=hashes)

    def list_changed(self, incident: Incident, job: Job) -> list[str]:
        """Return the incident's hooks for which the job now has other reporters, or none."""
        return [hook for hook, digest in incident.destinations.items() if self._has_changed(job, hook, digest)]

    def _has_changed(self, job: Job, hook: str, digest: str) -> bool:
        """Release 3.0 has hashed the block without the effect of ``null``, and an upgrade is no edit.

        An edit that only adds a ``null`` while the daemon is down looks the same, so its page stays open.
        """
        if digest == self._add(job, hook):
            return False
        if (job.name, hook, digest) in self._seen:
            return True
        return digest != _hash_reporters(get_merged_hook(job.options, choose_hook_key(job.options, hook)))

    def find_section(self, incident: Incident, hook: str) -> dict[str, Json] | None:
        """Return the section that a hook of the incident has used, if it is still known."""
        if self._searched is not self._loaded.jobs:
            self._searched = self._loaded.jobs
            for each in reversed(HOOKS):  # An alert's section wins, because it may have a `groupInterval`.
                for job in self._searched.values():
                    self._add(job, each)
        return self._sections.get(incident.destinations[hook])

    def find_sections(self, incident: Incident) -> dict[str, Json]:
        """Return the sections of the incident's hooks that are still known. An alert falls back on the shared one."""
        found: dict[str, Json] = {}
        for hook in incident.destinations:
            if (section := self.find_section(incident, hook)) is not None:
                found[hook] = section
            elif hook == ALERT and self._loaded.config.shared_reporters:
                found[hook] = {"report": dict(self._loaded.config.shared_reporters)}
        return found

    def _add(self, job: Job, hook: str) -> str | None:
        """Remember the section of a hook, and return its hash."""
        section = job.options.raw.get(choose_hook_key(job.options, hook))
        if not isinstance(section, Mapping) or (digest := _hash_reporters(section)) is None:
            return None
        self._sections[digest] = {key: section[key] for key in _DELIVERY_KEYS if key in section}
        self._seen.add((job.name, hook, digest))
        return digest


def _hash_reporters(section: Json) -> str | None:
    """Return the hash of a hook's ``report``, or None. It is far too short to reveal a secret."""
    report = section.get("report") if isinstance(section, Mapping) else None
    if not isinstance(report, Mapping) or not report:
        return None
    plain = {name: remove_binding(each) if isinstance(each, Mapping) else each for name, each in report.items()}
    text = json.dumps(plain, sort_keys=True, default=str)
    return hashlib.blake2b(text.encode("ascii"), digest_size=3).hexdigest()


def replace_sections(job: Job, sections: Mapping[str, Json]) -> Job:
    """Return a stand-in for the job that has these sections, by hook."""
    raw = MappingProxyType({**job.options.raw, **sections})
    return dataclasses.replace(job, options=dataclasses.replace(job.options, raw=raw))
