"""Decides when the ends of claimed runs are logged, and which open claims have lost their process."""

import math
from collections import OrderedDict
from collections.abc import Callable, Collection, Iterator
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import RunKey, Trigger
from cronstable_daemon.engine.claims.rules.handover import Handover
from cronstable_daemon.engine.claims.rules.handover_notes import RunResult
from cronstable_daemon.engine.claims.rules.log import FLUSH_AFTER, collect_own_runs, collect_returned
from cronstable_daemon.engine.claims.rules.metadata import LoggedOutbox, read_forgotten
from cronstable_daemon.engine.claims.rules.results import ResultTracker
from cronstable_daemon.engine.claims.rules.types import ClaimState, Ledger, OpenClaim, RunKind, Start, SweepResult
from cronstable_daemon.model.open_run import Fate, OpenRun

RESULT_ANNOUNCEMENTS: Final = 30
"""The number of refreshes of a handover note that list a result. A leader reads the notes several times meanwhile."""
LOGGED_RESULTS_KEPT: Final = 2000
"""The number of logged ends that a process can log again after a rollback."""


class _ForeignPlan(Struct):
    """What the next append says about the open claims of other processes. ``SweepResult`` describes the results."""

    repeat_jobs: frozenset[str]  # the jobs with `onUnfinishedClaim: rerun`
    is_busy: Callable[[str], bool]
    take_permit: Callable[[str], bool]
    spawned: set[str] = field(default_factory=set)
    unresolved: set[str] = field(default_factory=set)
    ended: list[str] = field(default_factory=list)
    repeats: dict[str, Start] = field(default_factory=dict)  # by job
    resent: list[Start] = field(default_factory=list)

    def add_unstarted(self, run_id: str, claim: OpenClaim, fate: Fate) -> None:
        """Add a resolved claim that has no logged start.

        A start that is known now gets logged. Otherwise the state machine itself skips or repeats the claim, and it is
        only delayed while its repeat has no permit.
        """
        if fate is not Fate.MAY_HAVE_STARTED:
            self.spawned.add(run_id)
        elif claim.job in self.repeat_jobs and not self.take_permit(claim.job):
            self.unresolved.add(run_id)

    def add_repeat(self, claim: OpenClaim) -> None:
        """Add the next attempt of an interrupted run, unless it has to wait. A job gets one repeat per append."""
        if claim.job not in self.repeats and not self.is_busy(claim.job) and self.take_permit(claim.job):
            self.repeats[claim.job] = _make_repeat(claim)


class RunTracker:
    """This process's knowledge of claimed runs that the log does not have yet. It outlives an election."""

    def __init__(self) -> None:
        self.running: dict[str, None] = {}  # an ordered set of run ids
        self.results: dict[str, RunResult] = {}  # ends that are not logged
        self.confirmed: dict[str, float] = {}  # boot times of engines' confirmations that are not logged
        self.gone: dict[str, bool] = {}  # durable runs that this term cannot follow, and whether to resend the start
        self.cancelled: set[str] = set()  # interrupted runs whose repeat an operator has cancelled
        self.outbox = LoggedOutbox()
        self.outcomes = ResultTracker()
        self.ruled: frozenset[str] = frozenset()  # jobs with an admission rule
        self.pools: dict[str, tuple[str, ...]] = {}  # by run id: the pools of the local runs that a leader must count
        self._postponed: dict[str, RunResult] = {}  # ends that may not be logged yet; their runs count as running
        self._logged: OrderedDict[str, RunResult] = OrderedDict()
        self._is_urgent = False
        self._announced: dict[str, int] = {}
        self._fates: dict[str, Fate] = {}
        self._flushed_at = -math.inf

    # -- this process's runs

    @property
    def is_idle(self) -> bool:
        """Whether no run is active and no end or outbox entry is left."""
        return not (self.running or self.results) and self.outbox.is_idle

    def begin(self, run_id: str) -> None:
        """Record that this process starts or adopts a run."""
        self.running[run_id] = None

    def end(self, run_id: str, result: RunResult) -> None:
        """Record the result of a run that was passed to ``begin``. Other runs are ignored."""
        if run_id in self.running:
            del self.running[run_id]
            self._postponed.pop(run_id, None)
            self.results[run_id] = result

    def knows(self, run_id: str) -> bool:
        """Return True if this process has started or adopted a claimed run, and has not logged its end."""
        return run_id in self.running or run_id in self.results

    def has_result(self, run_id: str, handover: Handover) -> bool:
        """Return True if this process or a handover note has the end of a claimed run, and it is no interruption."""
        end = self.results.get(run_id) or self._postponed.get(run_id) or handover.results.get(run_id)
        return end is not None and not end.is_interrupted

    def iter_ends(self) -> Iterator[str]:
        """Iterate over the runs whose end is to be logged. An interrupted run's claim stays open for its repeat."""
        return (run for run, end in self.results.items() if not end.is_interrupted)

    def postpone(self, run_id: str) -> bool:
        """Keep an end that was just passed to ``end`` out of the log, until ``release``. Return True if it waits."""
        if run_id in self.results:
            self._postponed[run_id] = self.results.pop(run_id)
            self.begin(run_id)
        return run_id in self._postponed

    @property
    def has_only_postponed(self) -> bool:
        """Whether some ends are postponed, and no other run is active."""
        return 0 < len(self._postponed) == len(self.running)

    def release(self, run_id: str, *, is_urgent: bool) -> None:
        """Let a postponed end be logged. An urgent one does not wait for others."""
        if run_id in self._postponed:
            self.end(run_id, self._postponed[run_id])
            self._is_urgent = self._is_urgent or is_urgent

    def count_announcement(self) -> None:
        """Count a refresh of the handover note, and forget the results that were listed often enough."""
        self._announced = {run: self._announced.get(run, 0) + 1 for run in self.results}
        self.results = {run: end for run, end in self.results.items() if self._announced[run] <= RESULT_ANNOUNCEMENTS}
        self.outbox.count_announcement()

    def compute_flush_time(self, state: ClaimState) -> float:
        """Return the boot time at which unlogged starts and ends need their own append, or infinity.

        An end is logged at once, unless runs have only just started or other ends were just logged.
        """
        has_ends = any(self.iter_ends())
        if self._is_urgent and has_ends:
            return -math.inf
        starts_due = math.inf if state.spawned_at is None else state.spawned_at + FLUSH_AFTER
        if self.has_only_postponed:
            # These starts are logged with their ends, which follow soon.
            starts_due = math.inf
        starts_due = min(starts_due, self._confirmations_due)
        if not has_ends:
            return starts_due
        is_starting_more = bool(state.spawning and state.spawned)
        if is_starting_more or any(run in self.running for run in state.spawned):
            # The ends share the append that the unlogged starts will get.
            return starts_due
        if not self.running:
            return -math.inf
        return min(starts_due, self._flushed_at + FLUSH_AFTER)

    @property
    def _confirmations_due(self) -> float:
        """The boot time at which the oldest unlogged confirmation needs its own append, or infinity."""
        return next(iter(self.confirmed.values()), math.inf) + FLUSH_AFTER

    # -- other processes' runs

    def find_adoptable(self, state: ClaimState, handover: Handover, jobs: Collection[str]) -> dict[str, OpenClaim]:
        """Return the open claims of durable runs of ``jobs`` that this leader does not follow yet."""
        if not jobs:
            return {}
        others = {}
        for run, claim in state.ledger.open.items():
            is_durable = claim.kind is not RunKind.LOCAL
            if is_durable and handover.names.get_present(claim.job) in jobs and not self.knows(run):
                others[run] = claim
        if not others:
            return {}
        handled = {*self.gone, *self._fates, *handover.results, *state.dropped, *collect_returned(state)}
        handled.update(claim.run_id for claim in state.pending)
        return {run: claim for run, claim in others.items() if run not in handled}

    def find_abandoned(self, state: ClaimState, handover: Handover, durable: Collection[str]) -> list[OpenRun]:
        """Return the open claims that no live process lists as active. Pass the fate of each to ``record_fate``."""
        handled = {*self._fates, *self.results, *handover.results, *self.find_adoptable(state, handover, durable)}
        abandoned = []
        for run, claim in self._list_foreign(state).items():
            will_be_resent = self.gone.get(run, False)
            if run in handled or will_be_resent:
                continue
            if handover.is_abandoned(run) and not _is_presumed(run, claim, handover):
                abandoned.append(describe_claim(run, claim, started=_has_started(run, claim, handover)))
        return abandoned

    def find_presumed(self, state: ClaimState, handover: Handover) -> list[OpenRun]:
        """Return the open claims that count as finished, although no handover note has their result any more."""
        presumed = []
        for run, claim in self._list_foreign(state).items():
            is_handled = run in self._fates or run in self.results
            if not is_handled and _is_presumed(run, claim, handover):
                presumed.append(describe_claim(run, claim, started=True))
        return presumed

    def list_unresolved(self, state: ClaimState) -> set[tuple[str, EpochSeconds]]:
        """Return the occurrences whose open claim belongs to another process, and has no known fate yet."""
        return {(claim.job, claim.at) for run, claim in self._list_foreign(state).items() if run not in self._fates}

    def is_settled(self, run_id: str) -> bool:
        """Return True if the run of an open claim is known to be over. The claim may stay open for a repeat."""
        return self._fates.get(run_id, Fate.FOLLOWED) is not Fate.FOLLOWED

    def list_repeats(self, ledger: Ledger, jobs: Collection[str]) -> dict[str, Start]:
        """Return the attempts that would follow the interrupted runs of ``jobs``, by the id of each run."""
        repeats = {}
        for run, fate in self._fates.items():
            if fate is not Fate.INTERRUPTED or run in self.cancelled:
                continue
            claim = ledger.open.get(run)
            if claim is not None and claim.job in jobs:
                repeats[run] = _make_repeat(claim)
        return repeats

    def record_fate(self, run_id: str, fate: Fate) -> None:
        """Record how an abandoned claim was resolved, so that the next append can close it."""
        self._fates[run_id] = fate

    def _list_foreign(self, state: ClaimState) -> dict[str, OpenClaim]:
        """Return the open claims that this process neither runs, nor is about to start, close or claim again."""
        ends = set(self.iter_ends())
        others = [run for run in state.ledger.open if run not in self.running and run not in ends]
        if not others:
            return {}
        handled = collect_own_runs(state) | state.dropped.keys() | collect_returned(state)
        return {run: state.ledger.open[run] for run in others if run not in handled}

    # -- the next append

    def extend_plan(
        self,
        wants: SweepResult,
        state: ClaimState,
        handover: Handover,
        is_busy: Callable[[str], bool],
        take_permit: Callable[[str], bool],
        boot: float,
    ) -> SweepResult:
        """Add ends and repeats to the next append. A repeat waits while its job is busy or its pool is full."""
        ledger = state.ledger
        self._keep_unlogged_results(ledger.open)
        self._record_interruptions(handover)
        self._forget_logged(ledger, handover)
        own_starts = {run for run in ledger.unstarted if self.knows(run)}
        foreign = _ForeignPlan(wants.repeat, is_busy, take_permit)
        self._plan_foreign(foreign, state, handover)
        are_ends_due = any(self.iter_ends()) and boot >= self.compute_flush_time(state)
        if are_ends_due:
            self._flushed_at = boot
            self._is_urgent = False
        return replace(
            wants,
            starts=(*foreign.repeats.values(), *wants.starts),
            spawned=wants.spawned | own_starts | foreign.spawned,
            unresolved=wants.unresolved | foreign.unresolved,
            ended=(*foreign.ended, *self.iter_ends()),
            confirmed=tuple(self.confirmed),
            resent=tuple(foreign.resent),
            metadata={**wants.metadata, **self.outbox.plan_changes(ledger, handover)},
            urgent=are_ends_due or bool(foreign.ended or foreign.resent) or boot >= self._confirmations_due,
        )

    def _keep_unlogged_results(self, open_claims: Collection[str]) -> None:
        """Set aside the ends that the log has, and take back those that a rollback has removed from it."""
        self._logged.update((run, result) for run, result in self.results.items() if run not in open_claims)
        self.results = {run: result for run, result in self.results.items() if run in open_claims}
        self.results |= {run: self._logged.pop(run) for run in open_claims if run in self._logged}
        while len(self._logged) > LOGGED_RESULTS_KEPT:
            self._logged.popitem(last=False)

    def _record_interruptions(self, handover: Handover) -> None:
        """Record the fate of the runs that their own daemon has interrupted, here or according to a handover note."""
        known = handover.results | self.results
        self._fates |= {run: Fate.INTERRUPTED for run, end in known.items() if end.is_interrupted}

    def _forget_logged(self, ledger: Ledger, handover: Handover) -> None:
        """Forget the claims that the log has closed, and the confirmations that it has recorded."""
        claims = ledger.open
        self._fates = {run: fate for run, fate in self._fates.items() if run in claims}
        self.cancelled &= claims.keys()
        self.gone = {run: resends for run, resends in self.gone.items() if run in claims}
        self.confirmed = {run: at for run, at in self.confirmed.items() if run in claims and not claims[run].confirmed}
        handover.forget_closed(claims.keys() | ledger.metadata.keys() | handover.outbox.keys())

    def _plan_foreign(self, plan: _ForeignPlan, state: ClaimState, handover: Handover) -> None:
        """Decide for each open claim of another process whether it stays open, ends or is followed by a repeat."""
        for run, claim in self._list_foreign(state).items():
            fate = self._find_fate(run, claim, handover)
            if fate is None or fate is Fate.FOLLOWED:
                plan.unresolved.add(run)
                if self.gone.get(run):
                    plan.resent.append(Start(claim.job, claim.at, claim.attempt, late=True))
            elif run in state.ledger.unstarted:
                plan.add_unstarted(run, claim, fate)
            elif (
                fate is Fate.FINISHED
                or claim.job not in plan.repeat_jobs
                or self.outcomes.has_succeeded(claim)
                or is_from_before_rollback(state.ledger, claim)
            ):
                plan.ended.append(run)
            else:
                plan.add_repeat(claim)

    def _find_fate(self, run_id: str, claim: OpenClaim, handover: Handover) -> Fate | None:
        """Return what has become of another process's run, or None if that is not known yet."""
        if self.has_result(run_id, handover) or run_id in self.cancelled:
            return Fate.FINISHED
        if run_id in self._fates:
            return self._fates[run_id]
        return Fate.FINISHED if _is_presumed(run_id, claim, handover) else None


def is_from_before_rollback(ledger: Ledger, claim: OpenClaim) -> bool:
    """Return True if the log may have lost the end of a claim's run, or its repeat. It then gets no repeat."""
    return claim.since <= read_forgotten(ledger)


def _make_repeat(claim: OpenClaim) -> Start:
    return Start(claim.job, claim.at, claim.attempt + 1, late=True)


def _has_started(run_id: str, claim: OpenClaim, handover: Handover) -> bool:
    """Return True if the run is known to have started. A durable run needs its engine's confirmation."""
    if claim.kind is not RunKind.LOCAL:
        return claim.confirmed
    return claim.started or handover.has_listed(run_id)


def _is_presumed(run_id: str, claim: OpenClaim, handover: Handover) -> bool:
    """Return True if a handover note probably had the run's end before the store expired the note."""
    was_awaited = claim.draining and claim.kind is RunKind.LOCAL and run_id not in handover.results
    return was_awaited and handover.is_settled and not handover.has_listed(run_id)


def describe_claim(run_id: str, claim: OpenClaim, *, started: bool) -> OpenRun:
    """Return what an open claim says about its run."""
    trigger = Trigger.RETRY if claim.attempt else Trigger.SCHEDULE
    if claim.kind in (RunKind.LATE, RunKind.OVERDUE):
        trigger = Trigger.CATCHUP
    key = RunKey(run_id, claim.job, claim.at, 0 if claim.kind is RunKind.OVERDUE else claim.attempt, trigger)
    return OpenRun(key, claim.node, float(claim.since) if started else None, claimed=True)
