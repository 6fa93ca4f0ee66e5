"""Excuses for a lost row or report."""

import logging

from cronstable.engine.reporting.outbox import SAVE_DELAY
from tests.seeded.evidence import STATE_FAULTS, Run, get_machine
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


def claim_fell_into_a_hole(evidence, run):
    """A missing record may have closed any claim. A rollback left one before a leader could judge the killed run."""
    until = run.life.end + 4 * TTL
    lines = (text for life in evidence.lives for text in life.list_lines(logging.WARNING, run.life.end, until))
    has_hole = any("of the claim log is missing" in text for text in lines)
    is_rolled_back = bool(evidence.find_episodes({"rollback"}, run.start, until))
    return run.life.killed and has_hole and is_rolled_back and ended_without_state(evidence, run.life, run.start)


def success_died_before_its_entry(evidence, run):
    """A success closes its claim without waiting for a local store. That store was away, and a kill came at once."""
    is_local = evidence.has_state and not evidence.has_shared_state
    is_killed = run.life.killed and run.end <= run.life.end <= run.end + SAVE_DELAY
    is_away = bool(evidence.find_episodes(STATE_FAULTS, run.end, run.end, run.life.node))
    return is_local and run.code == 0 and is_killed and is_away


def result_was_never_stored(evidence, run):
    """A daemon ended before it could write the result of a run to any store."""
    is_unlogged = not run.claimed or ended_without_log(evidence, run.life, run.end)
    return is_unlogged and ended_without_state(evidence, run.life, run.end)


def rollback_forgot_the_result(evidence, run):
    """Promise 8: the claim log was the only store, and it went back to between the claim and the end of the run."""
    rollbacks = evidence.find_episodes({"rollback"}, run.start, evidence.end)
    forgot = any(run.start - WRITE_TIME <= each.end - each.amount <= run.end + WRITE_TIME for each in rollbacks)
    return run.claimed and not evidence.has_shared_state and forgot


def _ended_without_receiver(evidence, life, since, delay):
    """Return True if a daemon ended before it could deliver. ``delay`` is the longest time between two tries."""
    spells = [(start, end + delay) for start, end in list_spells(evidence, life, {"receiver"})]
    return is_covered(since, life.end, spells + list_spells(evidence, life, {"freeze"}))


def report_had_nowhere_to_go(evidence, run):
    """A daemon ended before it could give a report to the receiver, or to a store that knows of the run."""
    return died_with_the_only_copy(evidence, run) and _ended_without_receiver(evidence, run.life, run.end, 30)


def report_was_lost_with_the_log(evidence, run):
    """The claim log keeps an undelivered report. Its daemon had ended, and the log was lost before a successor led."""
    life = run.life
    losses = (each.end for each in evidence.find_losses(run.end) if each.end >= life.end)
    leading = [at for other in evidence.lives for at, leads, _ in other.samples if leads and at > life.end]
    is_unread = any(not leading or lost < min(leading) + TTL for lost in losses)
    return is_unread and _ended_without_receiver(evidence, life, run.end, 30)


def reporter_was_removed(evidence, run):
    """A job that is removed takes its reporters with it. Its daemon ended before it could deliver."""
    successors = [life for life in evidence.lives if life.end > run.life.end]
    is_removed = any(
        run.job.name not in jobs
        for life in successors
        for jobs in life.get_configs(run.end, max(life.start, run.life.end) + 2 * TTL)
    )
    return is_removed and _ended_without_receiver(evidence, run.life, run.end, 30)


def interrupted_job_was_removed(evidence, run):
    """The daemon that found the interruption started without the job, so it had no reporter. It wrote the row."""
    finders = [row.life for row in evidence.rows if row.record.key.run_id == run.id and row.record.interrupted]
    return bool(finders) and all(run.job.name not in life.configs[0][1] for life in finders)


def outlived_its_daemon(evidence, run):
    """Only a parent learns an exit code. The end of a process that the next daemon adopts is reported as unknown."""
    return run.life.killed and run.code is not None and run.end > run.life.end


def silent_when_judged(evidence, run):
    """A node that is frozen or cut off for long cannot be told from a dead one. Its result replaces the row later."""
    report = evidence.told[run.id, "onFailure"][0]
    kinds = NO_LOG if run.claimed else {*NO_LOG, *STATE_FAULTS}
    is_touched = bool(evidence.find_episodes(kinds, run.start, min(report.at, run.end + 2), run.life.node))
    return is_touched and evidence.measure_longest(kinds, run.start, report.at, run.life.node) >= BRIDGED


def alert_died_with_its_node(evidence, cause):
    """An alert lives in the state store. The daemon ended before it could deliver the alert or write it there."""
    at = cause.end if isinstance(cause, Run) else cause.made
    return ended_without_state(evidence, cause.life, at) and _ended_without_receiver(evidence, cause.life, at, 300)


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


def rollback_restored_the_report(evidence, first, second):
    """Promise 4 is "at least once". The log went back to a time at which it listed the report as undelivered."""
    rollbacks = evidence.find_episodes({"rollback"}, first.at, second.at)
    return any(first.record.finished_at <= each.end - each.amount <= first.at + WRITE_TIME for each in rollbacks)


def retry_ended_only_locally(evidence, first, second):
    """Promise 4 is "at least once". A restarted leader ended a retry of its local store, and soon stopped leading.

    It had not yet inherited the copy in the claim log, so the next leader ends that one.
    """
    is_local = evidence.has_state and not evidence.has_shared_state and first.life is not second.life
    is_restored = first.record.node == first.life.hostname and first.record.finished_at < first.life.start
    has_left = not first.life.led(first.at, first.at + TTL + 2)
    return is_local and first.event == "onPermanentFailure" and is_restored and has_left


def reporter_left_before_the_owner_returned(evidence, first, second):
    """Promise 4 is "at least once". A leader gave up the retry of a node that was cut off, and then stopped leading.

    Without a shared state store, only that leader could have told the node that the failure was reported. The same
    holds for a run that failed during its node's stop, because only a leader sees its entries in the log.
    """
    owner = get_machine(first.record.node or first.life.node)
    was_stopping = any(x.node == owner and x.stopping <= first.record.finished_at <= x.end for x in evidence.lives)
    was_cut_off = bool(evidence.find_episodes(NO_LOG, first.at, first.at, owner))
    was_away = owner != first.life.node and (was_stopping or was_cut_off)
    has_left = first.life is not second.life and not first.life.led(first.at, second.at)
    return not evidence.has_shared_state and first.event == "onPermanentFailure" and was_away and has_left


def owner_never_heard_of_its_entry(evidence, first, second):
    """Promise 4 is "at least once". The log took a retry, and the answer was lost as its node was cut off.

    A leader gave the retry up. The node cannot know that on its return, so it reports the failure too.
    """
    life, since = second.life, first.record.finished_at
    is_owner = life is not first.life and life.hostname == first.record.node
    last = [each.at for each in evidence.appends if each.life is life and since <= each.at <= first.at][-1:]
    is_unanswered = any(evidence.find_episodes(NO_LOG, at, at + 0.01, life.node) for at in last)
    return not evidence.has_shared_state and first.event == "onPermanentFailure" and is_owner and is_unanswered


def ended_on_both_sides(evidence, first, second):
    """Promise 4 is "at least once". A ``PreferLeader`` job runs on a cut-off node too, and that run ends its retry.

    The node could not ask the state store whether the leader had reported it.
    """
    life, name = second.life, second.record.key.job
    runs = (run for run in evidence.runs if run.life is life and run.job.name == name and not run.claimed)
    since = first.record.finished_at
    has_newer = any(run.job.policy == "PreferLeader" and since < run.start <= second.at for run in runs)
    is_blind = is_covered(first.at, second.at, list_spells(evidence, life, STATE_FAULTS))
    return life is not first.life and first.event == "onPermanentFailure" and has_newer and is_blind


def killed_between_report_and_record(evidence, first, second):
    """Promise 4 is "at least once". A newer run ended a retry, and the daemon was killed before it could store that.

    One successor delivered the report that it had left, and another found the retry.
    """
    record = first.record
    runs = (run for run in evidence.runs if (run.job.name, run.life.hostname) == (record.key.job, record.node))
    newer = next((run for run in runs if run.start > record.finished_at), None)
    is_killed = newer is not None and newer.life.killed and newer.life.end <= min(first.at, newer.start + WRITE_TIME)
    return first.event == "onPermanentFailure" and first.life is not second.life and is_killed


for_lost_run = any_of(died_with_the_only_copy, claim_fell_into_a_hole, success_died_before_its_entry)
for_lost_interruption = any_of(died_with_the_only_copy, claim_fell_into_a_hole, interrupted_job_was_removed)
for_lost_report = any_of(report_had_nowhere_to_go, report_was_lost_with_the_log, reporter_was_removed)
for_lost_result = any_of(outlived_its_daemon, result_was_never_stored)
for_false_failure = any_of(outlived_its_daemon, result_was_never_stored, silent_when_judged, rollback_forgot_the_result)
for_lost_alert = any_of(alert_died_with_its_node)
for_repeated_report = any_of(
    result_follows_interruption,
    repeat_after_fault,
    rollback_restored_the_report,
    retry_ended_only_locally,
    reporter_left_before_the_owner_returned,
    owner_never_heard_of_its_entry,
    ended_on_both_sides,
    killed_between_report_and_record,
)
