"""Whatever strikes the first night of rare jobs, the second is whole. No finding has an excuse."""

from cronstable.api import Outcome
from cronstable.model.decision import OVERLAP_SKIPS
from tests.daemons import DUE
from tests.seeded.evidence import AMNESIA
from tests.seeded.plan import SECOND_NIGHT

SECOND = DUE + SECOND_NIGHT
CALM = 40
"""The seconds before the second night in which no event may last."""
PATIENCE = 50
"""The seconds that the work of the second night may take. A slot that nobody has watched costs 30."""
BY_OPERATOR = ("paused", "cancelled")


def holds(plan):
    return has_rare_jobs(plan) and not plan.maintenance


def has_rare_jobs(plan):
    """Return True for rare jobs that keep their names and times."""
    is_rare = all(job.extra == SECOND_NIGHT for job in plan.jobs)
    return is_rare and all(each.edit in ("", "command") for each in plan.events)


def judge_nights(evidence):
    """The first night is judged only if at most one event has struck it."""
    plan = evidence.plan
    assert evidence.healed < SECOND - CALM, "the events of the plan last too long"
    yield from judge_second_night(evidence)
    yield from _judge_overlap_skips(evidence)
    if len(plan.events) <= 1 and not plan.has_event(*AMNESIA):
        yield from _judge_children(evidence, get_first_night(plan))
        if plan.setup == "both":
            yield from _judge_first_night(evidence, get_first_night(plan))
            yield from _judge_alerts(evidence)


def get_first_night(plan):
    return DUE + plan.jobs[0].offset


def list_runs(evidence, name, night, machine=None):
    runs = (run for run in evidence.runs if (run.job.name, run.at) == (name, night))
    return [run for run in runs if machine in (None, run.life.node)]


def describe_rows(evidence, name, night):
    rows = (row for row in evidence.rows if row.job == name and row.at <= night <= row.until)
    return f"{name}: {'; '.join(map(str, rows)) or 'no row'}"


def _count_successes(evidence, name, night, machine=None):
    return sum(run.code == 0 and run.end <= SECOND + PATIENCE for run in list_runs(evidence, name, night, machine))


def _list_machines(plan, job):
    return plan.machines if job.policy == "EveryNode" else (None,)


def judge_second_night(evidence):
    """Once all is calm again, the next occurrence of every job runs exactly once, unless its keys stop it."""
    for job in evidence.plan.jobs:
        for machine in _list_machines(evidence.plan, job):
            count = _count_successes(evidence, job.name, SECOND, machine)
            if count != 1 and not (count == 0 and _is_held(evidence, job)):
                rows = describe_rows(evidence, job.name, SECOND)
                yield "second-night", f"{count} successes on {machine or 'any node'} of {rows}"


def _is_held(evidence, job):
    """Return True if the job has ``onlyIfLastSucceeded``, and the history has no success for a run of it."""
    rows = [row.record for row in evidence.rows if row.job == job.name and row.record.key.run_id]
    succeeded = {row.key.run_id for row in rows if row.outcome is Outcome.SUCCESS}
    return job.gated and any(row.key.run_id not in succeeded for row in rows)


def _judge_first_night(evidence, night):
    """With the stores of the production guide, the work is done once, or an alert or the operator accounts for it."""
    plan, jobs = evidence.plan, {job.name: job for job in evidence.plan.jobs}
    alerts = (each.record for each in evidence.messages if each.is_alert)
    warned = {each.key.job for each in alerts if each.outcome is not Outcome.SUCCESS}
    asked = {each.job for each in evidence.episodes if each.kind in ("pause", "cancel")}

    def is_accounted_for(job):
        return job.name in warned | asked or any(is_accounted_for(jobs[parent]) for parent, _ in job.after)

    # A node under a new name has no past, so it has missed nothing.
    for job in (job for job in plan.jobs if not (job.policy == "EveryNode" and plan.renames)):
        for machine in _list_machines(plan, job):
            runs = list_runs(evidence, job.name, night, machine)
            if len({run.attempt for run in runs}) < len(runs):
                yield "started-twice", ", ".join(map(str, runs))
            if _count_successes(evidence, job.name, night, machine) != 1 and not is_accounted_for(job):
                yield "first-night-in-silence", describe_rows(evidence, job.name, night)


def _judge_alerts(evidence):
    """The success of the second night ends each alert."""
    for job in evidence.plan.jobs:
        alerts = [each.event for each in evidence.messages if each.is_alert and each.record.key.job == job.name]
        has_succeeded = job.policy != "EveryNode" and _count_successes(evidence, job.name, SECOND)
        if has_succeeded and alerts and alerts[-1] != "alert:recovered":
            yield "alert-left-open", f"{job.name}: {alerts}"


def _judge_overlap_skips(evidence):
    """A skip that gives way to a run counts as asked for, so that run must be real."""
    for row in (row for row in evidence.rows if row.reason in OVERLAP_SKIPS):
        if not any(run.job.name == row.job and run.start <= row.made and row.at <= run.end for run in evidence.runs):
            yield "gave-way-to-nothing", f"{row}"


def _judge_children(evidence, night):
    """The child of a parent that is known to have succeeded runs once, or counts as missed."""
    known = {row.job for row in evidence.rows if row.at == night and row.record.outcome is Outcome.SUCCESS}
    for job in (job for job in evidence.plan.jobs if any(parent in known for parent, _ in job.after)):
        rows = (row for row in evidence.rows if (row.job, row.at) == (job.name, night))
        is_told = any(row.record.missed or row.record.interrupted or row.reason in BY_OPERATOR for row in rows)
        count = len(list_runs(evidence, job.name, night))
        if count > 1 or not (count or is_told):
            yield "child", f"{count} starts of {describe_rows(evidence, job.name, night)}"
