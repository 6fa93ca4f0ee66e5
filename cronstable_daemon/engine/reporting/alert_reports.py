"""Builds the message of an alert: chooses the run that it shows, and adds the repairs that it advises."""

from collections.abc import Mapping, Sequence
from typing import Final

import anyio
import anyio.lowlevel
from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.judging import make_judge
from cronstable.model.account import Series, judge_row
from cronstable.model.clock import Seconds
from cronstable.model.decision import STUCK, Reason
from cronstable.model.health import judge_incident
from cronstable.model.hooks import Alert
from cronstable.model.job import Job, is_every_node
from cronstable.model.repairs import Repair, RepairEntry
from cronstable.model.rows import is_edit_row
from cronstable.model.runs import Outcome, RunRecord
from cronstable.plugin.contract.host import Host
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.alert_output import add_output
from cronstable_daemon.engine.reporting.rules.alerts import Incident

PARENT_TIMEOUT: Final[Seconds] = 10.0
"""How long after a child's skip its alert may wait for the rows of its ancestors."""
PARENT_INTERVAL: Final[Seconds] = 0.5

type Dismissals = Mapping[str, Sequence[RunRecord]]
"""By job, the dismissals that still count."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class AlertComposer:
    """Turns an incident into a ``Report``. It changes no incident, and sends nothing."""

    _loaded: LoadedConfig
    _gate: Gate
    _advisers: Advisers
    _host: Host

    async def compose(
        self,
        job: Job,
        incident: Incident,
        record: RunRecord,
        latest: RunRecord | None,
        dismissals: Dismissals,
        *,
        is_overdue: bool,
    ) -> Report | None:
        """Return the incident's present message, or None if there is nothing to tell.

        ``record`` is the incident's last row. ``latest`` is that row if it has just caused the message, or else None.
        A first message that ``is_overdue`` lists what is to repair, as a reminder does.
        """
        if incident.kind is None:
            return None
        listed: tuple[Series, ...] = ()
        if incident.waits_for_repair or incident.kind == "reminder" or is_overdue:
            listed = await self._list_to_repair(job, incident, latest)
        if incident.waits_for_repair and not listed:
            return None  # The incident is about to be closed, or this node has not read the history yet.
        news = f"ends, because the job was {record.skip_detail}" if is_edit_row(record) else incident.kind
        self._host.log.info("job %s: alert: %s (failures in a row: %d)", job.name, news, incident.occurrences)
        undone = listed if incident.waits_for_repair else ()
        if undone:
            record = _choose_row(listed, record, takes_first=True)
        elif record.skip_reason != STUCK and (latest is None or latest.outcome is not Outcome.FAILURE):
            record = _choose_row([each for each in listed if each.job == job.name], record, takes_first=False)
        if not incident.is_open:
            given_up = None if is_edit_row(record) else self._find_given_up(job, incident, dismissals)
            record = given_up or record
        elif record is not latest:
            record = await add_output(self._host, job, record)
        alert = Alert(
            incident.kind,
            incident.streak,
            incident.since,
            incident.last_success_at,
            undone,
            to_repair=self._advise(listed),
            repair=await self._advise_row(job, record) if incident.is_failing else None,
            retries=incident.retries,
            missed=incident.missed,
        )
        # Receivers close a paging incident at a success, so an open incident sends none.
        return Report("onFailure" if incident.is_open else "onSuccess", job, record, alert=alert)

    async def _list_to_repair(self, job: Job, incident: Incident, latest: RunRecord | None) -> tuple[Series, ...]:
        """Return the occurrences that a message lists. The list in memory may lack a run that has just failed."""
        undone = self._advisers.undone
        if incident.is_failing and latest is not None and undone.is_tracked(job.name):
            return await undone.read_for_alert(job.name, latest.key.nominal_time or int(latest.finished_at))
        return undone.list_for_alert(job.name)

    def _advise(self, listed: Sequence[Series]) -> tuple[RepairEntry, ...]:
        if not listed:
            return ()
        judge = make_judge(self._host.snapshot())
        jobs = self._gate.configured
        entries = []
        for series in listed:
            if (job := jobs.get(series.job)) is not None:
                node = self._loaded.node if is_every_node(job) else None
                entries.append(judge.advise(job, node, series))
        return tuple(entries)

    async def _advise_row(self, job: Job, row: RunRecord) -> Repair | None:
        """Return the repair of a row, if the row alone does not show it."""
        if row.outcome is not Outcome.FAILURE:
            return await self._advise_skip(job, row)
        # After a restore, the failure's retry may have run.
        unknown = (each for each in self._gate.list_rows(job) if each.skip_reason == Reason.FATE_UNKNOWN)
        retry = (row.key.scheduled_at, row.key.attempt + 1)
        series = [judge_row(each) for each in unknown if (each.key.scheduled_at, each.key.attempt) == retry]
        return next((each.repair for each in self._advise(series)), None)

    async def _advise_skip(self, job: Job, row: RunRecord) -> Repair | None:
        """Return the repair of times that have not started. It may be that of an ancestor."""
        undone = self._advisers.undone
        if row.outcome is not Outcome.SKIPPED or row.skip_reason == STUCK:
            return None
        newest = judge_incident(row)
        if newest is None:
            return None
        series = judge_row(row) if undone.is_counted(job.name) else newest
        if ancestors := self._loaded.config.rules.list_required([job.name]):
            await self._wait_for_rows(ancestors, series.first, row.finished_at)
            await undone.read(ancestors, series.first)
        # A snapshot copies all open alerts after each change. So the alerts of one batch first make their changes.
        await anyio.lowlevel.checkpoint()
        return next((each.repair for each in self._advise([series])), None)

    async def _wait_for_rows(self, names: Sequence[str], at: int, since: float) -> None:
        """Wait until these jobs have rows up to the time ``at``. The gaps of one outage are recorded in any order."""
        with anyio.move_on_after(PARENT_TIMEOUT - abs(self._host.clock.now().wall - since)):
            for job in filter(None, map(self._gate.jobs.get, names)):
                due = job.schedule.prev_before(at + 1) or 0
                while not self._loaded.stopping and self._find_newest_time(job) < due:
                    await self._host.clock.sleep(PARENT_INTERVAL)

    def _find_newest_time(self, job: Job) -> int:
        return max((judge_row(row).last for row in self._gate.list_rows(job)), default=0)

    def _find_given_up(self, job: Job, incident: Incident, dismissals: Dismissals) -> RunRecord | None:
        """Return the latest dismissal of work that an incident has waited for."""
        if not self._advisers.undone.is_tracked(job.name):
            return None
        names = (job.name, *self._loaded.config.rules.list_blocked(job.name))
        rows = (row for name in names for row in dismissals.get(name, ()))
        recent = (row for row in rows if row.finished_at >= incident.since)
        # The job's own dismissal goes before that of a descendant.
        return max(recent, key=lambda row: (row.key.job == job.name, row.finished_at), default=None)


def _choose_row(listed: Sequence[Series], own: RunRecord, *, takes_first: bool) -> RunRecord:
    """Return the row that a message is about: the first listed failure, or else the first listed row.

    A failure comes first, because it has the error. Without ``takes_first``, the incident's ``own`` row stays if it is
    among the candidates. Otherwise it may have been repaired or dismissed.
    """
    rows = [each.row for each in listed if each.row is not None]
    failures = [row for row in rows if row.outcome is Outcome.FAILURE]
    candidates = failures or rows
    if not candidates:
        return own
    if not takes_first and any(row.key == own.key for row in candidates):
        return own
    return candidates[0]
