"""Excuses for a lost row or report."""

from tests.seeded.evidence import STATE_FAULTS
from tests.seeded.excuses.spells import (
    BRIDGED,
    NO_LOG,
    REOPEN_TIME,
    WRITE_TIME,
    any_of,
    ended_without_log,
    ended_without_state,
    is_covered,
    list_spells,
)
from tests.seeded.plan import TTL


def died_with_the_only_copy(evidence, run):
    """A daemon ended before a state store had heard of a run that had no claim, or whose claim the log lost."""
    is_unlogged = not run.claimed or evidence.has_forgotten(run.start)
    return is_unlogged and ended_without_state(evidence, run.life, run.start)


def result_was_never_stored(evidence, run):
    """A daemon ended before it could write the result of a run to any store."""
    is_unlogged = not run.claimed or ended_without_log(evidence, run.life, run.end)
    return is_unlogged and ended_without_state(evidence, run.life, run.end)


def _ended_without_receiver(evidence, life, since, delay):
    """Return True if a daemon ended before it could deliver. ``delay`` is the longest time between two tries."""
    spells = [(start, end + delay) for start, end in list_spells(evidence, life, {"receiver"})]
    return is_covered(since, life.end, spells + list_spells(evidence, life, {"freeze"}))


def report_had_nowhere_to_go(evidence, run):
    """A daemon ended before it could give a report to the receiver, or to a store that knows of the run."""
    return died_with_the_only_copy(evidence, run) and _ended_without_receiver(evidence, run.life, run.end, 30)


def reporter_was_removed(evidence, run):
    """A job that is removed takes its reporters with it. Its daemon ended before it could deliver."""
    successors = [life for life in evidence.lives if life.end > run.life.end]
    is_removed = any(
        run.job.name not in jobs
        for life in successors
        for jobs in life.get_configs(run.end, max(life.start, run.life.end) + 2 * TTL)
    )
    return is_removed and _ended_without_receiver(evidence, run.life, run.end, 30)


def outlived_its_daemon(evidence, run):
    """Only a parent learns an exit code. The end of a process that the next daemon adopts is reported as unknown."""
    return run.life.killed and run.code is not None and run.end > run.life.end


def silent_when_judged(evidence, run):
    """A node that is frozen or cut off for long cannot be told from a dead one. Its result replaces the row later."""
    report = evidence.told[run.id, "onFailure"][0]
    kinds = NO_LOG if run.claimed else {*NO_LOG, *STATE_FAULTS}
    is_touched = bool(evidence.find_episodes(kinds, run.start, min(report.at, run.end + 2), run.life.node))
    return is_touched and evidence.measure_longest(kinds, run.start, report.at, run.life.node) >= BRIDGED


def result_follows_interruption(evidence, first, second):
    """A node that was only cut off returns with the result of a run that was reported as interrupted."""
    return first.record.interrupted != second.record.interrupted


def repeat_after_fault(evidence, first, second):
    """Promise 4 is "at least once". Another daemon repeats a report if it could not learn of the first delivery.

    The first sender died, no store kept its word, or the second sender was frozen with the report in its hands.
    """
    life, at, find = first.life, first.at, evidence.find_episodes
    is_unstored = bool(find({*NO_LOG, *STATE_FAULTS}, at - REOPEN_TIME, at + 2, life.node))
    is_late = first.record.interrupted and life.stopping <= at
    is_unheard = evidence.has_forgotten(at, second.at) or bool(find({"freeze"}, at, at, second.life.node))
    return life is not second.life and (is_unstored or is_unheard or is_late or life.end <= at + 2)


def killed_between_report_and_record(evidence, first, second):
    """Promise 4 is "at least once". A newer run ended a retry, and the daemon was killed before it could store that.

    One successor delivered the report that it had left, and another found the retry.
    """
    record = first.record
    runs = (run for run in evidence.runs if (run.job.name, run.life.hostname) == (record.key.job, record.node))
    newer = next((run for run in runs if run.start > record.finished_at), None)
    is_killed = newer is not None and newer.life.killed and newer.life.end <= min(first.at, newer.start + WRITE_TIME)
    return first.event == "onPermanentFailure" and first.life is not second.life and is_killed


for_lost_run = any_of(
    died_with_the_only_copy,
)
for_lost_interruption = any_of(
    died_with_the_only_copy,
)
for_lost_report = any_of(report_had_nowhere_to_go, reporter_was_removed)
for_lost_result = any_of(outlived_its_daemon, result_was_never_stored)
for_false_failure = any_of(
    outlived_its_daemon,
    result_was_never_stored,
    silent_when_judged,
)
for_repeated_report = any_of(
    result_follows_interruption,
    repeat_after_fault,
    killed_between_report_and_record,
)
