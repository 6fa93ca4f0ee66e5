"""Runs one seed with pools and parents."""

from dataclasses import replace

from tests.fates import run as basic
from tests.fates.excused import check_findings
from tests.fates.flow.excuses import excuse_promise
from tests.fates.flow.order import judge_order, judge_skips
from tests.fates.flow.plan import FlowJob, draw_plan
from tests.fates.flow.pools import judge_deadlines, judge_limits, judge_queues, judge_refusals
from tests.fates.flow.waits import judge_ended_waits, judge_idle_waits, judge_reruns, judge_survival
from tests.fates.flow.world import FlowSaboteur, FlowWorld
from tests.fates.judge import PROMISES, Finding, judge
from tests.fates.promises.lateness import judge_missed_runs


def _judge_expired_waits(evidence):
    return judge_missed_runs(evidence, {"wait-expired", "missed-by-rule", "wait-abandoned"})


JUDGES = (
    judge_limits,
    judge_refusals,
    judge_queues,
    judge_deadlines,
    _judge_expired_waits,
    judge_order,
    judge_skips,
    judge_idle_waits,
    judge_ended_waits,
    judge_survival,
    judge_reruns,
)


def judge_flow(evidence):
    """Return the findings of all judges. Those of pools and parents are numbered after the promises."""
    findings = judge(evidence) + [
        Finding(number, kind, evidence.setup, evidence.seed, text, *excuse)
        for number, each in enumerate(JUDGES, len(PROMISES))
        for kind, text, *excuse in each(evidence)
    ]
    return [replace(each, excuse=each.excuse or excuse_promise(evidence, each)) for each in findings]


def run_plan(plan):
    """Return the evidence and the findings of any plan. Excused findings are included."""
    if not any(isinstance(job, FlowJob) for job in plan.jobs):
        return basic.run_plan(plan)
    return basic.run_plan(plan, (FlowWorld, FlowSaboteur, judge_flow))


def check_seed(setup, seed):
    check_findings(setup, seed, run_plan(draw_plan(setup, seed))[1], flow=True)
