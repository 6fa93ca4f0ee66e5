"""Excuses for no fate, no catch-up, or a start that is too late."""

import logging
from itertools import pairwise
from operator import attrgetter

from cronstable.engine.missed.missed import WARNING_PERIOD, WARNINGS_PER_PERIOD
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


def decided_early_without_the_job(track, at):
    """Promise 2: a new job is not caught up for times that an earlier leader decided without it, also if early."""
    return track.claimed and any(
        run.claimed and run.start < at <= run.start + min(run.clock_error, 60) + 1
        for run in track.evidence.runs
        if run.clock_error > 0
        if not any(is_due(jobs, track.job.name, at) for jobs in run.life.get_configs(run.start, run.start))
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


def added_between_two_fast_clocks(track, at):
    """Without claims, a job is added after the last snapshot. A jump past a fast clock's looks like a correction.

    The daemon that had added the job ended under that clock. The job counts from the start of the next one.
    """
    evidence, name = track.evidence, track.job.name

    def ended_ahead(life):
        clocks = evidence.find_episodes({"clock"}, life.end - NOTICE_TIME, life.end, life.node)
        return any(each.amount > 60 for each in clocks)

    return not track.claimed and any(
        ended_ahead(before) and ended_ahead(adder) and adder.end - NOTICE_TIME <= at <= after.start
        for before, adder, after in zip(track.lives, track.lives[1:], track.lives[2:], strict=False)
        if not is_due(before.configs[-1][1], name, at)
    )


def no_store_heard_of_the_job(track, at):
    """Only a store tells the next daemon since when a job exists. The daemons that had it could write to none."""
    evidence, name = track.evidence, track.job.name

    def has_job(life, when):
        return any(is_due(jobs, name, at) for jobs in life.get_configs(when, when))

    if track.claimed:
        appends = [each for each in evidence.appends if not each.refused]
        last = max((each.at for each in appends if each.at <= at), default=0)
        if any(has_job(each.life, min(each.at, at)) for each in appends if each.at >= last):
            return False
    else:
        loads = (load for life in track.lives for load in life.configs)
        last = max((when for when, jobs in loads if when <= at and not is_due(jobs, name, at)), default=at)
    had = [life for life in track.lives if life.end > last and has_job(life, min(life.end, at))]
    firsts = ((life, next(when for when, jobs in life.configs if is_due(jobs, name, at))) for life in had)
    is_unstored = all(ended_without_state(evidence, *each) for each in firsts)
    has_state = evidence.has_shared_state if track.claimed else evidence.has_state
    return bool(had) and (track.claimed or last < at) and (is_unstored if has_state else track.claimed)


def added_in_a_term_without_records(track, at):
    """The leader had opened its term without the job, and the log took nothing from it after the reload.

    To the next leader, it has decided those times without the job.
    """
    evidence, name = track.evidence, track.job.name
    last = max(
        (each for each in evidence.appends if not each.refused and each.at <= at), key=attrgetter("at"), default=None
    )
    after = next((each for each in evidence.appends if not each.refused and each.at > at), None)
    if last is None or after is None or not track.claimed or evidence.has_shared_state:
        return False
    lacked = not any(is_due(jobs, name, at) for jobs in last.life.get_configs(last.at, last.at))
    is_blocked = bool(evidence.find_episodes(LOG_FAULTS, at, at, last.life.node))
    return lacked and is_blocked and last.life.led(at - 1, at) and after.life is not last.life


def killed_between_skip_and_row(track, at):
    """Rows outlive a node only with a state store. The log took the skip, and its leader died before the answer.

    The same holds if it was cut off before the answer, until its term was over.
    """

    def is_unanswered(append):
        life, when = append.life, append.at
        is_cut_off = is_covered(when, when + TTL - 1, list_spells(track.evidence, life, NO_LOG))
        return (life.killed and life.end - when < 0.01) or (is_cut_off and not life.led(when, when + TTL))

    last = filter(is_unanswered, track.evidence.appends)
    is_skipped = track.may_be_paused(at) or track.job.forbid or track.job.gated
    was_logged = any(not each.refused and at <= each.at <= at + WINDOW for each in last)
    return track.claimed and not track.evidence.has_shared_state and is_skipped and was_logged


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


def backlog_died_with_its_node(track, at):
    """Without a state store, a backlog without claims is only in memory. Its daemon was killed during the catch-up."""

    def was_behind(life):
        last = [run for run in track.runs if run.life is life and run.at is not None and not run.attempt][-1:]
        return life.killed and any(run.catch_up and run.at < at <= life.end for run in last)

    return not track.evidence.has_state and not track.claimed and any(map(was_behind, track.lives))


def name_ended_without_state(track, at):
    """Only its own node records an ``EveryNode`` job. It could store nothing more, and its name never returned."""
    lives = [life for life in track.lives if life.end > at]
    is_lost = bool(lives) and all(ended_without_state(track.evidence, life, max(at, life.start)) for life in lives)
    return track.node is not None and track.evidence.has_state and is_lost


def hidden_by_the_row_of_a_peer(track, at):
    """A local store's rows all count as its node's own. A leader has stored one for a peer whose store was away.

    The leader's store was away too, so it had not yet decided its own downtime.
    """
    evidence = track.evidence
    if track.node is None or not evidence.has_state or evidence.has_shared_state:
        return False
    peers = (run for run in evidence.runs if (run.job.name, run.at) == (track.job.name, at))
    is_passed_on = any(is_covered(run.end, run.end + 1, list_spells_without_state(evidence, run.life)) for run in peers)
    after = next((life for life in track.lives if life.start > at), None)
    return (
        is_passed_on and after is not None and bool(evidence.find_episodes(STATE_FAULTS, at, after.start, track.node))
    )


def restarted_under_slow_clock(track, at):
    """A step back looks like a correction, so a job counts from the new time. The next daemon knows only that time."""
    clocks = track.evidence.find_episodes({"clock"}, at, track.evidence.end, track.node)
    slow = (each for each in clocks if each.start + each.amount <= at <= each.start)
    return not track.claimed and any(each.start < life.end < each.end for each in slow for life in track.lives)


def full_log_forgot_the_jobs(track, at):
    """Promise 2: a log without its list of jobs cannot tell a new job from an old one, and the row says so."""
    return not track.was_attempted(at) and any(row.reason == "job-not-remembered" for row in track.get_skips(at))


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


def lost_log_forgot_the_absence(track, at):
    """Without a shared store, only the log knows that a job was off. The row of the next log calls that unknown.

    That includes the time until the next log takes its first write.
    """
    evidence, rows = track.evidence, track.get_skips(at)
    is_unknown = bool(rows) and not track.was_attempted(at) and all(row.reason == "fate-unknown" for row in rows)
    is_lost = is_unknown and bool(evidence.find_new_logs(at - TTL, rows[0].made))
    return track.claimed and not evidence.has_shared_state and is_lost


def due_during_handover(track, at):
    """Without claims, an occurrence is skipped while nodes are up and none leads. ``onMissed`` does not cover that."""
    is_up = any(life.start < at < min(life.end, life.stopping) for life in track.lives)
    return track.is_best_effort and is_up and not _had_steady_leader(track, at)


def claimed_in_time(evidence, run):
    """A claim that was made within the window stays good while its daemon is frozen or waits for the answer."""
    held_up = evidence.find_episodes({"freeze", *LOG_FAULTS}, run.at, run.start, run.life.node)
    wrote = any(
        each.life is run.life and not each.refused and run.at <= each.at <= run.at + WINDOW for each in evidence.appends
    )
    return run.claimed and bool(held_up) and wrote


def frozen_before_the_spawn(evidence, run):
    """The daemon took the occurrence in time, and froze before it could spawn. No last check can rule that out."""
    spells = list_spells(evidence, run.life, {"freeze"})
    awake = (at for at, _ in spells if not any(begin < at < end for begin, end in spells))
    return not run.claimed and any(run.at <= at <= run.at + 10 and is_covered(at, run.start, spells) for at in awake)


def behind_backlog_of_slow_clock(track, run):
    """A daemon that ended under a slow clock has left false times to ``run-all``. Due ones wait behind that backlog."""
    backlog = [run]
    for before in sorted((each for each in track.runs if each.start < run.start), key=lambda each: -each.start):
        if not before.catch_up or before.end < backlog[-1].start - 1:
            break
        backlog.append(before)
    false_times = (each.at for each in backlog if each.at < track.evidence.first)
    return track.job.on_missed == "run-all" and any(restarted_under_slow_clock(track, at) for at in false_times)


def killed_before_the_summary(row):
    """After ten warnings in a minute, one line sums up the rest a moment later. The daemon was killed before that."""
    lines = row.life.list_lines(logging.WARNING, row.made - WARNING_PERIOD, row.made)
    is_limited = sum(": missed " in text for text in lines) >= WARNINGS_PER_PERIOD
    return is_limited and row.life.killed and row.life.end <= row.made + 1


_NEVER_KNOWN = (
    node_down_without_state,
    lost_log_without_state,
    loaded_by_fast_clock_without_state,
    new_name_began_under_wrong_clock,
    added_by_believed_clock,
    decided_early_without_the_job,
    edit_dated_by_wrong_clock,
    added_between_two_fast_clocks,
    no_store_heard_of_the_job,
    added_in_a_term_without_records,
    due_during_handover,
    backlog_died_with_its_node,
    name_ended_without_state,
    hidden_by_the_row_of_a_peer,
)
for_no_fate = any_of(
    *_NEVER_KNOWN,
    killed_between_skip_and_row,
    skip_died_with_its_leader,
    withdrawn_before_any_claim,
    withdrawn_before_state_returned,
)
for_no_catch_up = any_of(*_NEVER_KNOWN, killed_between_skip_and_row, passed_by_fast_clock, crowded_out_by_fast_clock)
for_time_off = any_of(
    edit_dated_by_wrong_clock,
    restarted_under_slow_clock,
    full_log_forgot_the_jobs,
    absence_was_never_stored,
    lost_log_forgot_the_absence,
)
for_late_recovery = any_of(behind_backlog_of_slow_clock)
for_missing_warning = any_of(killed_before_the_summary)
for_old_start = any_of(claimed_in_time, frozen_before_the_spawn)
