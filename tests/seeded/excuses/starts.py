"""Excuses for a second start."""

from itertools import pairwise

from tests.seeded.excuses.spells import NO_LOG, any_of, ended_without_state, is_covered, list_spells_without_state
from tests.seeded.plan import TTL


def prefer_leader_without_store(evidence, first, second):
    """A ``PreferLeader`` job starts without a claim on each node that cannot reach the store."""
    unclaimed = (run for run in (first, second) if not run.claimed)
    cut_off = any(evidence.find_episodes(NO_LOG, run.start - TTL, run.start, run.life.node) for run in unclaimed)
    return (
        evidence.is_elected(first.job)
        and first.job.policy == "PreferLeader"
        and first.life is not second.life
        and cut_off
    )


def rollback_forgot_the_claim(evidence, first, second):
    """Promise 8: a store that went back in time can repeat what it forgot."""
    rollbacks = evidence.find_episodes({"rollback"}, first.start - 1, second.start)
    return first.claimed and any(each.end - each.amount <= first.start for each in rollbacks)


def early_start_on_lost_log(evidence, first, second):
    """A new log cannot know that a fast clock had started an occurrence that was still to come."""
    losses = evidence.find_episodes({"new-store"}, first.start, second.start)
    return first.claimed and first.life is not second.life and any(each.end < first.at for each in losses)


def start_was_never_stored(evidence, first, second):
    """Without a claim, only the state store remembers a start. The daemon ended before it could write there.

    A start on time does not wait for the store, and nor does a retry by default. A catch-up does, so it has no excuse.
    """
    is_local = not evidence.is_claimed(first.job) and first.life is not second.life
    is_repeat = (
        (second.catch_up and not first.catch_up)
        or second.attempt > 0
        or bool(evidence.find_episodes({"clock"}, first.start, second.start, first.life.node))
    )
    return is_local and is_repeat and ended_without_state(evidence, first.life, first.start)


def start_was_not_stored_yet(evidence, first, second):
    """Likewise, if the first daemon lives, but was cut off from the store until a new daemon led and caught up."""
    is_best_effort = evidence.is_elected(first.job) and not evidence.is_claimed(first.job)
    is_repeat = second.catch_up and not first.catch_up and first.start < second.life.start
    is_cut_off = is_covered(first.start, second.start, list_spells_without_state(evidence, first.life))
    return is_best_effort and is_repeat and is_cut_off


def both_stores_lack_the_start(evidence, first, second):
    """The log was lost, and the leader before it could store the start. Both stores look as if it had died earlier."""
    is_lost = first.claimed and bool(evidence.find_episodes({"new-store"}, first.start, second.start))
    is_repeat = first.life is not second.life and (second.catch_up or second.attempt > 0) and evidence.has_state
    return is_lost and is_repeat and ended_without_state(evidence, first.life, first.start)


def early_start_was_unreadable(evidence, first, second):
    """Only the state store knows that an occurrence has started. The next daemon could not read it.

    By that daemon's clock, the occurrence was still to come: the first clock was fast, or the second was slow.
    """
    life = second.life
    error = sum(each.amount for each in evidence.find_episodes({"clock"}, life.start, life.start, life.node))
    is_ahead = first.start < first.at or (not second.catch_up and life.start + error < first.at <= life.start)
    is_early = not evidence.is_claimed(first.job) and first.life is not life and is_ahead
    return is_early and is_covered(life.start, second.start, list_spells_without_state(evidence, life))


def early_start_by_former_leader(evidence, first, second):
    """Without claims, a leader does not ask what its predecessor started. Their clocks differed.

    A ``PreferLeader`` job runs when in doubt, so it is also repeated if a slow clock is corrected after the takeover.
    """
    is_best_effort = evidence.is_elected(first.job) and not evidence.is_claimed(first.job)
    clocks = evidence.find_episodes({"clock"}, first.start, first.start, second.life.node)
    was_slow = second.job.policy == "PreferLeader" and any(each.amount < 0 for each in clocks)
    is_on_time = not (second.catch_up or second.attempt) and (first.clock_error > second.clock_error or was_slow)
    return is_best_effort and is_on_time and first.life.node != second.life.node


def early_start_had_its_own_retry(evidence, first, second):
    """An occurrence that a new leader repeats after an early start is retried again, once for each of its starts."""
    same = [run for run in evidence.runs if (run.job.name, run.at) == (second.job.name, second.at)]
    starts = [run for run in same if not run.attempt and run.start < second.start]
    is_repeated = any(early_start_by_former_leader(evidence, *pair) for pair in pairwise(starts))
    return second.attempt > 0 and is_repeated and sum(run.attempt == second.attempt for run in same) <= len(starts)


for_second_start = any_of(
    prefer_leader_without_store,
    rollback_forgot_the_claim,
    early_start_on_lost_log,
    start_was_never_stored,
    start_was_not_stored_yet,
    both_stores_lack_the_start,
    early_start_was_unreadable,
    early_start_by_former_leader,
    early_start_had_its_own_retry,
)
