"""Finds and parses the sections that configure reporters."""

import json
from collections.abc import Mapping, Sequence
from typing import TypeGuard

from cronstable.config.report_sections import parse_notifier_settings
from cronstable.model.job import Job, Json, choose_hook_key
from cronstable.plugin.descriptors import NotifierBackend
from cronstable.plugin.manager import Provided
from cronstable.system.resource_limits import is_local_fault
from cronstable_daemon.engine.reporting.group_window import takes_groups


class SectionParser:
    """Parses each distinct reporter section once between two reloads."""

    def __init__(self, notifiers: Mapping[str, Provided[NotifierBackend]]) -> None:
        self._notifiers = notifiers
        self._settings: dict[tuple[str, str], object] = {}
        self._takes_groups: dict[tuple[str, str], bool] = {}

    def clear(self) -> None:
        """Forget the parsed sections."""
        self._settings.clear()
        self._takes_groups.clear()

    def select(self, sections: Mapping[str, Json]) -> dict[str, Mapping[str, Json]]:
        """Return the sections of the reporters that are on, by name."""
        return {name: section for name, section in sections.items() if self._is_on(section, name)}

    def _is_on(self, section: Json, name: str) -> TypeGuard[Mapping[str, Json]]:
        return isinstance(section, Mapping) and name in self._notifiers and self.parse(name, section) is not None

    def parse(self, name: str, section: Mapping[str, Json]) -> object:
        """Return a section's settings, None if the section is off, or the error if it cannot be parsed."""
        key = identify_section(name, section)
        if key not in self._settings:
            try:
                self._settings[key] = parse_notifier_settings(self._notifiers[name].descriptor, section)
            except Exception as error:  # noqa: BLE001 - the parse function comes from a plugin
                # The error is logged at delivery, unless the address turns out to be empty.
                if is_local_fault(error):
                    return error
                self._settings[key] = error
        return self._settings[key]

    def list_pagers(self, job: Job, events: Sequence[str]) -> dict[tuple[str, str], Mapping[str, Json]]:
        """Return the distinct sections of these hooks whose notifiers close incidents."""
        pagers = {}
        for event in events:
            for name, section in get_sections(job, event).items():
                is_pager = name in self._notifiers and self._notifiers[name].descriptor.closes_incidents
                if is_pager and self._is_on(section, name):
                    pagers[identify_section(name, section)] = section
        return pagers

    def takes_groups(self, reporter: str, section: Json) -> bool:
        """Return True if the section is on, and its messages can show several alerts."""
        if not isinstance(section, Mapping) or reporter not in self._notifiers:
            return False
        key = identify_section(reporter, section)
        if key not in self._takes_groups:
            self._takes_groups[key] = takes_groups(self._notifiers[reporter].descriptor, self.parse(reporter, section))
        return self._takes_groups[key]


def get_sections(job: Job, event: str) -> Mapping[str, Json]:
    """Return the reporter sections of one hook of a job, by reporter."""
    if (hook := job.options.raw.get(choose_hook_key(job.options, event))) is None:
        return {}
    sections = hook.get("report") if isinstance(hook, Mapping) else None
    return sections if isinstance(sections, Mapping) else {}


def identify_section(name: str, section: Mapping[str, Json]) -> tuple[str, str]:
    """Return a key that equal sections of one reporter share."""
    return name, json.dumps(section, sort_keys=True, default=str)
