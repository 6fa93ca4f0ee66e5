"""A repair repeats no work unasked, and no child runs without its parent. No finding has an excuse."""

import re

from cronstable.api import CancelRun, Done, OccurrenceStatus, StartRun
from tests.daemons import DUE

WARNS_OF_REPEAT = re.compile("already succeeded|is running|not checked")


def judge_repairs(evidence):
    plan, (parent, *children) = evidence.plan, evidence.plan.jobs
    paid = _list_successes(evidence, parent.name)
    for job in plan.jobs:
        if len(runs := _list_successes(evidence, job.name)) > 1 and not _has_warned(evidence, job):
            yield "succeeded-twice", ", ".join(map(str, runs))
    for run in (run for run in evidence.runs if run.job in children):
        if any(each.end <= run.start for each in paid) != (run.job.after[0][1] == "success"):
            yield "parent-ignored", f"{run}"
    yield from _judge_retries(evidence, parent)
    for row in (row for row in evidence.shown if row.reason == "dismissed"):
        later = (run for run in evidence.runs if run.job.name == row.job and run.start > row.made)
        yield from (("dismissal-ignored", f"{run} follows {row}") for run in later if _is_the_work(run))
    is_given_up = plan.has_event("kill") or any(isinstance(each.command, CancelRun) for each in evidence.requests)
    if plan.state and not is_given_up:
        needed = (parent, *(job for job in children if job.after[0][1] == "success"))
        yield from (("never-done", job.name) for job in needed if not _list_successes(evidence, job.name))


def _is_the_work(run):
    return run.nominal == DUE and not run.is_partial


def _list_successes(evidence, name):
    return [run for run in evidence.runs if run.job.name == name and run.code == 0 and _is_the_work(run)]


def _has_warned(evidence, job):
    answers = [each.answer for each in evidence.requests if isinstance(each.answer, Done)]
    listed = (each for answer in answers for each in answer.reruns[1:] if each.job == job.name)
    is_named = not job.after and any(WARNS_OF_REPEAT.search(each.message or "") for each in answers)
    return is_named or any(each.status is OccurrenceStatus.SUCCESS for each in listed)


def _judge_retries(evidence, job):
    """A run without a time that succeeds while a retry is pending takes the place of that retry, or warns."""
    attempts = [run for run in evidence.runs if run.job.name == job.name and run.nominal == DUE]
    retries = {row.record.key.run_id for row in evidence.shown if row.record.key.trigger == "retry"}
    timeless = {run.id for run in evidence.runs if run.code == 0 and run.nominal is None and not run.is_partial}
    for request in (each for each in evidence.requests if isinstance(each.command, StartRun)):
        answer = request.answer
        is_idle = not any(run.start - 1 <= request.end and request.start <= run.end + 1 for run in attempts)
        if is_idle and isinstance(answer, Done) and answer.detail in timeless and not answer.message:
            later = (run for run in _list_successes(evidence, job.name) if run.start > request.end)
            yield from (("retry-ignored", f"{run} follows run {answer.detail}") for run in later if run.id in retries)
