"""One rule for lateness, and the news of a missed run."""

import logging
from collections import Counter
from itertools import pairwise

from cronstable.api import Outcome
from tests.seeded import excuses
from tests.seeded.evidence import AMNESIA, MISSED, OPENING, STATE_FAULTS, is_due, show_time
from tests.seeded.plan import TTL, WINDOW

TOLERANCE = 10
"""How late an occurrence without a claim still starts."""


def judge_lateness(evidence):
    """Promise 2: the window decides first, and ``onMissed`` decides what is older. Time that was off is not missed."""
    for track in evidence.tracks:
        yield from _judge_unstarted(evidence, track)
        yield from _judge_late_starts(evidence, track)
        for row in track.skips:
            if row.reason in MISSED and evidence.first <= row.at and row.until <= evidence.last:
                ends = (row.at, row.until)
                off = [at for at in ends if at not in track.possible or track.is_surely_paused(at, row.life)]
                for at in off[:1]:
                    excuse = excuses.for_wrong_row(evidence, row) or excuses.for_time_off(track, at)
                    yield "missed-while-off", f"{row}", excuse


def _is_skipped_on_purpose(track, at):
    return any(row.reason not in MISSED for row in track.get_skips(at))


def _judge_unstarted(evidence, track):
    policy = track.job.on_missed
    for at in track.owed:
        if track.was_attempted(at) or _is_skipped_on_purpose(track, at) or track.may_be_paused(at):
            continue
        # A new log decides all earlier times together, and `run-once` picks the newest of them.
        if evidence.find_new_logs(at - 2 * TTL, at + WINDOW) and track.get_skips(at) and _has_stand_in(track, at):
            continue
        if life := track.find_leader_in_window(at):
            text = f"{track.name(at)} did not start, although {life.node} led in its window"
            yield "not-caught-up", text, excuses.for_no_catch_up(track, at)
        elif policy != "skip" and track.is_deployed(at - 1, evidence.last) and not _has_stand_in(track, at):
            text = f"{track.name(at)} has onMissed: {policy}, but nothing made up for it"
            yield "on-missed-ignored", text, excuses.for_no_catch_up(track, at)


def _has_stand_in(track, at):
    """Return True if ``run-once`` is satisfied: the next occurrence that was not missed was handled late."""
    for later in track.possible if track.job.on_missed == "run-once" else ():
        if later > at and (run := track.started.get(later)):
            # It never goes backwards, so a run that was due before the gap was found stands in too.
            was_due = any(min(run.start, later) <= row.made for row in track.get_skips(at))
            return run.start > later + 1 or run.catch_up or was_due
        if later > at and (track.was_attempted(later) or _is_skipped_on_purpose(track, later)):
            return True
    return False


def _judge_late_starts(evidence, track):
    limit = (WINDOW if track.claimed else TOLERANCE) + 2
    runs = [run for at, run in track.started.items() if evidence.first <= at <= evidence.last and not run.clock_error]
    for run in runs:
        if run.at not in track.possible or track.is_surely_paused(run.at, run.life):
            yield (
                "ran-while-off",
                f"{run} was disabled, removed, paused or not due",
                excuses.for_time_off(track, run.at),
            )
        elif other := _find_decision_without(evidence, run):
            yield "new-job-caught-up", f"{run} started, although the leader of {other} had passed that time without it"
    old = [run for run in runs if run.start - run.at > limit and not track.job.own_reasons]
    old = [run for run in old if not track.is_started_by_window(run)]
    # A pause holds an occurrence that was due before it.
    old = [run for run in old if not any(map(track.may_be_paused, range(run.at, run.at + limit)))]
    for run in old if track.job.on_missed == "skip" else ():
        yield "started-too-late", f"{run} has onMissed: skip"
    for one, two in pairwise(old if track.job.on_missed == "run-once" else ()):
        if one.life is two.life and two.start - one.start < 1:
            yield "started-too-late", f"{one} and {two} have onMissed: run-once"


def judge_single_window(evidence):
    """Promise 2 for a single daemon: it catches up each job's newest time after an orderly restart or a freeze."""
    if evidence.plan.election:
        return
    for track in (each for each in evidence.tracks if each.job.on_missed == "skip"):
        yield from _judge_restarts(evidence, track)
        yield from _judge_freezes(evidence, track)


def _is_undisturbed(track, start, end, apart_from=()):
    """Return True if no fault, edit or pause has touched a job in a period. A store takes a while to be reopened."""
    faults = {*STATE_FAULTS, "kill", "freeze", "clock"}.difference(apart_from)
    if track.evidence.find_episodes(faults, start - excuses.REOPEN_TIME, end):
        return False
    return track.is_deployed(start - 1, end) and not any(map(track.may_be_paused, range(int(start), int(end) + 1)))


def _judge_restarts(evidence, track):
    for before, after in pairwise(evidence.lives):
        rows = (row for row in track.skips if row.life is after and row.made < after.stopping)
        for row in (row for row in rows if row.reason in MISSED and before.stopping < row.until <= after.start):
            if not (before.killed or row.is_overtaken) and _is_undisturbed(track, before.stopping, row.made):
                yield "restart-not-caught-up", f"{row}"
        late = [run for run in track.started.values() if run.life is after and before.stopping < run.at <= after.start]
        is_needed = track.job.flow  # A chain may need the older times.
        if len(late) > 1 and not is_needed and _is_undisturbed(track, before.stopping, late[-1].start):
            yield "started-too-late", f"{late[0]} was not the newest time of a restart"


def _judge_freezes(evidence, track):
    for freeze in evidence.find_episodes({"freeze"}, evidence.first, evidence.last):
        start, end = freeze.start, freeze.end + OPENING
        is_awake = any(life.start < start - OPENING and end < min(life.end, life.stopping) for life in track.lives)
        is_alone = evidence.find_episodes({"freeze"}, start - 1, end) == [freeze]
        if not (is_awake and is_alone and _is_undisturbed(track, start, end, apart_from={"freeze"})):
            continue
        *older, newest = [at for at in track.possible if start < at <= freeze.end] or [None]
        if newest and newest not in track.started and not _is_skipped_on_purpose(track, newest):
            yield "freeze-not-caught-up", f"{track.name(newest)} did not start"
        for at in older:
            if at < freeze.end - TOLERANCE - 2 and at in track.started:
                yield "started-too-late", f"{track.started[at]} was not the newest time of a freeze"


def _find_decision_without(evidence, run):
    """Return an earlier claimed run of a leader that did not have this occurrence, and had passed its time.

    That does not count for a job that was only added.
    """
    if not run.claimed or run.start < run.at + 0.01:
        return None
    if evidence.find_episodes({*AMNESIA, "clock"}, run.at - WINDOW, run.start):
        return None
    for other in evidence.runs:
        if other.claimed and other.at and other.life.start < run.at <= other.at <= other.start < run.start:
            configs = other.life.get_configs(run.at - 1, other.start)
            if any(is_due(jobs, run.job.name, run.at) for jobs in configs):
                continue
            if not _was_only_added(evidence, run, configs[-1]):
                return other
    return None


def _was_only_added(evidence, run, before):
    """Return True if the job has ``onMissed``, its node had it in time, and no claimed job is removed or moved."""
    in_time = any(is_due(jobs, run.job.name, run.at) for jobs in run.life.get_configs(run.at, run.at))
    now = run.life.get_configs(run.start, run.start)[-1]
    claimed = (job for job in before.values() if job.enabled and evidence.is_claimed(job))
    keeps_all = all(job.name in now and now[job.name].timing == job.timing for job in claimed)
    return run.job.on_missed != "skip" and in_time and keeps_all


def judge_missed_runs(evidence, reasons=MISSED):
    """Promise 3: a missed run is a warning, a metric, and an alert if the job asks. Other reporters hear nothing."""
    for track in evidence.tracks:
        job, counts = track.job, Counter()
        for row in track.skips:
            # A fast clock may skip times that are still to come. They are not missed.
            if row.reason not in reasons or row.made > evidence.last or row.is_inherited or row.at > row.made:
                continue
            # After ten warnings in a minute, one line sums up the other jobs. It waits for the last of their rows.
            delays = evidence.find_episodes({"freeze", "state-slow"}, row.made, row.made + 2, row.life.node)
            awake = max([row.made, *(each.end for each in delays)])
            warnings = row.life.list_lines(logging.WARNING, row.made - 2, awake + 2)
            if not any(job.name in text or "jobs were missed" in text for text in warnings):
                yield "missed-unwarned", f"{row}"
            if row.is_overtaken:
                if job.alert and job.alert_on_missed and _is_left_open(evidence, track, row):
                    yield "missed-unalerted", f"{row}"
                continue
            if any(at > row.made for at, *_ in row.life.samples[-1:]) and track.is_deployed(row.made, row.made + 1):
                counts[row.life] += row.count
            if job.alert and job.alert_on_missed and not _is_alerted(evidence, row):
                yield "missed-unalerted", f"{row}"
        for life, count in counts.items():
            if life.missed[job.name] < count:
                yield "missed-uncounted", f"{life.node} counts {life.missed[job.name]} of {count} of {job.name}"
    asking = {track.job.name for track in evidence.tracks if track.job.alert_on_missed}
    for message in (each for each in evidence.messages if not each.lists_undone):
        name = message.record.key.job
        if message.record.outcome is Outcome.SKIPPED and not (name in asking and message.is_alert):
            yield "unasked-message", f"{message.event} for a skip of {name} at {show_time(message.at)}"


def _is_left_open(evidence, track, row):
    """Return True if newer times have only failed since an overtaken row, and nobody was told."""
    newer = [run for run in evidence.runs if run.job.name == row.job and (run.at or 0) > row.until]
    has_failed = bool(newer) and all(run.code not in (0, None) and run.end < evidence.last for run in newer)
    return has_failed and track.is_deployed(row.made, evidence.last) and not _is_alerted(evidence, row)


def _is_alerted(evidence, row):
    """Return True if the job's alert was open at the time of a row, or if a message followed."""
    alerts = [each for each in evidence.messages if each.is_alert and each.job == row.job]
    return bool(alerts) and (alerts[-1].at >= row.made or alerts[-1].event != "alert:recovered")
