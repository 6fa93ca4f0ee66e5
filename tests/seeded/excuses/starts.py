"""Excuses for a second start."""

from tests.seeded.excuses.spells import NO_LOG, any_of, ended_without_state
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


for_second_start = any_of(
    prefer_leader_without_store,
    rollback_forgot_the_claim,
    start_was_never_stored,
)
