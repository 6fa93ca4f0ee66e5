"""Tells of imported jobs whose lines are active in cron, or whose crontabs have changed.

This module registers the validator. ``watch.py`` checks the crontabs while the daemon runs, ``skips.py`` at each due
time, and ``ends.py`` before a catch-up.
"""

from collections.abc import Iterable, Mapping, Sequence

from cronstable.api import Job, Json, Problem, hookimpl
lazy from cronstable_daemon.features.cron_lines.advisories import list_advisories


@hookimpl
def cronstable_check_jobs(jobs: Sequence[Job], sections: Mapping[str, Mapping[str, Json]]) -> Iterable[Problem]:
    """Name each crontab of this machine that has active lines of imported jobs, or a change that they lack."""
    # The printed form of the import has no `importedFrom`, but it has `utc: false`.
    if not any(job.options.imported_from or not job.options.utc for job in jobs):
        return ()

    return list_advisories(jobs, sections.get("cluster", {}))
