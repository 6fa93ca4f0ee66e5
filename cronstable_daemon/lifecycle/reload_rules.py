"""Decides what a reload may apply. The rules are pure, and README.md explains them."""

from collections.abc import Hashable, Iterable, Sequence
from dataclasses import replace
from typing import Final

from cronstable.config import Config, LoadResult
from cronstable.model.clock import EpochSeconds
from cronstable.model.job import Job
from cronstable.model.printable import format_names
from cronstable_daemon.loading.watch import FileSnapshot
from cronstable_daemon.model.schedule_edits import find_switch_time, has_new_rules

_LOSSES: Final = {
    "cluster": "leave the cluster",
    "state": "drop the state store",
    "web": "close its web API",
    "jobs": "remove all jobs",
    "sharedDefaults": "run its jobs without `sharedDefaults`",
}
"""The top-level keys that a file cannot take away by being empty or gone, and what their loss would do."""
_NAMES_SHOWN: Final = 5


def list_changed(before: FileSnapshot, now: FileSnapshot) -> list[str]:
    """Return the paths of ``now`` that had another state ``before``, or none."""
    return [path for path, state in now.items() if before.get(path) != state]


def is_outdated(load: LoadResult, now: FileSnapshot) -> bool:
    """Return True if a file of the configuration has changed since it was read, or a directory has gained one."""
    new_files = now.keys() - load.watched
    read_files = now.keys() & load.stamps.keys()
    has_edit = any(now[path].stamp != load.stamps[path] for path in read_files)
    return has_edit or bool(new_files)


def list_lost_keys(old: Config, new: Config) -> list[str]:
    """Return the keys of ``_LOSSES`` that only the old configuration has."""
    lost = _collect_keys(old) - _collect_keys(new)
    return [key for key in _LOSSES if key in lost]


def _collect_keys(config: Config) -> set[str]:
    return {key for keys in config.file_keys.values() for key in keys}


def explain_loss(old: Config, new: Config, files: FileSnapshot) -> str | None:
    """Return why the new configuration needs a signal, or None if no key is lost with an empty or missing file."""
    fates = {path: "gone" for path, state in files.items() if state.is_gone} | dict.fromkeys(new.empty_files, "empty")
    lines = []
    for key in list_lost_keys(old, new):
        sources = (path for path, keys in old.file_keys.items() if key in keys)
        causes = [f"{path} is {fates[path]}" for path in sources if path in fates]
        if causes:
            lines.append(f"{join_names(causes)}, so this node would {_LOSSES[key]}")
    remedy = "restore the files; if the change is meant, send SIGHUP or restart the daemon"
    return "\n".join([*lines, remedy]) if lines else None


def explain_emptied(applied: FileSnapshot, before: FileSnapshot, now: FileSnapshot) -> str | None:
    """Return why a reload waits for the next check, or None if no file has been emptied since the check ``before``."""
    paths = []
    for path in list_changed(before, now):
        had_content = path in applied and not (applied[path].is_blank or applied[path].is_gone)
        if had_content and now[path].is_blank:
            paths.append(path)
    if not paths:
        return None
    causes = join_names([f"{path} is empty" for path in paths])
    return f"{causes}, as during a copy; the reload follows in a minute, or on SIGHUP"


def join_names(names: Sequence[str]) -> str:
    """Join the first few names for a message."""
    return format_names(names, _NAMES_SHOWN)


def keep_old_zones(
    old: Iterable[Job], new: Iterable[Job], now: EpochSeconds
) -> tuple[tuple[Job, ...], dict[str, EpochSeconds]]:
    """Return the new jobs, with the old zone rules for each job that the new rules would skip or repeat ``now``.

    Also return the names of those jobs, each with the time from which it can follow the new rules.
    """
    schedules = {job.name: job.schedule for job in old}
    known: dict[Hashable, EpochSeconds] = {}
    jobs = []
    switch_times = {}
    for job in new:
        before = schedules.get(job.name)
        after = job.schedule
        if before is not None and job.options.enabled and has_new_rules(before, after):
            key = (before.resolved, before.day_match, before.zone, before.terms)
            if key not in known:
                known[key] = find_switch_time(before.without_calendars, after.zone, now)
            if known[key] > now:
                switch_times[job.name] = known[key]
                jobs.append(replace(job, schedule=before.with_calendars(after.calendars)))
                continue
        jobs.append(job)
    return tuple(jobs), switch_times
