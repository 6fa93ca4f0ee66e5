"""Compares what really ran with the rules of the nights. No finding has an excuse."""

from cronstable.api import Outcome
from cronstable.model.decision import OVERLAP_SKIPS
from tests.audits import find_series
from tests.daemons import DUE
from tests.fates.evidence import AMNESIA
from tests.fates.nights.plan import NIGHTS
from tests.fates.plan import SETUPS

FIRST, SECOND = (DUE + night for night in NIGHTS)
BY_OPERATOR = ("paused", "cancelled")


def judge(plan, evidence):
    """Return the findings as texts. The first night is judged only if one fault has struck it."""
    findings = [*_judge_second_night(plan, evidence), *_judge_overlap_skips(evidence)]
    if len(plan.faults) == 1 and plan.faults[0].kind not in AMNESIA:
        findings += _judge_children(plan, evidence)
        if SETUPS[plan.setup].state == "shared" and SETUPS[plan.setup].election == "claims":
            findings += [*_judge_first_night(plan, evidence), *_judge_alerts(plan, evidence)]
    return findings


def judge_audit(plan, evidence, account):
    """The audit counts nothing as done that has not succeeded. With a shared store, it is also complete.

    A success whose result was lost counts as work that may have run.
    """
    is_whole = SETUPS[plan.setup].state == "shared" and not any(fault.kind in AMNESIA for fault in plan.faults)
    for (name, node), (_, history) in account.items():
        for night in (FIRST, SECOND):
            series = find_series(history, night)
            runs = [run for run in _list_runs(evidence, name, night) if node in (None, run.life.hostname)]
            has_succeeded, is_done = (
                any(run.code == 0 for run in runs),
                series is not None and series.standing == "done",
            )
            if is_done and not has_succeeded:
                yield f"audit-says-done: {name}: {_describe_rows(evidence, name, night)}"
            elif is_whole and series is None and (runs or (node is None and not _is_unseen(plan, history, night))):
                yield f"audit-forgets: {name}: {_describe_rows(evidence, name, night)}"
            elif is_whole and has_succeeded and not (is_done or series.may_have_run):
                yield f"audit-says-{series.cause}: {name}: {_describe_rows(evidence, name, night)}"


def _is_unseen(plan, history, night):
    """Without claims, a handover leaves no row. The account of a job that is minutes old begins with its first row."""
    is_before_rows = all((row.key.scheduled_at or SECOND) > night for row in history.rows)
    return SETUPS[plan.setup].election == "lease" and night == FIRST and is_before_rows


def _list_runs(evidence, name, night, machine=None):
    runs = (run for run in evidence.runs if (run.job.name, run.at) == (name, night))
    return [run for run in runs if machine in (None, run.life.node)]


def _count_successes(evidence, name, night, machine=None):
    return sum(run.code == 0 for run in _list_runs(evidence, name, night, machine))


def _describe_rows(evidence, name, night):
    return "; ".join(str(row) for row in evidence.rows if row.job == name and row.at <= night <= row.until) or "no row"


def _judge_second_night(plan, evidence):
    """Once all is calm again, the next occurrence of every job runs exactly once, unless its keys hold it back."""
    for job in plan.jobs:
        for machine in plan.machines if job.is_local else (None,):
            count = _count_successes(evidence, job.name, SECOND, machine)
            if count != 1 and not (count == 0 and _is_held_back(evidence, job)):
                rows = _describe_rows(evidence, job.name, SECOND)
                yield f"second-night: {job.name} succeeded {count} times on {machine or 'any node'}: {rows}"


def _is_held_back(evidence, job):
    """Return True if the job has ``onlyIfLastSucceeded``, and the history has no success for a run of it."""
    rows = [row.record for row in evidence.rows if row.job == job.name and row.record.key.run_id]
    succeeded = {row.key.run_id for row in rows if row.outcome is Outcome.SUCCESS}
    return job.gated and any(row.key.run_id not in succeeded for row in rows)


def _judge_first_night(plan, evidence):
    """With the stores of the production guide, the work is done once, or a message or the operator accounts for it."""
    jobs = {job.name: job for job in plan.jobs}
    warned = {each.record.key.job for each in evidence.messages if each.record.outcome is not Outcome.SUCCESS}
    asked = {each.job for each in evidence.episodes if each.kind in ("pause", "cancel")}

    def is_accounted_for(job):
        return job.name in warned | asked or (job.parent and is_accounted_for(jobs[job.parent]))

    # A node under a new name has no past, so it has missed nothing.
    for job in (job for job in plan.jobs if not (job.is_local and SETUPS[plan.setup].renames)):
        for machine in plan.machines if job.is_local else (None,):
            runs = _list_runs(evidence, job.name, FIRST, machine)
            if len({run.attempt for run in runs}) < len(runs):
                yield f"started-twice: {', '.join(map(str, runs))}"
            if _count_successes(evidence, job.name, FIRST, machine) != 1 and not is_accounted_for(job):
                yield f"first-night-in-silence: {job.name}: {_describe_rows(evidence, job.name, FIRST)}"


def _judge_alerts(plan, evidence):
    """The success of the second night ends each alert."""
    for job in (job for job in plan.jobs if not job.is_local and _count_successes(evidence, job.name, SECOND)):
        alerts = [each.event for each in evidence.messages if each.is_alert and each.record.key.job == job.name]
        if alerts and alerts[-1] != "alert:recovered":
            yield f"alert-left-open: {job.name}: {alerts}"


def _judge_overlap_skips(evidence):
    """A skip that gives way to a run counts as asked for, so that run must be real."""
    for row in (row for row in evidence.rows if row.reason in OVERLAP_SKIPS):
        if not any(run.job.name == row.job and run.start <= row.made and row.at <= run.end for run in evidence.runs):
            yield f"gave-way-to-nothing: {row}"


def _judge_children(plan, evidence):
    """The child of a parent that is known to have succeeded runs once, or counts as missed."""
    known = {(row.job, row.at) for row in evidence.rows if row.record.outcome is Outcome.SUCCESS}
    for job in (job for job in plan.jobs if (job.parent, FIRST) in known):
        rows = (row for row in evidence.rows if (row.job, row.at) == (job.name, FIRST))
        is_told = any(row.record.missed or row.record.interrupted or row.reason in BY_OPERATOR for row in rows)
        count = len(_list_runs(evidence, job.name, FIRST))
        if count > 1 or not (count or is_told):
            yield f"child: {job.name} started {count} times: {_describe_rows(evidence, job.name, FIRST)}"
