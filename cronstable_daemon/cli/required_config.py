"""Loads the configuration for a command that cannot go on without it."""

from collections.abc import Iterable
from typing import Final

import click

lazy from cronstable.config import Config, LoadResult, format_findings
lazy from cronstable.config.model import Gap
lazy from cronstable.model.finding import ProblemKind
lazy from cronstable_daemon.cli.loading import load_once

_TIME_KEYS: Final = frozenset({"schedule", "timezone", "utc", "except", "onlyOn", "after"})


def require_config(path: str, *, offline: bool = False) -> Config:
    """Load the configuration at ``path``, or fail the command with its findings.

    ``offline``: it may be a copy without the site's secrets, variables and users. ``Config.gaps`` then lists them.
    """
    # Imported here, so that a command that is given no configuration does not load YAML and the schema.

    return require_valid(path, load_once(path, offline=offline))


def require_valid(path: str, result: LoadResult) -> Config:
    """Return the configuration that was loaded from ``path``, or fail the command with its findings."""
    if result.config is None:
        findings = [each for each in result.findings if each.kind is not ProblemKind.SKIPPED_CHECK]
        raise click.ClickException(f"{path} cannot be used:\n{format_findings(findings, 'text')}")
    return result.config


def list_time_gaps(config: Config, names: Iterable[str]) -> list[Gap]:
    """Return the gaps because of which the named jobs may be missing, or have wrong times."""
    queue = list(names)
    jobs = set(queue)  # the named jobs and their ancestors
    for name in queue:
        parents = set(config.rules.list_parents(name)) - jobs
        queue += parents
        jobs |= parents
    selected = (job for job in config.jobs if job.name in jobs)
    calendars = {name for job in selected for name in job.calendar_names}
    # A calendar with `workingDay` is also missing if a calendar in its `except` has a gap.
    lacks_calendar = not calendars <= {each.name for each in config.calendars}

    def affects_times(gap: Gap) -> bool:
        if gap.job is None and gap.path[:1] == ("calendars",):
            return lacks_calendar or not calendars.isdisjoint(gap.path[1:2])
        if gap.job is None:
            return gap.path[:1] == ("include",)
        return gap.job in jobs and not _TIME_KEYS.isdisjoint(gap.path[:1])

    return [*filter(affects_times, config.gaps)]


def refuse_gaps(path: str, gaps: Iterable[Gap]) -> None:
    """Fail the command if there is one of these gaps."""
    if findings := list(dict.fromkeys(gap.finding for gap in gaps)):
        raise click.ClickException(f"{path} cannot be used:\n{format_findings(findings, 'text')}")
