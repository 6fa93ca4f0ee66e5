"""The parts of GET /definitions. ``cronstable diff`` builds the same from files."""

from collections.abc import Iterable, Iterator

from cronstable.api import Job, NamedCalendar, define_calendars, definitions, seal
from cronstable_daemon.builtin.web.documents.planning import get_zone_name
from cronstable_daemon.http_api.jobs import DefinitionJson, DefinitionsJson, WindowDefinitionJson


def describe_jobs(jobs: Iterable[Job], key: bytes | None) -> Iterator[DefinitionJson]:
    """Yield the definition of each job. ``key`` seals its masked values."""
    for job, definition in definitions(jobs):
        hidden = {
            name: None if key is None else seal(key, job.name, name, value) for name, value in definition.hidden.items()
        }
        yield {"name": job.name, "source": job.source, "keys": {**definition.keys}, "hidden": hidden}


def add_sections(head: DefinitionsJson, jobs: Iterable[Job], calendars: Iterable[NamedCalendar]) -> DefinitionsJson:
    """Return ``head`` with the calendars, and with the maintenance windows of these jobs."""
    if dates := define_calendars(calendars):
        head = {**head, "calendars": dates}
    if windows := describe_windows(jobs):
        head = {**head, "maintenance": windows}
    return head


def describe_windows(jobs: Iterable[Job]) -> dict[str, WindowDefinitionJson]:
    """Return each window that covers one of the jobs, by its name."""
    windows: dict[str, WindowDefinitionJson] = {}
    for job in jobs:
        for window in job.windows.written:
            if window.name not in windows:
                times = {"schedule": window.schedule.text, "timezone": get_zone_name(window.schedule)}
                windows[window.name] = {"keys": {**times, "for": window.length, "pause": window.pauses}, "jobs": []}
            windows[window.name]["jobs"].append(job.name)
    return windows
