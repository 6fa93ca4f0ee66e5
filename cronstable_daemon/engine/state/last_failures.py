"""Stores when each job last failed, for the metrics of a node with a new name."""

import heapq
from collections.abc import Mapping
from typing import Final

import anyio
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.job import is_every_node
from cronstable_daemon.engine.state.client import Absent, StateClient, Unavailable
from cronstable_daemon.engine.state.job_values import JobValues
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.node_records import SNAPSHOT_INTERVAL, CounterSource

DOCUMENT: Final = "roster/failures"
JOBS_KEPT: Final = 3000
"""The document has the jobs that have failed most recently. More might not fit."""
FINISH_TIMEOUT: Final[Seconds] = 1.0


@define(kw_only=True, eq=False, repr=False, slots=False)
class LastFailureStore:
    """A start reads a job's history only back to its last success, so the time of an older failure is kept apart.

    A crash loses the times of the last ``SNAPSHOT_INTERVAL``. Their rows are still in the history.
    """

    _state: StateClient
    _counts: CounterSource
    _versions: JobVersions
    _loaded: LoadedConfig
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._document = JobValues(self._state, DOCUMENT, dict[str, float])
        self._started_at = self._clock.now().wall
        self._written: dict[str, float] = {}

    async def run(self) -> None:
        """Restore the stored times, then store new ones regularly until cancelled."""
        is_restored = False
        while True:
            await self._state.wait_open()
            is_restored = is_restored or await self._restore()
            await self._write()
            await self._clock.sleep(SNAPSHOT_INTERVAL)

    async def finish(self) -> None:
        """Store the last changes at shutdown."""
        if self._state.is_open:
            with anyio.move_on_after(FINISH_TIMEOUT):
                await self._write()

    async def _restore(self) -> bool:
        await self._versions.wait_current()  # It loads the former names.
        found = await self._document.read()
        if not isinstance(found, Absent | Unavailable):
            names = self._loaded.names
            times = self._drop_future(found)
            for job in filter(self._is_common, self._loaded.jobs):
                for name in names.list_stored(job):
                    if name in times and names.owns(job, name, times[name]):
                        self._counts.restore_failure(job, times[name])
        return not isinstance(found, Unavailable)

    async def _write(self) -> None:
        """Add this daemon's new failures to the document. After a conflict, the next call tries again."""
        new = self._list_unwritten()

        def add_new(stored: Mapping[str, float]) -> Mapping[str, float]:
            times = self._drop_future(stored)
            times |= {job: max(at, times.get(job, at)) for job, at in new.items()}
            return {job: times[job] for job in heapq.nlargest(JOBS_KEPT, times, key=times.__getitem__)}

        if new and await self._document.update(add_new):
            self._written |= new

    def _list_unwritten(self) -> Mapping[str, float]:
        times = {job: each.last_failure or 0.0 for job, each in self._counts.get_jobs().items()}
        new = {job: at for job, at in times.items() if at >= self._started_at and at != self._written.get(job)}
        return {job: at for job, at in new.items() if self._is_common(job)}

    def _drop_future(self, times: Mapping[str, float]) -> dict[str, float]:
        """Leave out the times in the future, which come from a wrong clock and would hide all later failures."""
        latest = self._clock.now().wall + SNAPSHOT_INTERVAL
        return {job: at for job, at in times.items() if at <= latest}

    def _is_common(self, name: str) -> bool:
        """Return False for a job that each of the store's nodes runs for itself."""
        job = self._loaded.jobs.get(name)
        return job is not None and not (self._state.shared and is_every_node(job))
