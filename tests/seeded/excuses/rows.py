"""Excuses for a wrong row, or a second fate."""

from tests.seeded.evidence import Run
from tests.seeded.excuses.missed import due_during_handover, written_by_fast_clock
from tests.seeded.excuses.spells import (
    NO_LOG,
    any_of,
    ended_without_state,
    is_covered,
    list_spells_without_state,
)
from tests.seeded.plan import TTL


def _get_time(fate):
    return fate.start if isinstance(fate, Run) else fate.made


def one_was_written_by_fast_clock(track, row, other):
    """Promise 6: such a row gives way to the real fate."""
    return any(written_by_fast_clock(track.evidence, each) for each in (row, other) if not isinstance(each, Run))


def started_after_step_back(track, row, other):
    """Promise 6: a clock that goes wrong cannot be told from one that is corrected, so the row gives way here too."""
    return isinstance(other, Run) and not other.claimed and other.clock_error < 0 and row.made < other.start


def one_is_unknown(track, row, other):
    """Where no store could tell whether an occurrence ran, the row says so. That contradicts no other fate."""
    evidence = track.evidence

    def was_hidden(fate, unknown):
        if not (evidence.has_shared_state or (evidence.has_state and fate.life.node == unknown.life.node)):
            return True
        if getattr(fate, "clock_error", 0):
            # The store files a run under the time that its daemon's clock showed.
            return True
        stored, asked = _get_time(fate), unknown.made
        spells = [each for life in (fate.life, unknown.life) for each in list_spells_without_state(evidence, life)]
        return is_covered(stored, min(asked, fate.life.end), spells) or is_covered(asked - 1, asked, spells)

    pairs = ((row, other), (other, row))
    return any(getattr(one, "reason", None) == "fate-unknown" and was_hidden(two, one) for one, two in pairs)


def decided_without_the_log(track, row, other):
    """A node that cannot reach the store decides a ``PreferLeader`` job itself, and the leader does not learn of it."""
    cut_off = (
        track.evidence.find_episodes(NO_LOG, _get_time(each) - TTL, _get_time(each), each.life.node)
        for each in (row, other)
        if not getattr(each, "claimed", False)
    )
    return track.elected and track.job.policy == "PreferLeader" and row.life is not other.life and any(cut_off)


def first_fate_was_forgotten(track, row, other):
    """Promise 8: a store that went back in time can decide again what it forgot. A new one can repeat a skip."""
    first, second = sorted(map(_get_time, (row, other)))
    rollbacks = track.evidence.find_episodes({"rollback"}, first, second)
    is_lost = not track.evidence.has_shared_state and bool(track.evidence.find_episodes({"new-store"}, first, second))
    is_same = is_lost and row.reason == getattr(other, "reason", None)
    return track.claimed and (is_same or any(each.end - each.amount <= first for each in rollbacks))


def skipped_after_unstored_start(track, row, other):
    """The next daemon cannot tell a downtime from a time in which its predecessor could not store its starts."""
    is_local = isinstance(other, Run) and not track.claimed and row.life is not other.life
    if not is_local:
        return False
    spells = list_spells_without_state(track.evidence, other.life)
    is_downtime = track.elected and row.reason == "downtime" and other.start < row.life.start
    is_cut_off = is_downtime and is_covered(other.start, row.made, spells)
    return is_cut_off or ended_without_state(track.evidence, other.life, other.start)


def uptime_was_never_stored(track, row):
    """Likewise, if the store was back for a moment between two of the predecessor's tries to reopen it."""
    lives = [life for life in track.lives if life.start < row.at < life.end and life is not row.life]
    is_local = row.reason == "downtime" and track.evidence.has_state and not track.claimed
    return is_local and any(ended_without_state(track.evidence, life, row.at) for life in lives)


def skipped_by_another_node(track, row, other):
    """Without claims, each node decides for itself. One that cannot run the job writes a row for its own skip."""
    reasons = ("no-quorum", "deadline-passed", "paused")
    skips = (each for each in (row, other) if getattr(each, "reason", None) in reasons)
    is_follower = any(not each.life.led(each.made - 1, each.made + 1) for each in skips)
    is_follower |= row.reason == "due-before-term" and not row.life.led(row.at - 1, row.at + 1)
    return track.is_best_effort and row.life is not other.life and is_follower


def handover_found_later(track, row):
    """Without claims, a handover leaves no row. A later leader may find the hole, and cannot know its cause."""
    return row.reason in ("downtime", "fate-unknown") and due_during_handover(track, row.at)


for_wrong_row = any_of(written_by_fast_clock)
for_wrong_reason = any_of(
    uptime_was_never_stored,
    handover_found_later,
)
for_second_fate = any_of(
    one_was_written_by_fast_clock,
    started_after_step_back,
    one_is_unknown,
    decided_without_the_log,
    first_fate_was_forgotten,
    skipped_after_unstored_start,
    skipped_by_another_node,
)
