"""Checks each job's ``sla`` limits once a minute, and reports each breach once."""

import logging
from collections.abc import Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Final

import anyio
from anyio.abc import TaskGroup
from attrs import define
from msgspec import Struct
from msgspec.structs import replace

from cronstable.config.loaded import LoadedConfig
from cronstable.model.clock import Clock, Seconds
from cronstable.model.cluster_runs import Coverage, JobRuns
from cronstable.model.decision import Verdict
from cronstable.model.hooks import Lateness
from cronstable.model.job import Job, get_alert_policy, is_every_node
from cronstable.model.runs import LiveRun, Outcome, RunKey, RunRecord, Trigger
from cronstable.plugin.contract.notifier import Report
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.active import ActiveRuns
from cronstable_daemon.engine.memory.observer import Observers, RunObserver
from cronstable_daemon.engine.reporting.hook_incidents import HookIncidents
from cronstable_daemon.engine.reporting.job_runs import select_runs
from cronstable_daemon.engine.state.client import StateClient
from cronstable_daemon.features.cluster_view.shared_runs import SharedRuns
from cronstable_daemon.features.monitors.peer_breaches import PeerBreaches
from cronstable_daemon.features.monitors.rules.lateness import (
    Breach,
    Check,
    SlaFacts,
    find_breaches,
    predict_breach,
    read_limits,
    select_told,
)
from cronstable_daemon.features.monitors.rules.sla_times import add_windows, count_paused, find_success_row
from cronstable_daemon.features.monitors.sla_facts import SlaFactReader

CHECK_OFFSET: Seconds = 0.5
"""The delay of the check after each full minute, so that it sees the runs that start on the minute."""
REFRESH_TIMEOUT: Final[Seconds] = 10.0
SHORT_RUN_NEWS: Final[Seconds] = 3600.0
"""How long after its end a short run is still reported. A new limit or an upgrade does not report an older one."""


class _Prediction(Struct, frozen=True):
    """A job's coming breach, and the values from which it was worked out."""

    job: Job
    inputs: object
    breach: Lateness | None


@define(kw_only=True, eq=False, repr=False, slots=False)
class LatenessWatch(RunObserver):
    """Checks the ``sla`` limits. The breaches that were told are stored in ``HookIncidents``.

    The node of a run reports that it has started late, or is too long or too short, also while that node stops or is
    drained. The job's owner reports what has not happened. A node stays the owner until another is known. After a loss
    of quorum, the last owner therefore reports that the job does not run. Each node shows the breaches in ``late``.
    """

    _tasks: TaskGroup
    _loaded: LoadedConfig
    _state: StateClient
    _gate: Gate
    _pauses: PauseTracker
    _active: ActiveRuns
    _cluster_runs: SharedRuns
    _facts: SlaFactReader
    _hooks: HookIncidents
    _peers: PeerBreaches
    _observers: Observers
    _clock: Clock
    _log: logging.Logger

    def __attrs_post_init__(self) -> None:
        self._owned_since: dict[str, float] = {}
        self._began = self._clock.now().wall
        self._checked_at = 0.0
        self._worst_spans: dict[str, dict[Check, Seconds]] = {}
        self._told_as_stuck: set[str] = set()  # the ids of active runs that cannot be ended
        self._found: dict[str, tuple[Lateness, ...]] = {}  # the breaches that this node answers for
        self._shown: dict[str, tuple[Lateness, ...]] = {}  # also those that another node reports
        self._predictions: dict[str, _Prediction] = {}
        self.late: Mapping[str, tuple[Lateness, ...]] = MappingProxyType({})

    def on_started(self, job: Job, run: LiveRun) -> None:
        """Record the delay of an occurrence's first run, unless a person has asked for that run."""
        key = run.key
        is_catch_up = key.trigger is Trigger.CATCHUP and key.started_by is None and not key.attempt
        is_first_run = is_catch_up or key.trigger is Trigger.SCHEDULE
        if is_first_run and key.scheduled_at is not None and "sla" in job.options.raw:
            windows = (self._loaded.find_job(job.name) or job).windows
            stops = add_windows(self._pauses.list_intervals(job.name), windows, key.scheduled_at, run.started_at)
            paused = count_paused(stops, key.scheduled_at, run.started_at)
            self._record_span(job, Check.LATE_START, key.scheduled_at, run.started_at - key.scheduled_at - paused)

    def on_stuck(self, job: Job, run: LiveRun) -> None:
        """The job's alert tells of this run, so its length needs no second message."""
        if get_alert_policy(job.options) is not None:
            self._told_as_stuck.add(run.key.run_id)

    def on_ended(self, job: Job, key: RunKey, record: RunRecord | None) -> None:
        self._told_as_stuck.discard(key.run_id)

    def on_finished(self, job: Job, record: RunRecord) -> None:
        """Record the duration of a run, and check the job at once if the next check would come too late."""
        if "sla" not in job.options.raw:
            return
        is_told = record.key.run_id in self._told_as_stuck
        if record.started_at is not None and record.duration is not None and not is_told:
            self._record_span(job, Check.LONG_RUN, record.started_at, record.duration)
        if (present := self._gate.find_job(job.name)) is None:
            return
        # A page closes at once, and the end of a mute must not tell of a breach that is over.
        is_awaited = self._hooks.has_late_page(present) or "onLate" in self._hooks.list_suppressed(present)
        may_end_breach = record.outcome is Outcome.SUCCESS and is_awaited
        if self._loaded.stopping or may_end_breach:
            self._tasks.start_soon(self._check_soon, present, may_end_breach)

    async def _check_soon(self, job: Job, has_succeeded: bool) -> None:
        """Check a job once all observers have its last row."""
        self._check_jobs([job], has_succeeded=has_succeeded)

    def _record_span(self, job: Job, check: Check, since: float, span: Seconds) -> None:
        """Keep the longest span between two checks. Ignore a span that the last check has found over its limit."""
        if (limit := read_limits(job.options.raw).get(check)) is None:
            return
        name = self._loaded.names.get_present(job.name)
        was_found = any(each.check == check for each in self._found.get(name, ()))
        if not (was_found and since + limit < self._checked_at):
            worst = self._worst_spans.setdefault(job.name, {})
            worst[check] = max(span, worst.get(check, 0.0))

    async def run(self) -> None:
        """Check after each full minute while any job has limits, until cancelled."""
        while True:
            while not self._list_limited():
                self.check()  # A job that a reload leaves without limits is no longer late.
                await self._gate.wait_for_load()
            wall = self._clock.now().wall
            await self._clock.sleep(60 - (wall - CHECK_OFFSET) % 60)
            with anyio.move_on_after(REFRESH_TIMEOUT):
                await self._facts.wait_current()
                await self._cluster_runs.refresh()
            self.check()

    def _list_limited(self) -> list[Job]:
        return [job for job in self._gate.jobs.values() if "sla" in job.options.raw]

    def check(self) -> None:
        """Check the limits of every job now."""
        jobs = self._list_limited()
        names = {job.name for job in jobs}
        self._found = {name: found for name, found in self._found.items() if name in names}
        self._shown = {name: shown for name, shown in self._shown.items() if name in names}
        self._owned_since = {name: at for name, at in self._owned_since.items() if name in names}
        self._predictions = {name: each for name, each in self._predictions.items() if name in names}
        self._check_jobs(jobs)
        self._worst_spans.clear()
        self._peers.forget()
        if self._gate.jobs:
            self._checked_at = self._clock.now().wall

    def check_job(self, job: Job) -> None:
        """Check the limits of one job now."""
        self._check_jobs([job])

    def predict(self, name: str) -> Lateness | None:
        """Return the breach that a job gets if no run starts or ends. Its ``since`` is when the limit is over."""
        job = self._gate.find_job(name)
        if job is None or not job.options.enabled or self._pauses.check(job) is not None:
            return None
        stored = self._facts.collect_inputs(job)
        if stored is None or self._hooks.awaits_move(job):
            return None
        coverage = self._cluster_runs.get_coverage()
        if _may_lack_runs(coverage) and name not in self._owned_since:
            return None
        runs = select_runs(self._cluster_runs, job, self._loaded.node)
        inputs = (stored, runs, coverage, self._owned_since.get(name))
        known = self._predictions.get(name)
        # Equal jobs can have different maintenance windows.
        if known is None or known.job is not job or known.inputs != inputs:
            known = self._predictions[name] = _Prediction(job, inputs, self._compute_breach(job, runs, coverage))
        return known.breach

    def _compute_breach(self, job: Job, runs: JobRuns, coverage: Coverage) -> Lateness | None:
        limits = read_limits(job.options.raw)
        read = partial(self._read_facts, job, runs, has_all_runs=coverage.source != "none")
        found = predict_breach(limits, read, self._clock.now().wall)
        if found is None:
            return None
        at, check = found
        return Lateness(check.value, limits[check], limits[check], runs.last_success, since=at)

    def _check_jobs(self, jobs: Sequence[Job], *, has_succeeded: bool = False) -> None:
        coverage = self._cluster_runs.get_coverage() if jobs else Coverage("none")
        for job in jobs:
            try:
                self._check_job(job, coverage, has_succeeded=has_succeeded)
            except Exception:  # noqa: BLE001 - one job's error must not stop the other checks
                self._log.exception("job %s: the lateness check failed", job.name)
        if self._shown != self.late:
            self.late = MappingProxyType(dict(self._shown))

    def _check_job(self, job: Job, coverage: Coverage, *, has_succeeded: bool) -> None:
        """Check one job. ``has_succeeded``: a run of it has just succeeded on this node."""
        now = self._clock.now().wall
        is_owner = self._owns(job, now)
        found_before = self._found.pop(job.name, ())
        self._shown.pop(job.name, None)
        if not job.options.enabled or self._hooks.awaits_move(job):
            return
        is_paused = self._pauses.check(job) is not None
        if is_paused and not self._hooks.has_late_page(job):
            return
        runs = select_runs(self._cluster_runs, job, self._loaded.node)
        told = self._hooks.get_breaches(job)
        has_all_runs = coverage.source != "none"
        facts = self._read_facts(job, runs, now, has_all_runs=has_all_runs)
        if is_paused:
            facts = replace(facts, late_start=None, long_run=None)  # What has ended keeps no page open.
        tripped = find_breaches(read_limits(job.options.raw), facts)
        # In a shared store, a node that is not the owner may lag behind, unless it has the latest run itself.
        is_current = is_owner or not self._state.shared or (has_succeeded and has_all_runs)
        ended = self._list_ended(job, tripped) if is_current else set()
        if is_paused:  # Nothing new is told, but the page closes once its breaches have ended.
            if ended:
                self._store(job, {}, ended, {}, now)
            return
        own = [each for each in tripped if self._is_own(job, each, runs, facts, is_owner=is_owner)]
        answered = tripped if is_owner else own
        if answered:
            self._found[job.name] = _describe(answered, runs, told, now)
        elsewhere = select_told(self._peers.get_told(job), tripped, now)
        all_told = {**elsewhere, **told}
        if shown := _select_shown(tripped, answered, all_told, coverage):
            self._shown[job.name] = _describe(shown, runs, all_told, now)
        # This node's copy of the incident may be outdated, so a breach that is new here is always looked up.
        settled = told.keys() & {each.check for each in found_before}
        has_news = any(each.check not in settled for each in own) or not elsewhere.keys() <= told.keys()
        if ended or has_news:
            reports = {each.check.value: self._make_report(job, each, facts, runs) for each in own}
            self._store(job, reports, ended, elsewhere, now)

    def _read_facts(self, job: Job, runs: JobRuns, now: float, *, has_all_runs: bool) -> SlaFacts:
        known_since = 0.0 if self._facts.is_complete(job) else self._began
        if not has_all_runs and not is_every_node(job):
            known_since = max(known_since, self._owned_since.get(job.name, now))
        facts = self._facts.read(job, runs, known_since=known_since, watched_since=self._began, now=now)
        return self._add_run_facts(job, facts, runs, self._hooks.get_breaches(job))

    def _list_ended(self, job: Job, tripped: Sequence[Breach]) -> set[str]:
        """Return the checks whose breaches were told, and are over."""
        if not self._facts.is_complete(job):
            return set()
        return self._hooks.get_breaches(job).keys() - {each.check.value for each in tripped}

    def _owns(self, job: Job, now: float) -> bool:
        if self._gate.check_leadership(job).verdict is Verdict.RUN:
            # Without an earlier check, no other owner has been seen.
            self._owned_since.setdefault(job.name, now if self._checked_at else self._began)
        elif self._loaded.stopping or self._gate.has_moved(job):
            self._owned_since.pop(job.name, None)
        return job.name in self._owned_since

    def _add_run_facts(self, job: Job, facts: SlaFacts, runs: JobRuns, told: Mapping[str, float]) -> SlaFacts:
        """Add the duration of the last success, and the worst spans of this node's runs since the last check."""
        spans: dict[Check, Seconds] = {}
        for name in self._loaded.names.list_all(job.name):
            spans |= self._worst_spans.get(name, {})
        facts = replace(facts, late_start=spans.get(Check.LATE_START), long_run=spans.get(Check.LONG_RUN))
        if (success := find_success_row(runs)) is None:
            return facts
        is_news = facts.now - success.finished_at < SHORT_RUN_NEWS
        return replace(facts, last_duration=success.duration) if is_news or Check.SHORT_RUN in told else facts

    def _is_own(self, job: Job, breach: Breach, runs: JobRuns, facts: SlaFacts, *, is_owner: bool) -> bool:
        """Return True if this node reports the breach."""
        match breach.check:
            case Check.LONG_RUN:
                # The daemon that has started a watched run reports it.
                started = (each.run for each in self._active.list_runs(job.name) if each.run and not each.is_watched)
                starts = [run.started_at for run in started if run.key.run_id not in self._told_as_stuck]
                longest = max([facts.long_run or 0.0, *(facts.now - at for at in starts)])
                return longest > breach.threshold
            case Check.SHORT_RUN:
                success = find_success_row(runs)
                ran_here = success is not None and success.node in (None, self._loaded.node)
                return ran_here or (is_owner and self._state.shared)  # The run's node may be gone.
            case _:
                return is_owner or breach.past

    def _make_report(self, job: Job, breach: Breach, facts: SlaFacts, runs: JobRuns) -> Report:
        record = RunRecord(
            RunKey("", job.name, facts.due),
            Outcome.FAILURE,
            exit_code=None,
            started_at=facts.oldest_start,
            finished_at=facts.now,
            duration=None,
            fail_reason=breach.description,
        )
        (lateness,) = _describe([breach], runs, {}, facts.now)
        return Report("onLate", job, record, self._loaded.hostname, facts=lateness)

    def _store(
        self, job: Job, reports: Mapping[str, Report], ended: set[str], elsewhere: Mapping[str, float], now: float
    ) -> None:
        """Store the job's breaches, and send those of the ``reports`` that no node has sent."""

        def tell(check: str) -> None:
            self._log.warning("job %s: %s", job.name, reports[check].record.fail_reason)
            self._observers.notify(RunObserver.on_report, reports[check])

        for check in sorted(ended):
            self._log.info("job %s: %sSeconds is met again", job.name, check)
        self._hooks.update_breaches(job, dict.fromkeys(reports, now), ended=ended, told_elsewhere=elsewhere, tell=tell)


def _may_lack_runs(coverage: Coverage) -> bool:
    return coverage.source == "none" or coverage.note is not None


def _select_shown(
    tripped: Sequence[Breach], answered: Sequence[Breach], told: Mapping[str, float], coverage: Coverage
) -> Sequence[Breach]:
    """Return the breaches to show. A node that may lack runs adds to its own only those that a node has told."""
    if not _may_lack_runs(coverage):
        return tripped
    return [each for each in tripped if each in answered or each.check in told]


def _describe(breaches: Sequence[Breach], runs: JobRuns, told: Mapping[str, float], now: float) -> tuple[Lateness, ...]:
    """Return the breaches as reports and the snapshot have them. One that is not ``told`` yet begins ``now``."""
    return tuple(
        Lateness(each.check.value, each.threshold, each.observed, runs.last_success, told.get(each.check.value, now))
        for each in breaches
    )
