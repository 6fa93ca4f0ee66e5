"""Collects the input of a job's ``sla`` checks. It all comes from stored records, so it survives a restart."""

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.cluster_runs import JobRuns
from cronstable.model.job import Job, is_every_node
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.history import RunHistory
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.versions import find_return
from cronstable_daemon.features.monitors.rules import sla_times
from cronstable_daemon.features.monitors.rules.lateness import SlaFacts


@define(kw_only=True, eq=False, repr=False, slots=False)
class SlaFactReader:
    """Combines a job's runs with its versions, pauses and maintenance windows."""

    _loaded: LoadedConfig
    _state: StateClient
    _versions: JobVersions
    _pauses: PauseTracker
    _history: RunHistory

    def __attrs_post_init__(self) -> None:
        self._future: dict[float, float] = {}  # by a time in the future: when it was first seen

    async def wait_current(self) -> None:
        """Wait until the versions have the last edit."""
        await self._versions.wait_current()

    def is_complete(self, job: Job) -> bool:
        """Return True if the job's stored records have been read."""
        return self._versions.is_read and self._pauses.is_restored and self._history.is_loaded(job.name)

    def collect_inputs(self, job: Job) -> object | None:
        """Return a value that changes with the stored records that ``read`` uses, or None if it lacks some."""
        if not self._versions.is_current or not self.is_complete(job):
            return None
        return [*self._versions.index.list_all(job.name)], [*self._pauses.list_intervals(job.name)]

    def read(self, job: Job, runs: JobRuns, *, known_since: float, watched_since: float, now: float) -> SlaFacts:
        """Return the facts that the stored records show.

        ``known_since``: nothing before this time counts, because ``runs`` may lack it.
        ``watched_since``: where the count begins if neither the versions nor the rows show a beginning.
        """
        versions = self._versions.index.list_all(job.name)
        pauses = self._pauses.list_intervals(job.name)
        added_at: float = versions[0].since if versions else 0
        if not added_at or self._is_per_node(job):
            added_at = max(added_at, min(watched_since, sla_times.find_first_time(runs)))
        floor = max(known_since, find_return(versions))
        success = self._limit(max(floor, runs.last_success or added_at, sla_times.find_last_in_cron(runs)), now)
        owed_after = max(floor, added_at, sla_times.find_schedule_start(versions), sla_times.find_last_start(runs))
        due = sla_times.find_due(job.schedule, pauses, self._limit(owed_after, now), now)
        # The times of a window are still owed, unlike those of a pause. So it only stops the count.
        stops = sla_times.add_windows(pauses, job.windows, min(success, due or now), now)
        return SlaFacts(
            now=now,
            due=due,
            paused_since_due=0.0 if due is None else sla_times.count_paused(stops, due, now),
            oldest_start=min((run.started_at for _, run in runs.running), default=None),
            success_since=success + sla_times.count_idle(job.schedule, stops, success, now),
        )

    def _is_per_node(self, job: Job) -> bool:
        """Return True if this node may be newer than the job, and has rows of its own."""
        return is_every_node(job) and (self._state.shared or self._loaded.config.cluster is not None)

    def _limit(self, at: float, now: float) -> float:
        """Return a time that is not in the future. After the clock was set back, such a time would silence a check."""
        if at <= now:
            return at
        self._future[at] = min(now, self._future.get(at, now))
        return self._future[at]
