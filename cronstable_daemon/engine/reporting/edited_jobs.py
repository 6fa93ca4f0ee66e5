"""Follows the edits of jobs that have an incident: a rename moves the incident, and disabling or removing ends it.

Turning the job's ``alert`` off ends it too. ``moved_pages.py`` follows the other edits of reporters.
"""

import dataclasses
from collections.abc import Awaitable, Callable
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.decision import Verdict
from cronstable.model.job import Job, get_alert_policy, is_every_node
from cronstable.model.rows import Edit, make_edit_row
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.destinations import Destinations, replace_sections
from cronstable_daemon.engine.reporting.incident_queue import IncidentQueue, find_only_node, if_present
from cronstable_daemon.engine.reporting.incidents import IncidentStore, is_for_hooks, is_of_a_node, is_of_node
from cronstable_daemon.engine.reporting.moved_pages import PageMover
from cronstable_daemon.engine.reporting.rules.alerts import ALERT, Incident
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.rollouts import ROLLOUT_TIME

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
    _mover: PageMover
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
        """Queue the changes that edits call for. Return True if some incident is about to end."""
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
            elif job is not None and self._has_new_place(name, incident, job):
                self._queue.move_to_job(name)
            elif job is not None and job.options.enabled and not _is_turned_off(incident, job):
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

    def _has_new_place(self, name: str, incident: Incident, job: Job) -> bool:
        """Return True if an imported job has left its server or got another, and this node takes over its incident."""
        if not job.options.imported_from or not job.options.enabled:
            return False
        present = self._queue.name_incident(job, for_hooks=is_for_hooks(name))
        if name == present or (is_every_node(job) and find_only_node(job) is None):
            return False
        # During a deployment, a node that lacks the edit must not take the incident back.
        version = self._versions.find_stored(job.name)
        nodes = job.options.on_nodes if is_every_node(job) else None
        return version is not None and version.nodes == nodes and self.is_responsible(present, incident, job)

    def _note_destinations(self, name: str, incident: Incident, job: Job) -> None:
        """Keep the hashes in step with the job. An incident that was stored up to 2.8 has none."""

        def note(latest: Incident) -> Incident:
            hooks = [page.hook for page in latest.pages] if is_for_hooks(name) else [ALERT]
            return self._destinations.note(latest, job, hooks)

        if note(incident) != incident and self.is_responsible(name, incident, job):
            self._queue.submit(name, if_present(note))
        is_changed = bool(self._destinations.list_changed(incident, job))
        if is_changed and self.is_responsible(name, incident, job) and not self._is_of_another_daemon(incident, job):
            self._mover.follow(name, job)

    def _end_if_certain(self, name: str) -> None:
        if (incident := self._incidents.known.get(name)) is None:
            return
        if (job := self.find_ended_job(incident)) is None:
            return
        if not self.is_responsible(name, incident, job):
            return
        edit = self._name_edit(incident)
        if not is_of_a_node(name) and not self._is_cluster_edit(incident, job, edit):
            return
        if incident.destinations.keys() - self._destinations.find_sections(incident).keys():
            text = "job %s was %s, and no other job has its reporters; close its open alert or page by hand"
            self._host.log.warning(text, job.name, edit)
        self._end(name, job, make_edit_row(job.name, at=self._host.clock.now().wall, edit=edit))

    def _name_edit(self, incident: Incident) -> Edit:
        """Return the edit that ends an incident."""
        job = self._gate.configured.get(self._queue.find_owner(incident) or "")
        if job is None:
            return "removed"
        return "edited" if job.options.enabled else "disabled"

    def find_ended_job(self, incident: Incident) -> Job | None:
        """Return a stand-in with the incident's reporters, if its job is gone or disabled, or has no alert any more."""
        owner = self._queue.find_owner(incident)
        if (job := self._gate.configured.get(owner or "")) is None:
            if self._loaded.config.lacks_jobs:
                return None  # The job may only be left out.
            if (version := self._versions.find_stored(owner or incident.job)) is None:
                return None
            job = dataclasses.replace(self._versions.make_job(version), name=incident.job)
        elif job.options.enabled and not _is_turned_off(incident, job):
            return None
        return replace_sections(job, self._destinations.find_sections(incident))

    def is_responsible(self, name: str, incident: Incident, job: Job) -> bool:
        """Return True if this node changes the incident. It need not be able to run the job."""
        if is_of_a_node(name):
            return is_of_node(name, self._loaded.node, incident.job)
        return not self._state.shared or self._gate.check_leadership(job).verdict is Verdict.RUN

    def _is_cluster_edit(self, incident: Incident, job: Job, edit: Edit) -> bool:
        """Return True if the job has ended for all nodes, and not only in this node's files."""
        owner = self._queue.find_owner(incident)
        version = self._versions.find_stored(owner or "")
        # A replaced line of a crontab has no owner, and the version under its name belongs to the new line.
        if version is not None and version.until is None:
            is_stored = edit == "edited" or (edit == "disabled" and version.is_disabled)  # No version has reporters.
            if not is_stored:
                return False
        if self._state.shared and not self._scopes.is_elected(job):
            return not self._is_of_another_daemon(incident, job)
        if self._loaded.config.cluster is None:
            return True
        return self._measure_compare_time() <= 0 and not self._host.snapshot().different_jobs

    def _is_of_another_daemon(self, incident: Incident, job: Job) -> bool:
        """Return True if another daemon follows the edits. Without an election, those of one store may differ."""
        is_shared = self._state.shared and not self._scopes.is_elected(job)
        return is_shared and incident.run.get("node") != self._loaded.node

    def _measure_compare_time(self) -> Seconds:
        return self._loaded_at + COMPARE_TIME - self._host.clock.now().boot


def _is_turned_off(incident: Incident, job: Job) -> bool:
    """Return True if the incident is that of an ``alert`` which the job has turned off or lost."""
    return ALERT in incident.destinations and get_alert_policy(job.options) is None
