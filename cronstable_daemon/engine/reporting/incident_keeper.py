"""Stores the changes of the alerts, sends their messages, and applies the passage of time.

A node stores a message before it sends it, so that no other node sends it too. It then stores each delivery, so that a
message which was lost with its node or refused by its receiver is sent again.
"""

import dataclasses
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import count
from types import MappingProxyType
from typing import Final, NamedTuple

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.account import Series, judge_row
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.cluster_facts import SeriesByJob
from cronstable.model.job import Job, get_alert_policy
from cronstable.model.policies import AlertPolicy
from cronstable.model.rows import is_edit_row
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.alert_reports import AlertComposer, Dismissals
from cronstable_daemon.engine.reporting.destinations import Destinations
from cronstable_daemon.engine.reporting.edited_jobs import EditFollower
from cronstable_daemon.engine.reporting.groups import AlertGrouper
from cronstable_daemon.engine.reporting.hook_incidents import HookIncidents
from cronstable_daemon.engine.reporting.incident_queue import (
    UPDATE_TIMEOUT,
    IncidentQueue,
    find_only_node,
    if_present,
)
from cronstable_daemon.engine.reporting.incidents import Change, IncidentStore, is_for_hooks, is_of_a_node
from cronstable_daemon.engine.reporting.moved_pages import PageMover
from cronstable_daemon.engine.reporting.reports import ReportSender
from cronstable_daemon.engine.reporting.rules.alerts import (
    ALERT,
    Incident,
    add_recovery,
    confirm,
    note_waits,
    remind,
    resend_if_lost,
    send_if_due,
    suppress_message,
)
from cronstable_daemon.engine.scope import JobScopes
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions
from cronstable_daemon.engine.state.rules.records import decode_run, encode_run
from cronstable_daemon.system.delivery_queue import DeliveryQueue

CHECK_INTERVAL: Final[Seconds] = 60.0
"""How often a node looks for due reminders and for the incidents of other nodes."""
CHECKS_PER_READ: Final = 5
"""Every so many checks, a node reads all incidents again, because other nodes change them too."""


class _Place(NamedTuple):
    job: str
    node: str | None


@define(kw_only=True, eq=False, repr=False, slots=False)
class IncidentKeeper:
    """Looks after the incidents between the results. The last three arguments come from ``AlertSender``."""

    _loaded: LoadedConfig
    _host: Host
    _state: StateClient
    _gate: Gate
    _scopes: JobScopes
    _versions: JobVersions
    _incidents: IncidentStore
    _queue: DeliveryQueue
    _reports: ReportSender
    _grouper: AlertGrouper
    _advisers: Advisers
    _dismissals: Dismissals
    _add_late_success: Callable[[Incident], Awaitable[Incident]]
    _close_if_settled: Callable[[Job], None]

    def __attrs_post_init__(self) -> None:
        self._composer = AlertComposer(loaded=self._loaded, gate=self._gate, advisers=self._advisers, host=self._host)
        self._open: dict[str, Mapping[str | None, Sequence[Series]]] = {}
        self._open_view: SeriesByJob | None = None
        self._listed: dict[str, _Place] = {}  # by incident: its keys in ``open``
        self._grouped: dict[str, tuple[float, int, int]] = {}  # by incident: the transmission that has waited here
        self._destinations = Destinations(self._loaded)
        self.updates = IncidentQueue(
            loaded=self._loaded,
            gate=self._gate,
            incidents=self._incidents,
            queue=self._queue,
            on_updated=self._update_open,
        )
        self.hooks = HookIncidents(
            loaded=self._loaded,
            incidents=self._incidents,
            queue=self.updates,
            destinations=self._destinations,
            reports=self._reports,
            advisers=self._advisers,
            host=self._host,
        )
        self._reports.has_late_page = self.hooks.has_late_page
        self._reports.suppress = self.hooks.suppress
        mover = PageMover(
            loaded=self._loaded,
            queue=self.updates,
            destinations=self._destinations,
            hooks=self.hooks,
            reports=self._reports,
            remind=self._remind,
            host=self._host,
        )
        self.edits = EditFollower(
            loaded=self._loaded,
            gate=self._gate,
            state=self._state,
            scopes=self._scopes,
            versions=self._versions,
            incidents=self._incidents,
            queue=self.updates,
            destinations=self._destinations,
            mover=mover,
            read_new=self.read_new,
            end=self._end,
            host=self._host,
        )

    @property
    def open(self) -> SeriesByJob:
        """This node's part of ``HostSnapshot.alerts``. It is the same object until an alert changes."""
        if self._open_view is None:
            self._open_view = MappingProxyType(self._open.copy())
        return self._open_view

    def submit(self, job: Job, change: Change, record: RunRecord | None, *, is_overdue: bool = False) -> None:
        """Queue a change of the job's incident, and send the message that the change causes, if any.

        A message that ``is_overdue`` does not wait for the interval of its group.
        """

        async def change_and_note(incident: Incident | None) -> Incident | None:
            changed = self._suppress_if_muted(incident, await change(incident))
            return changed and self._destinations.note(changed, job, [ALERT])

        name = self.updates.name_incident(job)
        self.updates.submit(name, change_and_note, partial(self._send_if_new, name, record, job, is_overdue=is_overdue))

    def _suppress_if_muted(self, before: Incident | None, after: Incident | None) -> Incident | None:
        if after is None or not self._is_suppressed(after):
            return after
        return suppress_message(before, after)

    def _is_suppressed(self, incident: Incident) -> bool:
        return incident.is_open and self._reports.is_muted(incident.job)

    async def run(self) -> None:
        """Send reminders, resend undelivered messages and close pages, until cancelled."""
        jobs: Mapping[str, Job] = {}
        wanted = False
        for check in count():
            await self._host.clock.sleep(time_until_next_tick(CHECK_INTERVAL, self._host.clock.now()))
            if jobs is not self._gate.jobs:
                jobs = self._gate.jobs
                wanted = any(map(self._may_have_incident, jobs.values()))
            if wanted or self._incidents.known:
                names = await self._incidents.list_outdated()
                for name, known in self._incidents.known.items():
                    if (job := jobs.get(known.job)) is not None:
                        self._settle(name, known, job)
                    if check % CHECKS_PER_READ == 0 or self._review(name, known) != known:
                        names.add(name)
                for name in sorted(names):
                    self._submit_upkeep(name, partial(self._review, name))
                await self._queue.finish(UPDATE_TIMEOUT)

    def _may_have_incident(self, job: Job) -> bool:
        return job.options.has_alert or "sla" in job.options.raw or self._reports.has_pager(job)

    def _settle(self, name: str, incident: Incident, job: Job) -> None:
        """Close what a success on another node or a repair has ended."""
        if incident.waits_for_repair:
            self._close_if_settled(job)
        elif is_for_hooks(name) and self.edits.is_responsible(name, incident, job):
            self.hooks.review(job)

    async def read_incidents(self) -> None:
        """Queue a read of all incidents."""
        for name in sorted(await self._incidents.list_outdated() | self._incidents.known.keys()):
            self.reread(name)

    async def read_new(self) -> None:
        """Read the incidents that other daemons have opened or closed."""
        for name in sorted(await self._incidents.list_outdated()):
            self.reread(name)
        await self._queue.finish(UPDATE_TIMEOUT)

    async def resend_lost(self, may_resend: Callable[[Job], bool]) -> None:
        """Resend the messages of these jobs that have waited for a group on another daemon, and are overdue."""
        now = self._now()
        known = self._incidents.known
        grouped = {self._follow_move(name): sent for name, sent in self._grouped.items()}
        self._grouped = {name: sent for name, sent in grouped.items() if name in known}
        for name, incident in known.items():
            job = self._gate.jobs.get(incident.job)
            if job is None or self._grouped.get(name) == incident.transmission or self._is_suppressed(incident):
                continue
            if resend_if_lost(incident, now) is not incident and may_resend(job):
                self._submit_upkeep(name, partial(resend_if_lost, now=now))
        await self._queue.finish(UPDATE_TIMEOUT)

    def _follow_move(self, name: str) -> str:
        """Return the name of an incident that a rename may have moved."""
        return name if name in self._incidents.known else self.updates.moved.get(name, name)

    def _review(self, name: str, incident: Incident) -> Incident | None:
        """Apply the passage of time. Return None for an incident that no node has touched within the grace period."""
        job = self._gate.jobs.get(incident.job)
        if is_for_hooks(name):
            return self._expire(incident) if job is None else incident
        if (ended := self._find_ended_job(incident)) and (policy := self.find_policy(ended)):
            is_own = self.edits.is_responsible(name, incident, ended)
            return send_if_due(incident, policy, self._now()) if is_own else incident
        policy = self.find_policy(job)
        if job is None or policy is None or self.updates.find_owner(incident) != job.name:
            return self._expire(incident)
        if self._is_suppressed(incident):
            return incident
        runs_here = name == self.updates.name_incident(job) and self._gate.may_start(job)
        return send_if_due(incident, policy, self._now()) if runs_here else incident

    def _expire(self, incident: Incident) -> Incident | None:
        if (incident.destinations or incident.breaches) and self.edits.may_be_pending:
            return incident
        grace = self._state.policy.gc_grace if self._state.policy is not None else 0.0
        is_expired = grace is not None and abs(self._now() - incident.changed_at) > grace
        return None if is_expired else incident

    def _find_ended_job(self, incident: Incident) -> Job | None:
        """Return the job of an incident that an edit has ended, and whose last message may be undelivered."""
        row = None if incident.is_open else decode_run(incident.job, incident.run)
        return self.edits.find_ended_job(incident) if row is not None and is_edit_row(row) else None

    def _end(self, name: str, job: Job, edit: RunRecord) -> None:
        """End an incident with the row of the ``edit`` that has ended it."""
        if is_for_hooks(name):
            self.hooks.end(name, job, edit)
            return

        def end(incident: Incident) -> Incident | None:
            if not incident.is_open:
                return incident
            if (policy := self.find_policy(job)) is None:
                return None
            # The line key keeps the incident apart from a crontab's line that has taken the name.
            row = {**encode_run(edit, self._loaded.node), "lineKey": self._find_line_key(incident)}
            return add_recovery(incident, row, policy, self._now(), has_undone=False)

        self.updates.submit_for_any_job(name, if_present(end), partial(self._send_if_new, name, edit, job))

    def _remind(self, name: str, job: Job) -> None:
        if (policy := self.find_policy(job)) is not None:
            self._submit_upkeep(name, lambda incident: remind(incident, policy, self._now()))

    def _find_line_key(self, incident: Incident) -> str | None:
        row = decode_run(incident.job, incident.run)
        return None if row is None else self._loaded.names.lines.stamp(row).line_key

    def reread(self, name: str) -> None:
        """Queue an update without a change. It reads the incident, and stores it if it is unsaved."""
        self._submit_upkeep(name, lambda incident: incident)

    def _submit_upkeep(self, name: str, rule: Callable[[Incident], Incident | None]) -> None:
        """Queue a change that no result has caused. It applies only if the incident ``name`` exists."""

        async def change(incident: Incident | None) -> Incident | None:
            if incident is None or is_for_hooks(name):
                return incident and rule(incident)
            return self._suppress_if_muted(incident, rule(await self._add_late_success(incident)))

        self.updates.submit_for_any_job(name, change, partial(self._send_if_new, name, None, None))

    async def _send_if_new(
        self,
        name: str,
        record: RunRecord | None,
        job: Job | None,
        before: Incident | None,
        after: Incident | None,
        *,
        is_overdue: bool = False,
    ) -> None:
        """Send the message that a change has caused. ``job`` is used if a reload has removed it meanwhile."""
        if after is None or not after.messages or self._is_suppressed(after):
            return
        if before is None or before.transmission != after.transmission:
            present = self._find_ended_job(after) or self._gate.jobs.get(after.job, job)
            await self._send(name, after, record, present, is_overdue=is_overdue)

    def _update_open(self, name: str, incident: Incident | None) -> None:
        """Keep ``open`` in step with an incident. Snapshots share its values, so those are replaced."""
        if place := self._listed.pop(name, None):
            others = {node: each for node, each in self._open.pop(place.job, {}).items() if node != place.node}
            if others:
                self._open[place.job] = others
            self._open_view = None
        if incident is None or incident.kind is None or not incident.is_failing:
            return
        job = self._gate.configured.get(incident.job)
        row = decode_run(incident.job, incident.run)
        if job is None or row is None or self.updates.find_row_owner(row) != job.name:
            return
        node = (find_only_node(job) or row.node) if is_of_a_node(name) else None
        at = incident.failed_time or 0
        series = dataclasses.replace(judge_row(row), first=at, last=at, count=1)
        self._listed[name] = _Place(job.name, node)
        self._open[job.name] = {**self._open.get(job.name, {}), node: (series,)}
        self._open_view = None

    async def _send(
        self, name: str, incident: Incident, latest: RunRecord | None, job: Job | None, *, is_overdue: bool
    ) -> None:
        """Send the incident's present message. ``latest`` is the run that has just caused it, with its output."""
        policy = self.find_policy(job)
        record = latest or decode_run(incident.job, incident.run)
        if job is None or policy is None or record is None:
            return
        report = await self._composer.compose(job, incident, record, latest, self._dismissals, is_overdue=is_overdue)
        if report is None:
            return
        self._pass_on(name, incident, report, policy, is_overdue=is_overdue)
        if not incident.is_open:
            former_pages = [page for page in incident.pages if page.job != job.name]
            self.hooks.close_pages(dataclasses.replace(report, host=self._loaded.hostname), former_pages)

    def _pass_on(self, name: str, sent: Incident, report: Report, policy: AlertPolicy, *, is_overdue: bool) -> None:
        """Give a message to its reporters, and store its waits and its deliveries."""

        def on_delivered(reporter: str) -> None:
            for each in dict.fromkeys((name, self.updates.moved.get(name, name))):
                self._submit_upkeep(each, lambda latest: confirm(latest, sent, reporter))

        waits = self._grouper.send(
            name,
            report,
            policy,
            sent.undelivered,
            on_delivered=on_delivered,
            is_resent=sent.resends > 0,
            is_overdue=is_overdue,
        )
        if waits:
            self._grouped[name] = sent.transmission
            self._submit_upkeep(name, lambda latest: note_waits(latest, sent, waits))

    def find_policy(self, job: Job | None) -> AlertPolicy | None:
        """Return the job's ``alert``. In a chain with ``run-all``, it alerts at once, whatever ``afterFailures`` is."""
        if job is None or (policy := get_alert_policy(job.options)) is None:
            return None
        return dataclasses.replace(policy, after_failures=1) if self._advisers.undone.is_tracked(job.name) else policy

    def _now(self) -> float:
        return self._host.clock.now().wall
