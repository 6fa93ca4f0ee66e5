"""Says which maintenance windows are open, and what they mean for a job or a command."""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from typing import Final

from cronstable.api import HostSnapshot, Job, Maintenance
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.http_api.jobs import JobExtrasJson
from cronstable_daemon.http_api.maintenance import PostponedJson, find_postponement
from cronstable_daemon.http_api.schedules import OccurrenceJson
from cronstable_daemon.http_api.summary import TroubleJson

HOW_TO_END: Final = "to end a window early, edit its entry under `maintenance` in the files"


def is_paused_by_window(snapshot: HostSnapshot, job: str) -> bool:
    window = snapshot.maintenance.get(job)
    return window is not None and window.pauses


def describe_waits(snapshot: HostSnapshot, job: Job) -> JobExtrasJson:
    """Return the job's open window, and its next start if a pause or a window delays that."""
    entry: JobExtrasJson = {}
    if (window := snapshot.maintenance.get(job.name)) is not None:
        since, until = format_time(window.since), format_time(window.until)
        entry["maintenance"] = {"window": window.window, "since": since, "until": until, "pauses": window.pauses}
    if not job.options.enabled:
        return entry
    if (pause := snapshot.paused.get(job.name)) is not None:
        entry["next_after_pause"] = job.schedule.next_after(math.ceil(pause.until) - 1) if job.schedule.timed else None
    if (postponed := find_next_postponement(snapshot, job)) is not None:
        entry["postponed"] = postponed
        entry["next_after_pause"] = postponed["until_timestamp"]
    return entry


def find_next_postponement(snapshot: HostSnapshot, job: Job) -> PostponedJson | None:
    """Return the wait of the job's next start for a window. Its scheduled time may have passed already."""
    if not (job.windows and job.schedule.timed):
        return None
    if (pause := snapshot.paused.get(job.name)) is not None:
        due = job.schedule.next_after(math.ceil(pause.until) - 1)
    elif is_paused_by_window(snapshot, job.name):
        due = job.schedule.next_after(_find_oldest_startable(snapshot.maintenance[job.name], job) - 1)
    else:
        due = snapshot.next_fires.get(job.name)
    postponed = None if due is None else find_postponement(job, due)
    return None if postponed is None or postponed["too_late"] else postponed


def _find_oldest_startable(window: Maintenance, job: Job) -> int:
    deadline = job.options.starting_deadline
    return window.since if deadline is None else max(window.since, math.ceil(window.until - deadline))


def mark_postponed(occurrences: Iterable[OccurrenceJson], job: Job) -> None:
    """Add ``postponed`` to those of a job's occurrences that are inside a window."""
    for each in occurrences:
        if postponed := find_postponement(job, int(datetime.fromisoformat(each["at"]).timestamp())):
            each["postponed"] = postponed


def list_window_troubles(snapshot: HostSnapshot) -> Iterator[TroubleJson]:
    """Yield one line for all open windows."""
    texts = []
    for window, count in Counter(snapshot.maintenance.values()).items():
        verb = "pauses" if window.pauses else "mutes"
        jobs = "1 job" if count == 1 else f"{count:,} jobs"
        texts.append(f"the maintenance window {window.window} {verb} {jobs} until {_format_end(window.until)}")
    if snapshot.nodes_muted_until is not None:
        subject = "" if texts else "after a maintenance window, "
        texts.append(f"{subject}all alerts are muted until {_format_end(snapshot.nodes_muted_until)}")
    if texts:
        yield {"reason": "maintenance", "severity": "warning", "message": "; ".join(texts)}


def warn_of_start(snapshot: HostSnapshot, job: str) -> str | None:
    """Return the warning of a start by hand inside a window, or None."""
    if not is_paused_by_window(snapshot, job):
        return None
    window = snapshot.maintenance[job]
    warning = (
        f"{job} is in the maintenance window {window.window} until {_format_end(window.until)}; "
        "it starts anyway, and its alerts are muted"
    )
    if snapshot.waiting.get(job):
        return f"{warning}; it does not replace the run that waits for the end"
    return warning


def explain_kept_pauses(snapshot: HostSnapshot, jobs: Iterable[str]) -> str | None:
    """Return why some of the jobs stay paused after a resume, or None."""
    ends = {job: snapshot.maintenance[job].until for job in jobs if is_paused_by_window(snapshot, job)}
    return _explain_kept(ends, "paused")


def explain_kept_mutes(snapshot: HostSnapshot, jobs: Iterable[str]) -> str | None:
    """Return why some of the jobs stay muted after an unmute, or None."""
    ends = {}
    for job in filter(None, map(snapshot.jobs.get, jobs)):
        if (span := job.windows.muting.find_span(snapshot.at)) is not None:
            ends[job.name] = span.end
    return _explain_kept(ends, "muted")


def _explain_kept(ends: Mapping[str, int], state: str) -> str | None:
    if not ends:
        return None
    subject = next(iter(ends)) if len(ends) == 1 else f"{len(ends):,} jobs"
    return f"a maintenance window keeps {subject} {state} until {_format_end(max(ends.values()))}; {HOW_TO_END}"


def _format_end(at: float) -> str:
    """Return the form that the clients find in a message, and show in their own."""
    return format_time(at).replace("+00:00", "Z")
