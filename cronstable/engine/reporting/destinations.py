"""Finds the reporters of a job that is gone from the configuration.

A reporter's settings can hold secrets and commands, so they never go into the store. An incident keeps a short hash of
each ``report`` block that it has used. The block itself comes from this daemon's memory, or from another job.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.engine.reporting.rules.alerts import ALERT, Incident
from cronstable.model.hooks import FAILURE_EVENTS
from cronstable.model.job import Job, Json

HOOKS: Final = (ALERT, "onLate", *FAILURE_EVENTS)
_DELIVERY_KEYS: Final = ("report", "groupInterval")


class Destinations:
    """The ``report`` blocks that this daemon knows, by their hash."""

    def __init__(self, loaded: LoadedConfig) -> None:
        self._loaded = loaded
        self._sections: dict[str, dict[str, Json]] = {}
        self._searched: Mapping[str, Job] | None = None

    def note(self, incident: Incident, job: Job, hooks: Iterable[str]) -> Incident:
        """Return the incident with the hashes of these hooks. A disabled job adds none, so no edit ends its alert."""
        if not job.options.enabled:
            return incident
        hashes = {hook: found for hook in hooks if (found := self._add(job, hook))}
        return replace(incident, destinations=hashes)

    def find_sections(self, incident: Incident) -> dict[str, Json]:
        """Return the sections of the incident's hooks that are still known. An alert falls back on the shared one."""
        if self._searched is not self._loaded.jobs:
            self._searched = self._loaded.jobs
            for hook in reversed(HOOKS):  # An alert's section wins, because it may have a `groupInterval`.
                for job in self._searched.values():
                    self._add(job, hook)
        found: dict[str, Json] = {}
        for hook, digest in incident.destinations.items():
            if digest in self._sections:
                found[hook] = self._sections[digest]
            elif hook == ALERT and self._loaded.config.shared_reporters:
                found[hook] = {"report": dict(self._loaded.config.shared_reporters)}
        return found

    def _add(self, job: Job, hook: str) -> str | None:
        """Remember the section of a hook, and return its hash. That is far too short to reveal a secret."""
        section = job.options.raw.get(hook)
        if not isinstance(section, Mapping) or not section.get("report"):
            return None
        text = json.dumps(section["report"], sort_keys=True, default=str)
        digest = hashlib.blake2b(text.encode("ascii"), digest_size=3).hexdigest()
        self._sections[digest] = {key: section[key] for key in _DELIVERY_KEYS if key in section}
        return digest
