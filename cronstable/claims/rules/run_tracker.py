"""Decides when the ends of claimed runs are logged, and which open claims have lost their process."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cronstable.claims.rules.handover import Handover
from cronstable.claims.rules.log import FLUSH_AFTER, collect_own_runs, collect_returned
from cronstable.claims.rules.types import ClaimState, OpenClaim, Start, SweepResult
from cronstable.claims.rules.unfinished_runs import RunResult
from cronstable.model.open_run import Fate, OpenRun
from cronstable.model.runs import RunKey, Trigger

RESULT_ANNOUNCEMENTS: Final = 30
"""The number of refreshes of a handover note that list a result. A leader reads the notes several times meanwhile."""


class RunTracker:
    """This process's knowledge of claimed runs that the log does not have yet. It outlives an election."""

    def __init__(self) -> None:
        self.running: dict[str, None] = {}  # an ordered set of run ids
        self.results: dict[str, RunResult] = {}  # ends that are not logged
        self._announced: dict[str, int] = {}
        self._fates: dict[str, Fate] = {}
        self._flushed_at = -math.inf

    # -- this process's runs

    @property
    def is_idle(self) -> bool:
        """Whether no run is active and no end is waiting to be logged."""
        return not (self.running or self.results)

    def begin(self, run_id: str) -> None:
        """Record that this process starts or adopts a run."""
        self.running[run_id] = None

    def end(self, run_id: str, result: RunResult) -> None:
        """Record the result of a run that was passed to ``begin``. Other runs are ignored."""
        if run_id in self.running:
            del self.running[run_id]
            self.results[run_id] = result

    def count_announcement(self) -> None:
        """Count a refresh of the handover note, and forget the results that were listed often enough."""
        self._announced = {run: self._announced.get(run, 0) + 1 for run in self.results}
        self.results = {run: end for run, end in self.results.items() if self._announced[run] <= RESULT_ANNOUNCEMENTS}

    def compute_flush_time(self, state: ClaimState) -> float:
        """Return the boot time at which unlogged starts and ends need their own append, or infinity.

        An end is logged at once, unless runs have only just started or other ends were just logged.
        """
        starts_due = math.inf if state.begun_at is None else state.begun_at + FLUSH_AFTER
        if not self.results or any(run in self.running for run in state.begun) or (state.spawning and state.begun):
            return starts_due
        return min(starts_due, self._flushed_at + FLUSH_AFTER) if self.running else -math.inf

    def plan_stop(self) -> SweepResult:
        """Return what a stopping leader must log about its runs."""
        return SweepResult(ended=tuple(self.results), draining=tuple(self.running))

    # -- other processes' runs

    def find_abandoned(self, state: ClaimState, handover: Handover) -> list[OpenRun]:
        """Return the open claims that no live process answers for. Pass the fate of each to ``record_fate``."""
        return [
            describe_claim(run, claim, started=claim.started or handover.has_listed(run))
            for run, claim in self._list_foreign(state).items()
            if run not in self._fates and handover.is_abandoned(run) and not _has_ended(run, claim, handover)
        ]

    def record_fate(self, run_id: str, fate: Fate) -> None:
        """Record how an abandoned claim was resolved, so that the next append can close it."""
        self._fates[run_id] = fate

    def _list_foreign(self, state: ClaimState) -> dict[str, OpenClaim]:
        others = [run for run in state.ledger.open if run not in self.running and run not in self.results]
        if not others:
            return {}
        handled = collect_own_runs(state) | state.dropped.keys() | collect_returned(state)
        return {run: state.ledger.open[run] for run in others if run not in handled}

    def extend_plan(
        self, wants: SweepResult, state: ClaimState, handover: Handover, is_busy: Callable[[str], bool], boot: float
    ) -> SweepResult:
        """Add ends and reruns to the next append. A rerun waits while ``is_busy`` is true for its job."""
        ledger = state.ledger
        self.results = {run: result for run, result in self.results.items() if run in ledger.open}
        self._fates = {run: fate for run, fate in self._fates.items() if run in ledger.open}
        handover.forget_closed(ledger.open)
        begun = {run for run in ledger.unstarted if run in self.running or run in self.results}
        unresolved: set[str] = set()
        ended: list[str] = []
        reruns: dict[str, Start] = {}
        for run, claim in self._list_foreign(state).items():
            fate = Fate.FINISHED if _has_ended(run, claim, handover) else self._fates.get(run)
            if fate is None or fate is Fate.FOLLOWED:
                unresolved.add(run)
            elif run in ledger.unstarted:
                # The state machine itself skips or reruns a claim with no known start.
                if fate is not Fate.MAY_HAVE_STARTED:
                    begun.add(run)
            elif fate is Fate.FINISHED or claim.job not in wants.rerun:
                ended.append(run)
            elif not is_busy(claim.job):
                reruns.setdefault(claim.job, Start(claim.job, claim.at, claim.attempt + 1, late=True))
        is_due = bool(self.results) and boot >= self.compute_flush_time(state)
        if is_due:
            self._flushed_at = boot
        return replace(
            wants,
            starts=(*reruns.values(), *wants.starts),
            begun=wants.begun | begun,
            unresolved=frozenset(unresolved),
            ended=(*ended, *self.results),
            urgent=is_due or bool(ended),
        )


def _has_ended(run_id: str, claim: OpenClaim, handover: Handover) -> bool:
    """Return True if a handover note has the run's result, or probably had it before the store expired the note."""
    return run_id in handover.results or (claim.draining and handover.is_settled and not handover.has_listed(run_id))


def describe_claim(run_id: str, claim: OpenClaim, *, started: bool) -> OpenRun:
    """Return what an open claim says about its run."""
    key = RunKey(run_id, claim.job, claim.at, claim.attempt, Trigger.RETRY if claim.attempt else Trigger.SCHEDULE)
    return OpenRun(key, claim.node, float(claim.since) if started else None, claimed=True)
