"""Remembers how the occurrences of parent jobs have ended, and keeps that in the log. See the rule ``results``."""

from collections.abc import Callable, Collection, Mapping
from typing import Final

from msgspec import Struct

from cronstable.model.admission import MAX_WAITING_PER_JOB
from cronstable.model.clock import EpochSeconds
from cronstable.model.decision import Reason, is_missed
from cronstable.model.job import Json
from cronstable.model.results import OUTCOME_ORDER, rank_outcome
from cronstable.model.runs import Outcome
from cronstable_daemon.engine.claims.rules.handover_notes import RunResult
from cronstable_daemon.engine.claims.rules.metadata import RESULT, measure, read_metadata
from cronstable_daemon.engine.claims.rules.types import Ledger, OccurrenceState, OpenClaim

RESULT_BYTES: Final = 32 * 1024
"""The capacity for results in the log. Further ones are only in memory and in the state store."""
RECENT_RESULTS: Final = 32
"""The most results of one job that are kept only because they are recent."""

_NOT_SKIPS: Final = (Reason.STARTED_UNCLAIMED, Reason.CLAIMED_NOT_STARTED)
"""The reasons of logged skips whose occurrence may have run."""
_MISSED: Final = len(OUTCOME_ORDER)
"""The number of a second entry for a skip that counts as missed."""
_NOTHING_TO_DO: Final = _MISSED + 1
"""The number of a second entry for a run that had nothing to do."""


class OccurrenceResult(Struct, frozen=True):
    """How the last known attempt of an occurrence has ended."""

    outcome: Outcome
    attempt: int = 0
    is_missed: bool = False
    has_nothing_to_do: bool = False

    @property
    def rank(self) -> tuple[int, float, bool]:
        """Orders the results of one occurrence. Only the skip of a rerun has a higher attempt than a run."""
        return self.attempt, rank_outcome(self.outcome, has_nothing_to_do=self.has_nothing_to_do), self.is_missed


class ResultTracker:
    """The results of the ``parents``. They merge by rank, in any order. This object outlives an election."""

    def __init__(self) -> None:
        self._by_job: dict[str, dict[EpochSeconds, OccurrenceResult]] = {}
        self._parents: set[str] = set()
        self._claimed: set[str] = set()  # the parents whose results hold for the cluster
        self._changed: dict[str, None] = {}  # jobs whose metadata item may be outdated
        self._term: str | None = None  # in which the logged results were read

    def load(self, parents: Collection[str], claimed: Collection[str]) -> None:
        """Replace the jobs whose results are kept."""
        self._parents = set(parents)
        self._claimed = set(claimed)
        self._term = None
        self._by_job = {job: results for job, results in self._by_job.items() if job in parents}

    def track(self, job: str, *, is_claimed: bool) -> None:
        """Keep the results of one more job, until the next ``load``."""
        if job not in self._parents:
            self.load({*self._parents, job}, {*self._claimed, job} if is_claimed else self._claimed)

    def tracks(self, job: str) -> bool:
        """Return True if the job's results are kept."""
        return job in self._parents

    def list_times(self, job: str) -> Collection[EpochSeconds]:
        """Return the times of the job's known results."""
        return self._by_job.get(job, {})

    def get(self, job: str, at: EpochSeconds) -> OccurrenceResult | None:
        """Return the result of an occurrence, if it is known."""
        return self._by_job.get(job, {}).get(at)

    def has_succeeded(self, claim: OpenClaim) -> bool:
        """Return True if the run of a claim has succeeded or had nothing to do, although its end is not logged."""
        result = self.get(claim.job, claim.at)
        if result is None or result.attempt != claim.attempt:
            return False
        return result.outcome is Outcome.SUCCESS or result.has_nothing_to_do

    def add(self, job: str, at: EpochSeconds, result: OccurrenceResult) -> bool:
        """Merge a result. Return True if it is new or outranks the known one."""
        if job not in self._parents:
            return False
        old = self.get(job, at)
        if old is not None and old.rank >= result.rank:
            return False
        self._by_job.setdefault(job, {})[at] = result
        if job in self._claimed:
            self._changed[job] = None
        return True

    def prune(self, job: str, since: EpochSeconds, is_read: Callable[[str, EpochSeconds], bool]) -> None:
        """Keep the results that a waiting attempt reads, and those that an occurrence after ``since`` may ask for."""
        results = self._by_job.get(job, {})
        older = [at for at in results if at <= since]
        recent = sorted(at for at in results if at > since)
        kept = {max(older, default=since), *recent[:RECENT_RESULTS], *recent[-1:]}
        for at in tuple(results):
            if at not in kept and not is_read(job, at):
                del results[at]

    # -- as leader

    def follow(self, ledger: Ledger, ended: Mapping[str, RunResult]) -> list[tuple[str, EpochSeconds]]:
        """Merge the logged results once per term, and the ``ended`` runs. Return the occurrences with a new result."""
        found: list[tuple[str, EpochSeconds, OccurrenceResult]] = []
        if self._term != ledger.term:
            self._term = ledger.term
            logged = [key.removeprefix(RESULT) for key in ledger.metadata if key.startswith(RESULT)]
            self._changed = dict.fromkeys((*logged, *(job for job in self._by_job if job in self._claimed)))
            for job in logged:
                if job in self._claimed:
                    found += [(job, at, result) for at, result in _decode(ledger, job)]
            for job, at, decision in ledger.list_decisions():
                is_skip = decision.state is OccurrenceState.SKIPPED and decision.reason not in _NOT_SKIPS
                if is_skip and not decision.attempt and job in self._claimed:
                    found.append((job, at, OccurrenceResult(Outcome.SKIPPED, 0, is_missed(decision.reason))))
        for run, end in ended.items():
            if (claim := ledger.open.get(run)) is not None:
                result = OccurrenceResult(end.outcome, claim.attempt, has_nothing_to_do=end.outcome is Outcome.SKIPPED)
                found.append((claim.job, claim.at, result))
        return [(job, at) for job, at, result in found if self.add(job, at, result)]

    def plan_changes(self, ledger: Ledger) -> dict[str, Json]:
        """Return the metadata items that are not logged yet."""
        if not self._changed or self._term != ledger.term:
            return {}
        capacity = RESULT_BYTES - sum(item.size for key, item in ledger.metadata.items() if key.startswith(RESULT))
        changes: dict[str, Json] = {}
        for job in self._changed:
            key = RESULT + job
            value = self._encode(job)
            old = ledger.metadata.get(key)
            if old is not None:
                capacity += old.size
            if value is not None and measure(key, value) > capacity:
                # An outdated result must not stand in for the last one.
                value = None
            if value is not None:
                capacity -= measure(key, value)
            if value != ledger.get_value(key):
                changes[key] = value
        self._changed = {key.removeprefix(RESULT): None for key in changes}
        return changes

    def _encode(self, job: str) -> Json:
        """Return the value of the job's metadata item, or None if the log should have no such item."""
        if job not in self._claimed:
            return None
        results = sorted(self._by_job.get(job, {}).items())[-MAX_WAITING_PER_JOB:]
        rows: list[Json] = [[at, OUTCOME_ORDER.index(result.outcome), result.attempt] for at, result in results]
        missed: list[Json] = [[at, _MISSED, result.attempt] for at, result in results if result.is_missed]
        idle: list[Json] = [[at, _NOTHING_TO_DO, each.attempt] for at, each in results if each.has_nothing_to_do]
        return (rows + missed + idle) or None


def _decode(ledger: Ledger, job: str) -> list[tuple[EpochSeconds, OccurrenceResult]]:
    rows = read_metadata(ledger, RESULT + job, tuple[tuple[EpochSeconds, int, int], ...]) or ()
    results = []
    for at, code, attempt in rows:
        if code == _MISSED:
            results.append((at, OccurrenceResult(Outcome.SKIPPED, attempt, is_missed=True)))
        elif code == _NOTHING_TO_DO:
            results.append((at, OccurrenceResult(Outcome.SKIPPED, attempt, has_nothing_to_do=True)))
        elif 0 <= code < len(OUTCOME_ORDER):
            results.append((at, OccurrenceResult(OUTCOME_ORDER[code], attempt)))
    return results
