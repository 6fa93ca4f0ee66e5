"""Failures are told, and retry sequences end."""

import logging
from itertools import pairwise

from cronstable.api import Outcome
from tests.seeded import excuses
from tests.seeded.evidence import show_time
from tests.seeded.plan import RENAMED

SPAWN_TIME = 1
"""The seconds from the admission of a run to the start of its process."""


def judge_reports(evidence):
    """Promise 4: every failure is told at least once, and a finished run does not look interrupted."""
    for track in evidence.tracks:
        runs = [run for run in track.runs if run.start <= evidence.last]
        for run in runs:
            yield from _judge_result(evidence, track, run)
        final = [run for run in runs if run.code and run.attempt == run.job.retries and run.job.alert]
        alerted = any(each.is_alert and each.job == track.job.name for each in evidence.messages)
        for run in () if alerted or _continues_an_alert(evidence, track.job.name) else final[-1:]:
            yield "alert-unreported", f"{run} failed, and no alert came"
    for (run_id, event), messages in evidence.told.items():
        for first, second in pairwise(messages):
            if run_id and not first.is_alert:
                text = f"{event} of run {run_id} at {show_time(first.at)} and {show_time(second.at)}"
                yield "told-twice", text, excuses.for_repeated_report(evidence, first, second)


def _continues_an_alert(evidence, name):
    """Return True if a renamed job has an alert from its former name that has not ended."""
    if not name.endswith(RENAMED):
        return False
    events = [each.event for each in evidence.messages if each.is_alert and each.job == name.removesuffix(RENAMED)]
    return bool(events) and events[-1] != "alert:recovered"


def _judge_result(evidence, track, run):
    told = evidence.told.get((run.id, "onFailure"))
    if run.code and not told:
        yield "failure-unreported", f"{run}", excuses.for_lost_report(evidence, run)
    # A cancellation can end a run in the very instant in which its daemon is killed.
    has_ended = run.end < run.life.end or any(
        row.record.outcome is Outcome.CANCELLED for row in track.rows_by_run[run.id]
    )
    cancels = evidence.find_episodes({"cancel"}, run.end - 3, run.end) if has_ended else ()
    is_cancelled = any(each.job == run.job.name for each in cancels)
    if run.code is None and run.life.killed and not (told or is_cancelled):
        yield "interruption-unreported", f"{run}", excuses.for_lost_interruption(evidence, run)
    if run.code is not None and {row.record.outcome for row in track.rows_by_run[run.id]} == {Outcome.UNKNOWN}:
        yield "looks-interrupted", f"{run} exited with {run.code}", excuses.for_lost_result(evidence, run)
    if run.code == 0 and told:
        text = f"{run} succeeded, but {told[0].life.node} reported it at {show_time(told[0].at)}"
        yield "false-failure", text, excuses.for_false_failure(evidence, run)


def judge_retries(evidence):
    """Promise 5: every retry sequence ends in a success, a cancellation or a reported permanent failure."""
    for track in evidence.tracks:
        for run in track.runs:
            if run.start <= evidence.last and run.code and run.at and (run.at, run.attempt + 1) not in track.attempts:
                yield from _judge_last_attempt(evidence, track, run)


def _list_manual_ends(track, run):
    """Return the permanent failures of the manual runs that had joined the sequence. Its last failure is reported."""
    joined = {each.id for each in track.runs if each.stands_for == run.at}
    return [each for each in track.given_up.get(None, ()) if each.record.key.run_id in joined]


def _judge_last_attempt(evidence, track, run):
    # A `PreferLeader` occurrence may run on several nodes, each with a sequence of its own.
    reports = [
        each for each in (*track.given_up.get(run.at, ()), *_list_manual_ends(track, run)) if each.at >= run.start
    ]
    told = min(reports, key=lambda each: each.record.key.run_id != run.id, default=None)
    has_retries_left = run.attempt < run.job.retries
    next_start = next((other.start for other in track.runs if other.start > run.end), evidence.end)
    for cancel in evidence.find_episodes({"cancel"}, run.end, next_start) if has_retries_left and not told else ():
        lines = (text for life in evidence.lives for text in life.list_lines(logging.INFO, cancel.start, cancel.end))
        if f"job {run.job.name}: retry {run.attempt + 1} will not be made (cancelled)" in lines:
            return
    # A failure without retries that was not told at all is a finding of promise 4.
    if not told and (has_retries_left or (run.id, "onFailure") in evidence.told):
        text = f"{run} failed, and neither a retry nor onPermanentFailure followed"
        yield "retry-unreported", text, excuses.for_open_sequence(track, run)
    # A job has one sequence at a time, which ends when the next occurrence starts.
    if told and has_retries_left and not any(each.start <= told.at + SPAWN_TIME for each in track.list_newer(run)):
        text = f"{run} failed with retries left, and was given up at {show_time(told.at)}"
        yield "retry-dropped", text, excuses.for_short_sequence(track, run, told)
