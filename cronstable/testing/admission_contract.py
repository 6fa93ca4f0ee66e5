"""The contract suite for an ``AdmissionRule``. Return a ``RuleHarness`` from the fixture ``harness``."""

import math
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from itertools import product
from types import FrameType
from typing import Final

from cronstable.api import Admission, AdmissionRequest, OccurrenceStatus, RuleScope, Trigger, Verdict, is_printable
from cronstable.model.admission import MAX_REASON_LENGTH
from cronstable.system.seeded_rng import SimRng
from cronstable.testing.admission import NOW, FakeView, LoadedRule, load_rule
from cronstable.testing.kit import AsyncContractKit

_VIEWS_PER_TRIGGER: Final = 40
_MAX_RUNS: Final = 1000
_DELAYS: Final = (0, 0.5, 61, 3600, 30_000, 60_000, 400_000)
"""Seconds from the scheduled time to the decision."""
_IMPURE_MODULES: Final = frozenset({"time", "posix", "nt", "io", "_io", "_socket", "_random", "select", "_sqlite3"})
_IMPURE_NAMES: Final = frozenset({"datetime.now", "datetime.utcnow", "datetime.today", "date.today", "print"})


@dataclass(frozen=True, slots=True)
class RuleHarness:
    """The ``name`` of an installed rule, and the YAML text of a ``config`` with a job for each of its features."""

    name: str
    config: str


@dataclass(frozen=True, slots=True)
class _Case:
    request: AdmissionRequest
    scope: RuleScope
    view: FakeView

    def ask(self, loaded: LoadedRule) -> Admission:
        self.view.reads.clear()
        return loaded.rule.decide(self.request, self.view)

    def __str__(self) -> str:
        request = self.request
        return f"job {request.job.name!r} at {request.scheduled_at}, trigger {request.trigger}, {self.view}"


def _draw_view(rng: SimRng, now: float, scope: RuleScope, jobs: list[str]) -> FakeView:
    """Half of the views give all parents one status, because a mix of many parents rarely lets a job start."""
    statuses = list(OccurrenceStatus)
    common = [rng.choice(statuses)] if rng.chance(0.5) else [*statuses, *[OccurrenceStatus.PENDING] * 5]
    limit = min(scope.limit or 1, _MAX_RUNS)
    runs = [rng.choice(jobs) for _ in range(rng.choice([0, limit - 1, limit, limit + 1]))]
    return FakeView(
        now,
        pools={} if scope.pool is None else {scope.pool: runs},
        active=[parent for parent in scope.parents for _ in range(rng.choice([0, 0, 1, 2]))],
        statuses={parent: rng.choice(common) for parent in scope.parents},
    )


def _list_cases(loaded: LoadedRule) -> Iterator[_Case]:
    """Yield the same attempts and views on each call."""
    rng, names = SimRng("admission"), list(loaded.jobs)
    for (name, scope), trigger, i in product(loaded.scopes.items(), Trigger, range(_VIEWS_PER_TRIGGER)):
        job = loaded.jobs[name]
        due = job.schedule.next_after(NOW + i * 90_000) or NOW
        is_timeless = trigger is Trigger.REBOOT or (trigger in (Trigger.MANUAL, Trigger.RETRY) and i % 2 == 0)
        request = AdmissionRequest(job, None if is_timeless else due, int(trigger is Trigger.RETRY), trigger)
        yield _Case(request, scope, _draw_view(rng, due + rng.choice(_DELAYS), scope, names))


def _list_answers(harness: RuleHarness) -> Iterator[tuple[_Case, Admission]]:
    loaded = load_rule(harness.name, harness.config)
    return ((case, case.ask(loaded)) for case in _list_cases(loaded))


@contextmanager
def _watch_impure_calls() -> Iterator[set[str]]:
    """Collect the built-in functions for I/O, time and randomness that are called inside the block."""
    found: set[str] = set()

    def notice(frame: FrameType, event: str, function: object) -> None:
        if event == "c_call":
            name, owner = getattr(function, "__qualname__", ""), type(getattr(function, "__self__", None))
            modules = {getattr(function, "__module__", None), *(base.__module__ for base in owner.__mro__)}
            if name in _IMPURE_NAMES or not _IMPURE_MODULES.isdisjoint(modules):
                found.add(name)

    previous = sys.getprofile()
    sys.setprofile(notice)
    try:
        yield found
    finally:
        sys.setprofile(previous)


class AdmissionRuleContract(AsyncContractKit, suite=True):
    """The tests that every admission rule must pass. They ask it about each job, with every trigger and many views."""

    async def test_answers_are_well_formed(self, harness: RuleHarness) -> None:
        """People read the reason, and the host sets timers by the times. A rule that raises starts nothing."""
        for case, answer in _list_answers(harness):
            assert isinstance(answer, Admission), f"decide returned {answer!r} for {case}"
            if answer.verdict is not Verdict.RUN:
                assert answer.reason.strip(), f"there is no reason for {case}"
                assert is_printable(answer.reason), f"the reason {answer.reason!r} is not one printable line"
                assert len(answer.reason) <= MAX_REASON_LENGTH, f"the host would cut off {answer.reason!r}"
            assert answer.pool in (None, case.scope.pool), f"the pool {answer.pool!r} is outside the scope of {case}"
            assert answer.timeout is None or 0 < answer.timeout < math.inf, f"the timeout is {answer.timeout}"
            assert answer.ask_at is None or case.view.now < answer.ask_at < math.inf, f"ask_at is not ahead for {case}"

    async def test_it_reads_only_what_its_scope_declares(self, harness: RuleHarness) -> None:
        """Only the declared parents and pool are tracked across a failover."""
        for case, _ in _list_answers(harness):
            for method, name, _ in case.view.reads:
                declared = (case.scope.pool,) if method == "list_pool" else case.scope.parents
                assert name in declared, f"{method}({name!r}) is outside the scope of {case}"

    async def test_a_new_leader_gives_the_same_scopes_and_answers(self, harness: RuleHarness) -> None:
        """A new leader builds its own rule, which has seen none of the earlier calls."""
        first, second = (load_rule(harness.name, harness.config) for _ in range(2))
        assert first.scopes == second.scopes, "two loads of one configuration give different scopes"
        answers = [(case, case.ask(first)) for case in _list_cases(first)]
        for (case, answer), twin in reversed(list(zip(answers, _list_cases(second), strict=True))):
            assert twin.ask(second) == answer == case.ask(first), f"the answer depends on earlier calls for {case}"

    async def test_it_uses_no_clock_randomness_or_io(self, harness: RuleHarness) -> None:
        """A rule runs on the event loop, and on virtual time in ``simulate``. The time is ``view.now``."""
        loaded = load_rule(harness.name, harness.config)
        cases = list(_list_cases(loaded))
        with _watch_impure_calls() as called:
            for job in loaded.jobs.values():
                loaded.rule.get_scope(job)
            for case in cases:
                case.ask(loaded)
        assert not called, f"the rule calls {', '.join(sorted(called))}"

    async def test_every_wait_can_end(self, harness: RuleHarness) -> None:
        """The host asks again only at ``ask_at``, or when something changes that the answer has read."""
        for case, answer in _list_answers(harness):
            if answer.verdict is Verdict.DEFER and answer.ask_at is None and answer.timeout is None:
                view = replace(case.view, reads=[])
                can_change = any(
                    at is None or view.get_status(name, at) is OccurrenceStatus.PENDING
                    for _, name, at in case.view.reads
                )
                assert can_change, f"nothing would end the wait of {case}"

    async def test_only_a_wait_for_room_joins_the_queue_of_a_pool(self, harness: RuleHarness) -> None:
        """The host asks only the oldest attempt in a queue, so one that waits for something else blocks the others."""
        loaded = load_rule(harness.name, harness.config)
        for case in _list_cases(loaded):
            emptied = replace(case, view=replace(case.view, pools={}))
            assert emptied.ask(loaded).pool is None, f"it waits for an empty pool: {emptied}"

    async def test_a_wait_reads_every_status_that_the_start_needs(self, harness: RuleHarness) -> None:
        """The host keeps only the results that were read. Another one may be gone when the wait ends."""
        loaded = load_rule(harness.name, harness.config)
        for case in _list_cases(loaded):
            if case.ask(loaded).verdict is not Verdict.DEFER:
                continue
            for ending in (OccurrenceStatus.SUCCESS, OccurrenceStatus.FAILURE):
                ended = {
                    key: ending if old is OccurrenceStatus.PENDING else old for key, old in case.view.statuses.items()
                }
                later = replace(case, view=FakeView(case.view.now, statuses=ended))
                later.ask(loaded)
                unread = {read for read in later.view.reads if read[0] == "get_status"} - set(case.view.reads)
                assert not unread, f"it waits without reading {sorted(unread)} for {case}"
