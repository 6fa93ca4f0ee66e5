"""Excuses for no fate, no catch-up, or a start that is too late."""

from itertools import pairwise

from tests.seeded.evidence import LOG_FAULTS, STATE_FAULTS, is_due
from tests.seeded.excuses.spells import (
    NO_LOG,
    NOTICE_TIME,
    any_of,
    ended_without_state,
    is_covered,
    list_spells,
    list_spells_without_state,
)
from tests.seeded.plan import TTL, WINDOW


def _had_steady_leader(track, at):
    """Return True if a daemon had the job, and led with a right clock, from shortly before to shortly after a time."""
    return any(
        life.led(at - 1, at + 1)
        and track.evidence.is_well(life, at - 1, at + 1, apart_from=STATE_FAULTS - LOG_FAULTS)
        and all(is_due(jobs, track.job.name, at) for jobs in life.get_configs(at - 1, at + 1))
        for life in track.lives
    )


def written_by_fast_clock(evidence, row):
    """Promise 6: what a fast clock wrote about times to come must not keep them from running."""
    fast = evidence.find_episodes({"clock"}, row.made - 1, row.made, row.life.node)
    return row.until > row.made and any(each.amount > 0 for each in fast)


def node_down_without_state(track, at):
    """Rows outlive a node only with a state store. Nothing else knows the ``EveryNode`` jobs of a dead node."""
    evidence = track.evidence

    def saw(life):
        spells = [(start, end + 1) for start, end in list_spells(evidence, life, {"freeze", "clock"})]
        return life.start < at - 1 and not is_covered(at, min(life.end, life.stopping), spells)

    return not evidence.has_state and not track.claimed and not any(map(saw, track.lives))


def lost_log_without_state(track, at):
    """Without a shared store, a new log and new daemons cannot know that the job existed before them."""
    begins = track.evidence.find_new_logs(at - 2 * TTL, track.evidence.end)
    leaders = ([life for life in track.lives if life.led(begin + TTL, begin + 2 * TTL)] for begin in begins)
    is_lost = any(all(life.start >= at for life in lives) for lives in leaders)
    return not track.evidence.has_shared_state and track.claimed and is_lost


def passed_by_fast_clock(track, at):
    """A clock that is less than a minute ahead is believed. For its leader, the window ends earlier."""
    rows = track.get_skips(at) if track.job.on_missed == "skip" else ()
    return any(
        0 < clock.amount <= 60 and at + WINDOW <= min(row.made, clock.end) + clock.amount + 1
        for row in rows
        for clock in track.evidence.find_episodes({"clock"}, at - 60, row.made, row.life.node)
    )


def crowded_out_by_fast_clock(track, at):
    """A clock that no store contradicts is believed. ``onMissed`` picks the newest times that it passes.

    A store contradicts no clock that is less than a minute ahead.
    """
    evidence = track.evidence

    def is_believed(row):
        clocks = evidence.find_episodes({"clock"}, row.made - 1, row.made, row.life.node)
        is_near = track.job.on_missed != "skip" and all(each.amount <= 60 for each in clocks)
        return not track.claimed or is_near or evidence.find_episodes({"store-clock"}, row.made - 1, row.made)

    # An earlier backlog gives way in the same step.
    steps = {(row.life, row.made) for row in track.get_skips(at)}
    rows = [row for row in track.skips if (row.life, row.made) in steps and written_by_fast_clock(evidence, row)]
    return any(map(is_believed, rows))


def loaded_by_fast_clock_without_state(track, at):
    """Without a state store, nothing tells a corrected clock from one that has gone back to before the job existed."""
    loads = track.list_fast_loads(at)
    # After a step back of up to 10 s, jobs wait for the clock. An earlier daemon may have started those times.
    is_unnoticed = any(at <= min(life.end, clock.end + 1) or clock.amount <= 10 for life, clock in loads)
    is_unnoticed |= bool(loads) and bool(track.evidence.find_episodes({"clock"}, at - 1, at, track.node))
    return not track.evidence.has_state and not track.claimed and is_unnoticed


def new_name_began_under_wrong_clock(track, at):
    """A node under a new name has no records of its own jobs. Its clock was wrong from its start until after ``at``.

    If its daemon ended before the correction, the next one counts from its own start.
    """
    evidence = track.evidence
    firsts = {life.hostname: life for life in reversed(evidence.lives)}.values()
    new = (life for life in firsts if life.node == track.node and life.hostname != life.node and life.start <= at)
    clocks = (each for life in new for each in evidence.find_episodes({"clock"}, life.start, life.start, life.node))
    seen = (
        min((max(each.end, life.start) for life in track.lives if life.end > each.end), default=each.end)
        for each in clocks
    )
    return any(at <= until for until in seen)


def added_by_believed_clock(track, at):
    """A clock that is less than a minute ahead is believed. A new job counts from the time that it shows."""
    name = track.job.name
    lives = [life for life in track.lives if not track.claimed or any(leads for _, leads, _ in life.samples)]
    return any(
        clock.amount <= 60
        and not any(
            is_due(jobs, name, at) for life in lives for jobs in life.get_configs(clock.start - 1, clock.start - 0.01)
        )
        for _, clock in track.list_fast_loads(at)
    )


def edit_dated_by_wrong_clock(track, at):
    """Without claims, one clock dates an edit of a job. It was slow at the edit, or fast then and at the daemon's end.

    A later daemon cannot know by how much it was fast. The job counts from when that daemon sees the right time.
    """
    evidence, name = track.evidence, track.job.name
    loads = [(life, loaded, is_due(jobs, name, at)) for life in track.lives for loaded, jobs in life.configs]
    for (_, _, before), (life, loaded, after) in () if track.claimed else pairwise(loads):
        clocks = evidence.find_episodes({"clock"}, loaded, loaded, life.node) if before != after else []
        if loaded + sum(min(0, each.amount) for each in clocks) <= at <= loaded:
            return True
        last = evidence.find_episodes({"clock"}, life.end - NOTICE_TIME, life.end, life.node)
        fast = (each for each in last if each.amount > 0 and any(clock.amount > 0 for clock in clocks))
        starts = (max(each.end, min(x.start for x in track.lives if x.end > each.end + NOTICE_TIME)) for each in fast)
        if any(loaded <= at <= start + 1 for start in starts):
            return True
    return False


def skip_died_with_its_leader(track, at):
    """Without claims, only the state store knows of a skip. Its leader could not store it, and a follower took over."""
    is_skipped = track.may_be_paused(at) or track.job.forbid or track.job.gated
    leaders = (life for life in track.lives if life.led(at - 1, at))
    return (
        track.is_best_effort and is_skipped and any(ended_without_state(track.evidence, life, at) for life in leaders)
    )


def withdrawn_before_any_claim(track, at):
    """The log keeps only a hash of a job. It took no claim before the edit, and its next leader never had the job."""
    evidence = track.evidence
    # A leader sees a rollback at its next renewal, and then waits for the missing records.
    is_reading = bool(evidence.find_episodes({"rollback"}, at - TTL, at))
    is_reading &= not any(not each.refused and at <= each.at <= at + 1 for each in evidence.appends)
    if not track.claimed or not (is_reading or evidence.find_episodes({"full", "no-room", *NO_LOG}, at, at + 1)):
        return False
    writer = next((each for each in evidence.appends if not each.refused and each.at > at + 1), None)
    later = next((run for run in evidence.runs if run.claimed and not run.attempt and (run.at or 0) > at), None)
    if later is None:
        return False
    name = track.job.name
    is_gone = not any(is_due(jobs, name, at) for jobs in later.life.get_configs(later.start, later.start))
    knew = later.life.start < at and all(is_due(jobs, name, at) for jobs in later.life.get_configs(at - 1, at))
    others_led = any(
        leads and at < when < later.start
        for life in track.lives
        if life is not later.life
        for when, leads, _ in life.samples
        if when > at + TTL
    )
    return is_gone and (not knew or (writer is not None and writer.life is not later.life) or others_led)


def withdrawn_before_state_returned(track, at):
    """Only a store tells what a downtime has missed. The job was gone before any daemon could ask.

    A daemon whose clock is still before the occurrence has no reason to ask. With claims, only an instant stop counts.
    With an election and no claims, only a leader asks.
    """

    def list_blind_spells(life):
        clocks = track.evidence.find_episodes({"clock"}, max(life.start, at), max(life.start, at), life.node)
        slow = [(each.start, each.end + NOTICE_TIME) for each in clocks if each.end + each.amount < at]
        return slow if life.start < at else slow + list_spells_without_state(track.evidence, life)

    def could_ask(life):
        start, end = max(life.start, at), min(gone, life.stopping, life.end)
        if track.is_best_effort and not any(leads and start <= when <= end for when, leads, _ in life.samples):
            return False
        spells = [] if track.claimed else list_blind_spells(life)
        return (life.start < at < end and not spells) or not is_covered(start, end, spells)

    loads = ((loaded, jobs) for life in track.lives for loaded, jobs in life.configs)
    gone = next((loaded for loaded, jobs in loads if loaded > at and not is_due(jobs, track.job.name, at)), -1)
    lives = [life for life in track.lives if life.start < gone and at < min(life.end, life.stopping)]
    return bool(lives) and not any(map(could_ask, lives))


def absence_was_never_stored(track, at):
    """No store has kept a write of the daemons that lacked the job. To the next one, it looks like any downtime."""
    evidence, name = track.evidence, track.job.name
    lacking = [life for life in track.lives if any(not is_due(c, name, at) for c in life.get_configs(at, at + WINDOW))]

    def list_blind_spells(life):
        if not track.claimed:
            return list_spells_without_state(evidence, life)
        # After a rollback, a leader can write nothing until its next renewal.
        rollbacks = evidence.find_episodes({"rollback"}, life.start, evidence.end)
        forgotten = [(each.end - each.amount, each.end + TTL / 2) for each in rollbacks]
        return list_spells(evidence, life, LOG_FAULTS) + forgotten

    return bool(lacking) and all(
        is_covered(max(life.start, at), min(life.end, life.stopping), list_blind_spells(life)) for life in lacking
    )


def due_during_handover(track, at):
    """Without claims, an occurrence is skipped while nodes are up and none leads. ``onMissed`` does not cover that."""
    is_up = any(life.start < at < min(life.end, life.stopping) for life in track.lives)
    return track.is_best_effort and is_up and not _had_steady_leader(track, at)


_NEVER_KNOWN = (
    node_down_without_state,
    lost_log_without_state,
    loaded_by_fast_clock_without_state,
    new_name_began_under_wrong_clock,
    added_by_believed_clock,
    edit_dated_by_wrong_clock,
    due_during_handover,
)
for_no_fate = any_of(
    *_NEVER_KNOWN,
    skip_died_with_its_leader,
    withdrawn_before_any_claim,
    withdrawn_before_state_returned,
)
for_no_catch_up = any_of(*_NEVER_KNOWN, passed_by_fast_clock, crowded_out_by_fast_clock)
for_time_off = any_of(
    edit_dated_by_wrong_clock,
    absence_was_never_stored,
)
