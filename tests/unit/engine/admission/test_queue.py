"""The admission queue on its own."""

from itertools import product

import pytest

from cronstable.api import ActiveAttempt, Admission, AdmissionRequest, RuleScope, Trigger
from cronstable.model.admission import MAX_WAITING, AppliedRule
from cronstable.model.job_rules import JobRules
from cronstable_daemon.engine.admission.rules.queue import AdmissionQueue
from cronstable_daemon.engine.admission.rules.statuses import ParentStatusTracker
from cronstable_daemon.engine.admission.rules.waiter import Waiter
from cronstable_daemon.engine.claims.values import ResultTracker
from tests.daemons import make_job


class Bench:
    """A queue whose jobs all have the rule ``decide``."""

    def __init__(self, count, decide, times=(100,)):
        self.calls, self.errors, self.answers, self._decide = 0, [], {}, decide
        self.queue = AdmissionQueue(
            ParentStatusTracker(ResultTracker()), lambda waiter: None, lambda *error: self.errors.append(error)
        )
        jobs = {f"job-{number}": make_job(f"job-{number}") for number in range(count)}
        applied = [AppliedRule("test", self, RuleScope(("parent",), "db", 1))]
        self.queue.load(JobRules(dict.fromkeys(jobs, applied)), jobs, {})
        for at, (name, job) in product(times, jobs.items()):
            request = AdmissionRequest(job, at, 0, Trigger.SCHEDULE)
            self.queue.enter(Waiter(ActiveAttempt(name, at), request, self._note, False, 100.0))
        self.queue.decide(100.0)

    def decide(self, request, view):
        self.calls += 1
        return self._decide(view)

    def _note(self, waiter, decision):
        self.answers[waiter.key.job] = (decision.verdict, decision.reason)


def one_at_a_time(view):
    return Admission.wait("full", pool="db") if view.list_pool("db") else Admission.start()


def test_a_long_queue_drains_in_order_with_a_few_questions_for_each_attempt():
    bench = Bench(1000, one_at_a_time)
    for number in range(1000):
        assert bench.queue.describe_pools()["db"].active == (f"job-{number}",)
        bench.queue.withdraw(ActiveAttempt(f"job-{number}", 100))
        bench.queue.decide(100.0)
    assert bench.calls < 4 * 1000
    assert not bench.queue.waiters


def test_only_further_attempts_of_a_job_count_towards_the_limit():
    assert len(Bench(MAX_WAITING + 10, one_at_a_time).queue.waiters) == MAX_WAITING + 9
    answers = Bench(MAX_WAITING + 2, one_at_a_time, times=(99, 100)).answers
    assert answers[f"job-{MAX_WAITING}"] == ("defer", "waiting")
    assert answers[f"job-{MAX_WAITING + 1}"] == ("skip", "too-many-waiting")


def test_a_rule_is_asked_again_at_the_time_that_it_names():
    bench = Bench(1, lambda view: Admission.start() if view.now >= 103 else Admission.wait("early", ask_at=103))
    assert bench.queue.compute_delay(100.0) == 3
    bench.queue.decide(103.0)
    assert bench.answers["job-0"][0] == "run"


@pytest.mark.parametrize(
    "decide",
    [
        lambda view: 1 / 0,
        lambda view: True,
        lambda view: view.get_status("stranger", 100),
        lambda view: Admission.wait("full", pool="other"),
        lambda view: Admission.wait("full", timeout="soon"),
        lambda view: Admission.wait("full", timeout=float("nan")),
    ],
)
def test_a_broken_rule_starts_nothing_and_is_reported(decide):
    bench = Bench(1, decide)
    assert bench.answers == {"job-0": ("skip", "rule-error")}
    assert [(rule, job.name) for rule, job, _ in bench.errors] == [("test", "job-0")]
