"""GET /status: one entry or line for each job of this node."""

import json

from cronstable.api import HostSnapshot, Job
from cronstable_daemon.builtin.web.documents.jobs import compute_countdown, has_no_future_run
from cronstable_daemon.http_api.jobs import JobStatusJson


def describe_status(snapshot: HostSnapshot, wall: float) -> list[JobStatusJson]:
    """Return the JSON entries of GET /status."""
    entries: list[JobStatusJson] = []
    for job in snapshot.jobs.values():
        entry: JobStatusJson = {"job": job.name, "status": "scheduled"}
        if live := snapshot.live.get(job.name):
            entry |= {"status": "running", "pid": [run.pid for run in live if run.pid]}
        elif not job.options.enabled:
            entry["status"] = "disabled"
        elif waiting := snapshot.waiting.get(job.name):
            entry |= {"status": "waiting", "detail": waiting[0].reason}
        elif job.schedule.manual:
            entry["scheduled_in"] = "@manual"
        elif job.schedule.reboot and snapshot.next_fires.get(job.name) is None:
            entry["scheduled_in"] = "@reboot"
        else:
            entry["scheduled_in"] = compute_countdown(snapshot, job.name, wall)
            if has_no_future_run(snapshot, job):
                entry["never_fires"] = True
        entries.append(entry)
    return entries


def format_status(snapshot: HostSnapshot, wall: float) -> str:
    """Return the text of GET /status, with one line per job. Line breaks in users' text are escaped."""
    pairs = zip(snapshot.jobs.values(), describe_status(snapshot, wall), strict=True)
    return "\n".join(f"{_escape(job.name)}: {_format_job_status(job, entry)}" for job, entry in pairs)


def _escape(text: str) -> str:
    return text if text.isprintable() else json.dumps(text, ensure_ascii=False)[1:-1]


def _format_job_status(job: Job, entry: JobStatusJson) -> str:
    pids = entry.get("pid")
    wait = entry.get("scheduled_in")
    if isinstance(pids, list):
        return f"running (pid: {', '.join(map(str, pids))})" if pids else "running"
    if entry["status"] == "disabled":
        return "disabled"
    if entry["status"] == "waiting":
        return f"waiting ({_escape(entry['detail'])})"
    if entry.get("never_fires"):
        # A schedule with `at` or `until` is meant to end. A plain cron line has no terms.
        ended = job.schedule.terms and not job.schedule.never_fires
        return "no future runs" if ended else "no future runs (check the schedule)"
    if isinstance(wait, int | float):
        return f"scheduled (in {_format_duration(wait)})"
    return f"scheduled ({wait})" if isinstance(wait, str) else "scheduled"


def _format_duration(seconds: float) -> str:
    """Format a duration in its largest whole unit, such as ``3 hours``."""
    for size, unit in ((86_400, "day"), (3_600, "hour"), (60, "minute")):
        if seconds >= size:
            count = int(seconds // size)
            return f"{count} {unit}{'s' if count != 1 else ''}"
    count = max(0, int(seconds))
    return f"{count} second{'s' if count != 1 else ''}"
