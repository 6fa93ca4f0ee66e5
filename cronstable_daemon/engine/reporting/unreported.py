"""Reports the failures that nobody has heard of, when a mute ends or a job's ``alert`` is turned on.

An unreported incident is stored, so a later check finds it after any restart. A job without an incident is judged by
its rows. Without a shared store, a missing incident proves nothing, because another node may have it. The rows then
count only if this daemon has seen the mute end or the edit, or if the failure is in its own store.
"""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from enum import Enum, auto
from typing import Final

from attrs import define
from msgspec import Struct

from cronstable.config.loaded import LoadedConfig
from cronstable.judging import make_judge
from cronstable.model.clock import Seconds, time_until_next_tick
from cronstable.model.decision import Verdict
from cronstable.model.health import JobHealth
from cronstable.model.hooks import FAILURE_EVENTS
from cronstable.model.job import Job, get_alert_policy, is_every_node
from cronstable.model.runs import RunRecord
from cronstable.plugin.contract.host import Host, HostSnapshot
from cronstable.plugin.contract.notifier import Report
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.advisers import Advisers
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.reporting.alerts import AlertSender
from cronstable_daemon.engine.reporting.incident_queue import find_only_node
from cronstable_daemon.engine.reporting.incidents import IncidentStore, is_for_hooks
from cronstable_daemon.engine.reporting.job_runs import select_runs
from cronstable_daemon.engine.reporting.mutes import Mutes
from cronstable_daemon.engine.reporting.result_reporter import ResultReporter
from cronstable_daemon.engine.reporting.rules.alerts import is_unreported
from cronstable_daemon.engine.reporting.rules.unreported import is_news, list_problems, make_hook_row
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.engine.state.job_versions import JobVersions

CHECK_INTERVAL: Final[Seconds] = 60.0
SETTLE_TIME: Final[Seconds] = 15.0
"""How long a daemon that has started, or has a new leader, waits for the rows, retries and mutes of other nodes."""
_NO_FAILURE: Final[Mapping[str, Report | None]] = dict.fromkeys(FAILURE_EVENTS)


class _Event(Enum):
    LOADED = auto()  # The job is new to this daemon, so its alert may have been off before.
    TURNED_ON = auto()
    UNMUTED = auto()


class _Request(Struct, frozen=True):
    """Why a job's rows are to be judged. Those after the wall time ``at`` are reported in the usual way."""

    event: _Event
    at: float


@define(kw_only=True, eq=False, repr=False, slots=False)
class UnreportedFinder:
    """Checks the jobs after a load, after a change of the leader, and at the end of a mute."""

    _loaded: LoadedConfig
    _gate: Gate
    _state: StateClient
    _versions: JobVersions
    _mutes: Mutes
    _incidents: IncidentStore
    _alerts: AlertSender
    _reporter: ResultReporter
    _advisers: Advisers
    _host: Host

    def __attrs_post_init__(self) -> None:
        self._hooks = self._alerts.keeper.hooks
        self._woken = EventWakeup()
        self._requests: dict[str, _Request] = {}
        self._has_news = False  # A follower keeps its requests for a takeover, and does not go through them till then.
        self._is_settled = False
        self._has_alert: dict[str, bool] = {}
        self._muted: AbstractSet[str] = frozenset()
        self._mutes.watch(self._woken.set)

    def load(self) -> None:
        """Note the jobs whose alert may have been turned on, and look for a window that the edit has ended."""
        if self._muted:
            self._woken.set()
        before = self._has_alert
        self._has_alert = {
            name: get_alert_policy(job.options) is not None for name, job in self._gate.configured.items()
        }
        alerting = (name for name, has_alert in self._has_alert.items() if has_alert)
        added = [name for name in alerting if not before.get(name)]
        now = self._host.clock.now().wall if added else 0.0
        for name in added:
            self._request(name, _Event.TURNED_ON if name in before else _Event.LOADED, now)

    def wake(self) -> None:
        """Check again, because this node may now be the one that tells."""
        self._is_settled = False
        self._has_news = True
        self._woken.set()

    def _request(self, name: str, event: _Event, now: float) -> None:
        self._requests[name] = _Request(event, now)
        self._has_news = True
        self._woken.set()

    async def run(self) -> None:
        """Check until cancelled."""
        while True:
            self._woken.clear()
            if not self._is_settled:
                self._is_settled = True
                await self._host.clock.sleep(SETTLE_TIME)
                continue
            self._note_ended_mutes()
            if self._is_store_ready():
                await self._check()
            await self._woken.wait(self._compute_delay())

    def _compute_delay(self) -> Seconds:
        now = self._host.clock.now()
        if not self._mutes.in_force.keys() >= self._muted:
            return 0.0  # That mute has ended during the check.
        return min(self._mutes.find_next_change() - now.wall, time_until_next_tick(CHECK_INTERVAL, now))

    def _note_ended_mutes(self) -> None:
        before = self._muted
        self._muted = self._mutes.in_force.keys()
        for name in map(self._loaded.names.get_present, before):
            if name not in self._muted:
                self._request(name, _Event.UNMUTED, self._host.clock.now().wall)

    def _is_store_ready(self) -> bool:
        if self._state.configured and not self._state.is_open:
            return False
        return self._mutes.is_restored and self._versions.is_read

    async def _check(self) -> None:
        has_news = self._has_news and bool(self._requests)
        self._has_news = False
        if has_news:
            await self._alerts.keeper.read_new()
        if not (has_news or self._list_unreported()):
            return
        if (runs := self._host.snapshot().cluster_runs) is not None:
            await runs.refresh()
        self._requests = {self._loaded.names.get_present(name): each for name, each in self._requests.items()}
        snapshot = self._host.snapshot()
        judge = make_judge(snapshot)
        open_alerts = self._list_open_alerts()
        for name in dict.fromkeys([*self._list_unreported(), *self._requests]):
            job = self._gate.configured.get(name)
            if job is None or self._mutes.covers(name):
                self._requests.pop(name, None)
            elif not self._state.shared or self._is_owner(job, snapshot):
                self._tell(job, judge.judge(job), snapshot, has_incident=name in open_alerts)

    def _list_unreported(self) -> list[str]:
        """Return the jobs whose known incidents have something to tell."""
        found = []
        for name, incident in self._incidents.known.items():
            if self._mutes.covers(incident.job):
                continue
            if incident.suppressed or (
                not is_for_hooks(name) and is_unreported(incident, self._mutes.find_last_end(incident.job))
            ):
                found.append(incident.job)
        return found

    def _list_open_alerts(self) -> set[str | None]:
        """Return the jobs that have an alert about this node's or the cluster's runs. It may have a former name."""
        found = set()
        for name, incident in self._incidents.known.items():
            owner = self._alerts.keeper.updates.find_owner(incident)
            job = self._gate.configured.get(owner or "")
            if job is None or is_for_hooks(name) or not incident.is_open:
                continue
            has_one_place = not is_every_node(job) or find_only_node(job) is not None
            if has_one_place or incident.run.get("node") == self._loaded.node:
                found.add(owner)
        return found

    def _is_owner(self, job: Job, snapshot: HostSnapshot) -> bool:
        """Return True if this node answers for the job. A paused job has an owner too."""
        if job.name in self._gate.elsewhere:
            # Any node may have found the misses of a server that is down.
            return (server := find_only_node(job)) is not None and not _is_up(server, snapshot)
        return self._gate.check_leadership(job).verdict is Verdict.RUN

    def _tell(self, job: Job, health: JobHealth, snapshot: HostSnapshot, *, has_incident: bool) -> None:
        """Queue the alert and the hooks' reports that the job owes."""
        request = self._requests.get(job.name)
        problems = list_problems(job, health, self._advisers.undone.list_for_alert(job.name), self._loaded.node)
        problem = next((row for row in problems if not row.missed or self._is_news_of_miss(job, row, request)), None)
        reports_here = job.options.enabled and self._reports_here(job, problem, snapshot)
        if reports_here and (has_incident or self._may_be_unreported(job, health, problem, request, snapshot)):
            opener = None if has_incident else problem
            self._alerts.send_if_unreported(job, opener, unmuted_at=self._mutes.find_last_end(job.name))
        if problem is None and job.name in snapshot.unread_jobs:
            # The unread rows may have work to repair. With a store on each node, they stay unread while a node is down.
            self._has_news = True
            self._release(job, {}, snapshot, is_adopted=False)
            return
        self._requests.pop(job.name, None)
        is_unmuted = request is not None and request.event is _Event.UNMUTED
        is_adopted = reports_here and is_unmuted and self._was_suppressed_elsewhere(job, problem, snapshot)
        suppressed = self._hooks.list_suppressed(job)
        if suppressed or is_adopted:
            failure = next((row for row in problems if not row.missed), None)
            reports = self._make_failure_reports(job, failure, snapshot) if reports_here else _NO_FAILURE
            self._release(job, reports, snapshot, is_adopted=is_adopted)

    def _release(
        self, job: Job, failures: Mapping[str, Report | None], snapshot: HostSnapshot, *, is_adopted: bool
    ) -> None:
        """Pass the suppressed reports among ``failures``, and a suppressed ``onLate``, to the outbox."""
        reports = {**failures, **self._make_late_report(job, snapshot)}
        self._hooks.release(job, reports, self._reporter.report_suppressed, is_adopted=is_adopted)

    def _is_news_of_miss(self, job: Job, row: RunRecord, request: _Request | None) -> bool:
        """Return True if the job's alert tells of a miss that is known only from its row."""
        policy = get_alert_policy(job.options)
        if policy is None or not self._alerts.is_alerting_miss(job, row):
            return False
        if policy.equates_misses or request is None or request.event is _Event.TURNED_ON:
            return True
        # Release 2.10 has stored such misses without an alert. An upgrade must not send those.
        return request.event is _Event.UNMUTED and self._was_muted(job, row)

    def _was_muted(self, job: Job, row: RunRecord) -> bool:
        return self._mutes.has_covered(job.name, row.finished_at)

    def _reports_here(self, job: Job, problem: RunRecord | None, snapshot: HostSnapshot) -> bool:
        """Return True unless another node's own store has the incident. The owner reports for a node that is down."""
        if self._state.shared or is_every_node(job) or problem is None or problem.node in (None, self._loaded.node):
            return True
        return self._is_owner(job, snapshot) and not _is_up(problem.node, snapshot)

    def _may_be_unreported(
        self, job: Job, health: JobHealth, problem: RunRecord | None, request: _Request | None, snapshot: HostSnapshot
    ) -> bool:
        """Return True if a problem without an incident needs one."""
        if problem is None or request is None or job.name in self._gate.elsewhere:
            return False
        if problem.finished_at > request.at or not is_news(problem, health, self._versions.index.list_all(job.name)):
            return False
        if request.event is not _Event.LOADED:
            return True
        if job.options.is_alert_implied:
            return False  # Release 3.0 has stored such failures without an alert. An upgrade must not send those.
        if is_every_node(job) and problem.node not in (None, self._loaded.node):
            return False  # This daemon has got a new name, and the incident is under the former one.
        sees_all_incidents = self._state.shared or self._loaded.config.cluster is None
        return sees_all_incidents or _is_stored_here(problem, snapshot)

    def _was_suppressed_elsewhere(self, job: Job, problem: RunRecord | None, snapshot: HostSnapshot) -> bool:
        """Return True if a failure has happened during a mute, and its node has taken the suppressed hooks with it."""
        if problem is None or self._state.shared or self._loaded.config.cluster is None:
            return False
        return self._was_muted(job, problem) and not _is_stored_here(problem, snapshot)

    def _make_failure_reports(
        self, job: Job, failure: RunRecord | None, snapshot: HostSnapshot
    ) -> Mapping[str, Report | None]:
        """Return the reports of the failure hooks. ``onFailure`` also tells of a failure that is still tolerated."""
        failure = failure or select_runs(snapshot.cluster_runs, job, self._loaded.node).judge().failure
        if failure is None:
            return _NO_FAILURE
        row = make_hook_row(failure)
        return {hook: Report(hook, job, row, self._loaded.hostname) for hook in FAILURE_EVENTS}

    def _make_late_report(self, job: Job, snapshot: HostSnapshot) -> Mapping[str, Report | None]:
        """Return the report of ``onLate``, or nothing while no check shows the stored breaches, as during a pause.

        Without a shared store, a suppressed breach is not reported if its node has lost its disk.
        """
        if not self._hooks.get_breaches(job) or not job.options.enabled:
            return {"onLate": None}
        checks = [each.check for each in snapshot.late.get(job.name, ())]
        return {"onLate": self._hooks.make_late_report(job, checks, snapshot)} if checks else {}


def _is_up(node: str | None, snapshot: HostSnapshot) -> bool:
    members = () if snapshot.cluster_runs is None else snapshot.cluster_runs.list_members()
    return any(each.name == node and each.status == "up" for each in members)


def _is_stored_here(row: RunRecord, snapshot: HostSnapshot) -> bool:
    """Return True if this node's own history has the row. A node with a new disk knows it only from its peers."""
    last = snapshot.last_runs.get(row.key.job)
    own = [*snapshot.history.get(row.key.job, ()), *([] if last is None else [last.run])]
    return any(each.key == row.key for each in own)
