"""Follows the edits of jobs that have an incident: a rename moves the incident, and disabling or removing ends it."""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.engine.gate.gate import Gate
from cronstable.engine.reporting.destinations import Destinations
from cronstable.engine.reporting.incident_queue import IncidentQueue, if_present
from cronstable.engine.reporting.incidents import IncidentStore, is_for_hooks, is_of_a_node, is_of_node
from cronstable.engine.reporting.rules.alerts import ALERT, Incident
from cronstable.engine.scope import JobScopes
from cronstable.engine.state.client import StateClient
from cronstable.engine.state.job_versions import JobVersions
from cronstable.engine.state.rules.rollouts import ROLLOUT_TIME
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.decision import Verdict
from cronstable.model.job import Job
from cronstable.model.rows import make_edit_row
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.system.wakeup import EventWakeup

CHECK_INTERVAL: Final[Seconds] = 60.0
COMPARE_TIME: Final[Seconds] = 45.0
"""How long after a load the snapshot shows that another node has other jobs."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class EditFollower:
    """Compares the known incidents with the jobs in force. ``end`` gets an incident's name, its job and a row.

    Only an incident with ``destinations`` is ended. Those show that its job was enabled under this release, so the
    incidents that an older release has left of jobs which are long gone send nothing.
    """

    _loaded: LoadedConfig
    _gate: Gate
    _state: StateClient
    _scopes: JobScopes
    _versions: JobVersions
    _incidents: IncidentStore
    _queue: IncidentQueue
    _destinations: Destinations
    _read_new: Callable[[], Awaitable[None]]
    _end: Callable[[str, Job, RunRecord], None]
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._woken = EventWakeup()
        self._needs_read = True
        self._loaded_at = 0.0  # boot time
        self._loaded.names.watch(lambda moves: self.wake())

    def load(self) -> None:
        """Follow a new configuration."""
        self._loaded_at = self._host.clock.now().boot
        self.wake()

    @property
    def may_be_pending(self) -> bool:
        """True while the incident of a missing job may still be moved or ended, or the job may come back."""
        return self._loaded.config.lacks_jobs or self._host.clock.now().boot < self._loaded_at + ROLLOUT_TIME

    def wake(self) -> None:
        """Check now, because the incidents of another node may have passed to this one."""
        self._needs_read = True
        self._woken.set()

    async def run(self) -> None:
        """Check after each load or change of the leader, and once a minute, until cancelled."""
        self._loaded_at = self._host.clock.now().boot  # The nodes compare their jobs only from now on.
        while True:
            self._woken.clear()
            if self._needs_read:
                self._needs_read = False
                await self._read_new()
            has_ending_job = await self._check()
            timeout = time_until_next_tick(CHECK_INTERVAL, self._host.clock.now())
            if has_ending_job and (left := self._measure_compare_time()) > 0:
                timeout = min(timeout, left)
            await self._woken.wait(timeout)

    async def _check(self) -> bool:
        """Queue the changes that edits call for. Return True if the job of some incident is disabled or gone."""
        is_store_away = self._state.configured and not self._state.is_open
        if is_store_away or not self._incidents.known:
            return False
        await self._versions.wait_current()
        if not self._versions.is_read:
            return False  # A renamed job would look removed.
        ending = []
        for name, incident in list(self._incidents.known.items()):
            owner = self._queue.find_owner(incident)
            job = self._gate.configured.get(owner or "")
            if job is not None and job.name != incident.job:
                self._move(name, incident, job)
            elif job is not None and job.options.enabled:
                self._note_destinations(name, incident, job)
            elif incident.is_open and incident.destinations:
                ending.append(name)
        if ending and await self._versions.refresh():  # Another node may have stored an edit.
            for name in ending:
                self._end_if_certain(name)
        return bool(ending)

    def _move(self, name: str, incident: Incident, job: Job) -> None:
        if self.is_responsible(name, incident, job):
            self._queue.submit(name, if_present(lambda own: own))

    def _note_destinations(self, name: str, incident: Incident, job: Job) -> None:
        """Keep the hashes in step with the job. A node of an older release drops them when it changes the incident."""

        def note(latest: Incident) -> Incident:
            hooks = [page.hook for page in latest.pages] if is_for_hooks(name) else [ALERT]
            return self._destinations.note(latest, job, hooks)

        if note(incident) != incident and self.is_responsible(name, incident, job):
            self._queue.submit(name, if_present(note))

    def _end_if_certain(self, name: str) -> None:
        if (incident := self._incidents.known.get(name)) is None or (job := self.find_ended_job(incident)) is None:
            return
        if not self.is_responsible(name, incident, job):
            return
        is_disabled = job is self._gate.configured.get(job.name)
        if not is_of_a_node(name) and not self._is_cluster_edit(incident, job, is_disabled=is_disabled):
            return
        if not is_disabled and not incident.destinations.keys() <= job.options.raw.keys():
            text = "job %s was removed, and no other job has its reporters; close its open alert or page by hand"
            self._host.log.warning(text, job.name)
        self._end(name, job, make_edit_row(job.name, at=self._host.clock.now().wall, is_removed=not is_disabled))

    def find_ended_job(self, incident: Incident) -> Job | None:
        """Return the incident's job if this node has it disabled, or a stand-in with its reporters if it is gone."""
        owner = self._queue.find_owner(incident)
        if (job := self._gate.configured.get(owner or "")) is not None:
            return None if job.options.enabled else job
        name = owner or incident.job
        if self._loaded.config.lacks_jobs or (version := self._versions.find_stored(name)) is None:
            return None
        job = self._versions.make_job(version)
        raw = MappingProxyType({**job.options.raw, **self._destinations.find_sections(incident)})
        return dataclasses.replace(job, name=incident.job, options=dataclasses.replace(job.options, raw=raw))

    def is_responsible(self, name: str, incident: Incident, job: Job) -> bool:
        """Return True if this node changes the incident. It need not be able to run the job."""
        if is_of_a_node(name):
            return is_of_node(name, self._loaded.node, incident.job)
        return not self._state.shared or self._gate.check_leadership(job).verdict is Verdict.RUN

    def _is_cluster_edit(self, incident: Incident, job: Job, *, is_disabled: bool) -> bool:
        """Return True if the job has ended for all nodes, and not only in this node's files."""
        owner = self._queue.find_owner(incident)
        version = self._versions.find_stored(owner or "")
        # A replaced line of a crontab has no owner, and the version under its name belongs to the new line.
        if version is not None and version.until is None and not (is_disabled and version.is_disabled):
            return False
        if self._state.shared and not self._scopes.is_elected(job):
            return incident.run.get("node") == self._loaded.node  # The daemons of one store may have different jobs.
        if self._loaded.config.cluster is None:
            return True
        return self._measure_compare_time() <= 0 and not self._host.snapshot().different_jobs

    def _measure_compare_time(self) -> Seconds:
        return self._loaded_at + COMPARE_TIME - self._host.clock.now().boot
