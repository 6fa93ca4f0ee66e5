"""Decides the date and the zone of each run, so that no edit changes those of an occurrence. See README.md."""

import logging
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.cron.lint import get_zone_name
from cronstable.model.clock import EpochSeconds, Seconds
from cronstable.model.fingerprint import identify_schedule
from cronstable.model.job import Job
from cronstable.model.run_date import RunDate, compute_date
from cronstable.model.runs import RunKey
from cronstable_daemon.engine.advisers import DateAdviser
from cronstable_daemon.engine.memory.recent_runs import RecentRuns
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.versions import JobVersion
from cronstable_daemon.features.cluster_view.runs.replica import Replica
from cronstable_daemon.features.repairs.occurrence_judge import OccurrenceJudge
from cronstable_daemon.features.repairs.rules.dates import find_recorded_date, infer_date
from cronstable_daemon.model.log_fields import about_run

READ_TIMEOUT: Final[Seconds] = 5.0
"""How long a start waits for the rows of its occurrence."""
EDIT_TIMEOUT: Final[Seconds] = 1.0
"""How long a start waits until the versions have a zone that was just loaded."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class DateFinder(DateAdviser):
    """Takes a date from the rows of the occurrence or of its ancestors, or else from the versions of their jobs."""

    _loaded: LoadedConfig
    _scopes: JobScopes
    _recent: RecentRuns
    _replica: Replica
    _versions: JobVersions
    _judge: OccurrenceJudge
    _log: logging.Logger

    async def choose(self, job: Job, key: RunKey, at: EpochSeconds) -> RunDate:
        await self._wait_for_edit(job)
        is_manual = key.scheduled_at is None
        found = None
        if is_manual or key.attempt > 0:
            found = await self._find_recorded(job, at)
        elif self._list_parents(job, at):
            found = self._recall_parents(job, at) or await self._find_recorded(job, at)
        if found := found or self._infer(job, at):
            return found
        if not is_manual:  # A manual run may name any time.
            self._log.warning("job %s: %s", job.name, _explain_guess(job, at), extra=about_run(key))
        return compute_date(job.schedule, at)

    async def explain_doubt(self, job: Job, at: EpochSeconds) -> str | None:
        """Return why a run of a past occurrence may get another date than the occurrence had, or None."""
        if self._infer(job, at) or await self._find_recorded(job, at):
            return None
        return _explain_guess(job, at)

    # -- the chain ----------------------------------------------------------------------------------------------------

    def _list_parents(self, job: Job, at: EpochSeconds) -> list[Job]:
        """Return the parents whose date the job shares. A job that had a zone of its own shares none."""
        if not (names := self._loaded.config.rules.list_parents(job.name)):
            return []
        added_at, _ = self._versions.index.find_beginnings(job.name)
        compared_at = max(at, added_at + 1)  # A job that was added later had no zone at the time.
        zone = self._find_zone(job, compared_at)
        parents = (self._loaded.jobs[name] for name in names if name in self._loaded.jobs)
        return [parent for parent in parents if self._find_zone(parent, compared_at) == zone]

    def _iter_chain(self, job: Job, at: EpochSeconds) -> Iterator[Job]:
        """Yield the job and the ancestors whose date it shares, nearest first."""
        chain, seen = [job], {job.name}
        for step in chain:
            yield step
            parents = [parent for parent in self._list_parents(step, at) if parent.name not in seen]
            seen.update(parent.name for parent in parents)
            chain += parents

    # -- the rows -----------------------------------------------------------------------------------------------------

    def _recall(self, job: Job, at: EpochSeconds) -> RunDate | None:
        """Return the date from the job's rows in memory."""
        rows = [*self._recent.list_for_state(job.name), *self._replica.table.list_newest(job.name)]
        if not self._scopes.is_elected(job):
            # Each node runs the job for itself, and their machines may be in different zones.
            rows = [row for row in rows if row.node in (None, self._loaded.node)]
        return find_recorded_date(rows, at)

    def _recall_parents(self, job: Job, at: EpochSeconds) -> RunDate | None:
        dates = (self._recall(parent, at) for parent in self._list_parents(job, at))
        return next(filter(None, dates), None)

    async def _find_recorded(self, job: Job, at: EpochSeconds) -> RunDate | None:
        """Return the date from the rows of the chain. Stored rows are read only if they may have another zone."""
        with suppress(TimeoutError), anyio.fail_after(READ_TIMEOUT):
            for step in self._iter_chain(job, at):
                if found := self._recall(step, at):
                    return found
                if self._has_one_zone(step, at):
                    continue
                history = (await self._judge.read([step.name], at, until=at)).get(step.name)
                if history is not None and (found := find_recorded_date(history.rows, at)):
                    return found
        return None

    # -- the versions -------------------------------------------------------------------------------------------------

    async def _wait_for_edit(self, job: Job) -> None:
        versions = self._versions.index.list_all(job.name)
        if versions and versions[-1].zone != get_zone_name(job.schedule):
            with anyio.move_on_after(EDIT_TIMEOUT):
                await self._versions.wait_current()

    def _find_zone(self, job: Job, at: EpochSeconds) -> str:
        """Return the name of the job's zone at a time, or else of its present one."""
        version = self._versions.index.find_at(job.name, at)
        name = get_zone_name(job.schedule) if version is None else version.zone
        return name.removeprefix("Etc/")  # `after` takes UTC and Etc/UTC for one zone.

    def _has_one_zone(self, job: Job, at: EpochSeconds) -> bool:
        """Return True if the job's versions reach back to a time, and it has had the same zone on every node."""
        index, zone = self._versions.index, get_zone_name(job.schedule)
        if _follows_machine(job) or index.find_at(job.name, at) is None:
            return False
        return all(each.zone == zone for each in index.list_all(job.name))

    def _infer(self, job: Job, at: EpochSeconds) -> RunDate | None:
        """Return the date under the schedule that made the time due, or None if that schedule is not known."""
        if self._has_one_zone(job, at):
            return compute_date(job.schedule, at)
        index = self._versions.index
        for step in self._iter_chain(job, at):
            if (version := index.find_at(step.name, at)) is None:
                continue
            version = self._localize(step, version)
            is_loaded = version.schedule == identify_schedule(step)
            in_force = step if is_loaded else self._versions.make_job(version)
            if found := infer_date([in_force.schedule], at):
                return found
        # The versions may begin later. Or the node that had the job has got an edit at another moment than this one.
        versions = (self._localize(job, each) for each in reversed(index.list_former(job.name)))
        former = (self._versions.make_job(each).schedule for each in versions)
        return infer_date([job.schedule, *former], at)

    def _localize(self, job: Job, version: JobVersion) -> JobVersion:
        """Return the version with this machine's time zone, if every node runs the job in its local zone.

        A shared store has the zone of the node that wrote last, which may be another one.
        If this machine's zone changes, a past time without a row gets its date in the new zone.
        """
        if self._scopes.get(job).all_runs or not _follows_machine(job):
            return version
        return version.in_zone(get_zone_name(job.schedule))


def _follows_machine(job: Job) -> bool:
    return job.options.timezone is None and not job.options.utc


def _explain_guess(job: Job, at: EpochSeconds) -> str:
    guess = compute_date(job.schedule, at)
    return (
        f"the time zone that {job.name} had at {format_scheduled_at(at)} is not known, "
        f"so its date may not be {guess.day}, which a run gets in {guess.zone}"
    )
