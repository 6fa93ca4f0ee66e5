"""Starts the times that ``RestartWindow`` has picked: oldest first, and a few at a time."""

import heapq
from bisect import insort
from collections.abc import Mapping, Sequence
from functools import partial
from types import MappingProxyType
from typing import Final

from attrs import define

from cronstable.config.loaded import LoadedConfig
from cronstable.model.admission import WaitingAttempt
from cronstable.model.clock import Clock, EpochSeconds, Seconds
from cronstable.model.decision import OVERTAKEN, Decision, DecisionRecord, Reason, Verdict
from cronstable.model.job import Job
from cronstable.system.wakeup import EventWakeup
from cronstable_daemon.engine.admission.controller import AdmissionController, explain_cancellation
from cronstable_daemon.engine.admission.stored import StoredWait, StoredWaits
from cronstable_daemon.engine.claims.values import is_exclusive
from cronstable_daemon.engine.dispatcher import Dispatcher
from cronstable_daemon.engine.gate.gate import Gate
from cronstable_daemon.engine.gate.pauses import PauseTracker
from cronstable_daemon.engine.memory.observer import RunObserver
from cronstable_daemon.engine.missed.job_snapshots import JobSetSnapshots
from cronstable_daemon.engine.missed.restart_window import RestartWindow
from cronstable_daemon.engine.occurrences.due import DueQueue
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence
from cronstable_daemon.engine.recorder import RunRecorder
from cronstable_daemon.model.attempt import Attempt, Cause

PLACES: Final = 16
PLACE_TIME: Final[Seconds] = 60.0
"""How long a run keeps its place, so that long runs do not hold up the others."""
PAUSE_DELAY: Final[Seconds] = 5.0
"""How long the starts wait after a freeze, so that this node can learn of a pause that another node has set."""
MAX_LEFT: Final = 2000
"""The most times that a stop leaves to the next daemon. Each costs a write, for which a handover waits."""
WAITS_FOR_PLACE: Final = "waits for its turn among the late starts"

type _Waits = Mapping[str, tuple[WaitingAttempt, ...]]
type _Start = tuple[EpochSeconds, str]
"""A scheduled time, and the name of its job."""


@define(kw_only=True, eq=False, repr=False, slots=False)
class LateStartQueue(RunObserver):
    """The backlog of the jobs without ``onMissed`` or a claim. It is kept in memory until the stop.

    A job has several times here only if its chain needs them. They then run one by one.
    """

    _loaded: LoadedConfig
    _gate: Gate
    _due: DueQueue
    _pauses: PauseTracker
    _snapshots: JobSetSnapshots
    _window: RestartWindow
    _admissions: AdmissionController
    _stored: StoredWaits
    _dispatcher: Dispatcher
    _recorder: RunRecorder
    _clock: Clock

    def __attrs_post_init__(self) -> None:
        self._began = self._clock.now().wall
        self._jobs: dict[str, Job] = {}  # as they were added, in case a reload removes one
        self._waiting: dict[str, list[EpochSeconds]] = {}  # by job, oldest first
        self._added: dict[str, None] = {}  # the jobs that wait for `release`
        self._changed: dict[str, None] = {}  # the jobs whose times are to be looked at
        self._line: list[_Start] = []  # a heap of the starts that wait for a place; some may have been skipped since
        self._places: dict[_Start, float] = {}  # the boot time at which each is free again
        self._leading: set[str] = set()  # the jobs with a late run that their further times wait for
        self._children: dict[str, list[str]] = {}  # by job: the children that stay here until its oldest time leaves
        self._not_before = 0.0  # a boot time
        self._since: dict[str, float] = {}  # by job: the wall time of its last `add`
        self._shown: tuple[_Waits, _Waits] | None = None  # the last argument and result of `add_waits`
        self._woken = EventWakeup()

    def add(self, job: Job, times: Sequence[EpochSeconds]) -> None:
        """Have these occurrences started after the next ``release``."""
        self._jobs[job.name] = job
        self._added[job.name] = None
        self._since[job.name] = self._clock.now().wall
        self._shown = None
        for at in times:
            # If the clock is fast and is then set back, these times must not fall due beside their late starts.
            self._due.mark(job.name, TimeRange.of(at))
            insort(self._waiting.setdefault(job.name, []), at)
        was_frozen = times[0] > self._began
        if was_frozen and self._snapshots.has_election:
            self._not_before = self._clock.now().boot + PAUSE_DELAY

    def release(self) -> None:
        """Let the added times start. Only once all jobs have been visited is it known which times are the oldest."""
        if self._added:
            self._changed |= self._added
            self._added = {}
            self._woken.set()

    def list_backlog(self, name: str) -> Sequence[EpochSeconds]:
        """Return the job's occurrences that wait for their turn, oldest first."""
        return self._waiting.get(name, ())

    def add_waits(self, others: _Waits) -> _Waits:
        """Return the waiting attempts by job, with those of this queue. It stays the same object until a change."""
        if not self._waiting:
            return others
        if self._shown is None or self._shown[0] is not others:
            waits = dict(others)
            for name, times in self._waiting.items():
                own = (WaitingAttempt(name, at, 0, self._since[name], WAITS_FOR_PLACE) for at in times)
                waits[name] = (*others.get(name, ()), *own)
            self._shown = others, MappingProxyType(waits)
        return self._shown[1]

    def cancel(self, name: str, until: float, by: str) -> int:
        """Skip the job's waiting times up to a scheduled time. Return their number."""
        cancelled = [at for at in self.list_backlog(name) if at <= until]
        for at in cancelled:
            self._skip_oldest(name, at, explain_cancellation(by))
        return len(cancelled)

    def on_decided(self, record: DecisionRecord) -> None:
        times = self._waiting.get(record.job)
        if times and record.job not in self._added and times[0] < (record.scheduled_at or 0):
            self._look_at(record.job)

    def _look_at(self, name: str) -> None:
        self._changed[name] = None
        self._woken.set()

    async def run(self) -> None:
        """Start the backlog until cancelled."""
        while True:
            self._woken.clear()
            boot = self._clock.now().boot
            if boot < self._not_before:
                await self._clock.sleep(self._not_before - boot)
                continue
            self._places = {start: free_at for start, free_at in self._places.items() if free_at > boot}
            if not self._loaded.stopping:
                self._start_ready(boot)
            await self._woken.wait(min(self._places.values()) - boot if self._places else None)

    def _start_ready(self, boot: float) -> None:
        changed, self._changed = self._changed, {}
        for start in sorted(filter(None, map(self._find_next, changed))):
            if not self._admissions.covers(start[1]):
                heapq.heappush(self._line, start)
            elif (parent := self._find_waiting_parent(start)) is not None:
                # If the parent's next time replaces its waiting one, the same must happen to the child.
                self._children.setdefault(parent, []).append(start[1])
            else:
                self._start(start)  # A job with a parent or a pool takes no place. It may wait for one that needs it.
        while self._line and len(self._places) < PLACES:
            start = heapq.heappop(self._line)
            if self._find_next(start[1]) == start:
                self._places[start] = boot + PLACE_TIME
                self._start(start)

    def _find_waiting_parent(self, start: _Start) -> str | None:
        at, name = start
        parents = (parent for scope in self._loaded.config.rules.scopes.get(name, ()) for parent in scope.parents)
        for parent in parents:
            times = self._waiting.get(parent)
            # A plugin's rule may name the job itself.
            if parent != name and times and times[0] <= at:
                return parent
        return None

    def _find_next(self, name: str) -> _Start | None:
        """Skip the job's oldest times if they no longer start. Return the next one, unless it waits for a run."""
        job = self._get_job(name)
        while times := self._waiting.get(name):
            at = times[0]
            if (skip := self._find_skip(job, at)) is None:
                return None if name in self._leading else (at, name)
            self._skip_oldest(name, at, skip)
        return None

    def _skip_oldest(self, name: str, at: EpochSeconds, skip: Decision) -> None:
        self._remove_oldest(name)
        self._stored.drop(self._describe(name, at).key)
        self._recorder.record(self._get_job(name), at, skip)
        self._look_at(name)

    def _find_skip(self, job: Job, at: EpochSeconds) -> Decision | None:
        """Return why an occurrence of the backlog no longer starts. The dispatcher checks the rest."""
        now = self._clock.now().wall
        deadline = job.options.starting_deadline
        if self._pauses.find(job.name) is not None or self._pauses.covers(job, at):
            return Decision(Verdict.SKIP, Reason.PAUSED)
        # After an edit, a time from before the load may never have been due. If it was, it waits here.
        since = max(at, self._due.get_loaded_at(job.name))
        if self._waiting[job.name][-1] > at or has_occurrence(job.schedule, TimeRange(since, int(now))):
            if not self._window.list_needed(job, TimeRange.of(at)):
                return Decision(Verdict.SKIP, Reason.COALESCED, MappingProxyType({"cause": OVERTAKEN}))
            if is_exclusive(job):
                return Decision(Verdict.SKIP, Reason.COALESCED)
        if deadline is not None and now - at > deadline:
            return Decision(Verdict.SKIP, Reason.STARTING_DEADLINE)
        return None

    def _start(self, start: _Start) -> None:
        at, name = start
        self._remove_oldest(name)
        if name in self._waiting:
            self._leading.add(name)
        self._dispatcher.start(Attempt(self._get_job(name), Cause.MISSED, at, on_over=partial(self._end, start)))

    def _end(self, start: _Start, refusal: Decision | None) -> None:
        at, name = start
        if refusal is not None and refusal.verdict is Verdict.SKIP:
            self._stored.drop(self._describe(name, at).key)
        self._places.pop(start, None)
        self._leading.discard(name)
        self._look_at(name)

    def _get_job(self, name: str) -> Job:
        return self._gate.jobs.get(name, self._jobs[name])  # The gate refuses a job that a reload has removed.

    def _remove_oldest(self, name: str) -> None:
        self._shown = None
        del self._waiting[name][0]
        if not self._waiting[name]:
            del self._waiting[name]
        for child in self._children.pop(name, ()):
            self._look_at(child)

    def _describe(self, name: str, at: EpochSeconds) -> StoredWait:
        return StoredWait(self._loaded.node, name, at, is_late=True, left_at=self._clock.now().wall)

    def leave(self) -> None:
        """At the stop, store the backlog as waits for the next daemon. ``SavedWaits`` records what is not stored."""
        starts = sorted((at, name) for name, times in self._waiting.items() for at in times)
        self._waiting = {}
        for at, name in starts[:MAX_LEFT]:
            self._stored.keep(self._describe(name, at))
        for at, name in starts[MAX_LEFT:]:
            self._stored.drop(self._describe(name, at).key)
            self._recorder.record(self._get_job(name), at, Decision(Verdict.SKIP, Reason.WAIT_ABANDONED))
