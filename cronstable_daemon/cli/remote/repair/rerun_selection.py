"""Turns the names and patterns of ``cronstable rerun`` into the occurrences of one request."""

from collections.abc import Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

import click

from cronstable.model.job import Json
from cronstable_daemon.cli.remote.client import NodeClient, UnknownJobs, to_rows
from cronstable_daemon.cli.remote.date_check import resolve_moment
from cronstable_daemon.cli.remote.selection import Selection
from cronstable_daemon.cli.remote.start_options import read_node_time
from cronstable_daemon.cli.remote.time_of_day import TimeArgument
from cronstable_daemon.cli.schedule_tools import format_rfc3339
from cronstable_daemon.http_api.jobs import JobJson

MAX_JOBS: Final = 200


def select_jobs(entries: Sequence[JobJson], selection: Selection, *, has_time: bool) -> dict[str, JobJson]:
    """Return the entries of the jobs by name. Without a time, a pattern or a tag skips the jobs that are in order."""
    if selection.tags:
        entries = selection.filter(entries)
    jobs = {str(each.get("name")): each for each in entries if not each.get("removed")}
    selected: dict[str, JobJson] = {}
    for text in selection.patterns or ["*"]:
        if text in jobs:
            selected[text] = jobs[text]
            continue
        matches = [name for name in jobs if fnmatchcase(name, text)]
        if not matches:
            raise UnknownJobs(f"no job is called {text!r}, so nothing was rerun", [text])
        for name in matches:
            if has_time or not _is_in_order(jobs[name]):
                selected[name] = jobs[name]
    if not selected:
        raise click.ClickException(
            "none of these jobs has failed; for an earlier time, give --scheduled-at or --to-repair"
        )
    if len(selected) > MAX_JOBS:
        raise click.ClickException(f"a command reruns at most {MAX_JOBS} jobs, not {len(selected):,}; select fewer")
    return selected


def _is_in_order(entry: JobJson) -> bool:
    """Return True if the job is known to be healthy. A node that sees only its own runs cannot tell."""
    return entry.get("health") in ("ok", "running") and entry.get("runs_source") != "none"


def list_requested(
    node: NodeClient, jobs: Mapping[str, JobJson], moment: TimeArgument | None, ran_on: str | None
) -> list[Json]:
    """Return an occurrence for each job. If each node runs the job for itself, there is one for each node."""
    now = 0.0 if moment is None else read_node_time(node)
    found: list[Json] = []
    for name, entry in jobs.items():
        at = None if moment is None else format_rfc3339(resolve_moment(node, name, entry, moment, now)[0])
        places = [] if ran_on else [each.get("node") for each in to_rows(entry.get("nodes"))]
        found += ({"job": name, "scheduledAt": at, "node": place} for place in places or [ran_on])
    return found
