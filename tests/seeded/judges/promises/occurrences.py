"""At most one start, and exactly one fate."""

from collections import defaultdict
from itertools import pairwise

from cronstable.api import Outcome
from tests.seeded import excuses
from tests.seeded.evidence import AMNESIA, LOG_FAULTS, STATE_FAULTS, show_time
from tests.seeded.plan import LONGEST_STOP, TTL, WINDOW


def judge_starts(evidence):
    """Promise 0: an attempt starts at most once."""
    for track in evidence.tracks:
        for runs in track.attempts.values():
            for first, second in pairwise(runs):
                yield "started-twice", f"{first} and {second}", excuses.for_second_start(evidence, first, second)


def judge_daemons(evidence):
    """No daemon fails or hangs."""
    for life in evidence.lives:
        for at, _, text in life.lines:
            if "Traceback" in text:
                yield "traceback", f"{life.node} at {show_time(at)}: {text}"
        if life.end < life.stopping and not life.killed:
            yield "exited", f"{life.node} exited unasked at {show_time(life.end)}"
        if life.killed and life.stopping + LONGEST_STOP <= life.end and evidence.is_well(life, life.stopping, life.end):
            yield "stop-hangs", f"{life.node} did not exit after the stop at {show_time(life.stopping)}"


def judge_fates(evidence):
    """Promise 1: every occurrence has exactly one fate, and the rows tell the truth about it."""
    for track in evidence.tracks:
        yield from _judge_occurrences(track)
        yield from _judge_gaps(evidence, track)
        yield from _judge_rows_of_runs(evidence, track)
        for row in track.skips:
            if evidence.first <= row.at <= evidence.last and not _is_reason_true(evidence, track, row):
                excuse = excuses.for_wrong_row(evidence, row) or excuses.for_wrong_reason(track, row)
                yield "wrong-reason", f"{row}", excuse
        if track.job.policy == "PreferLeader" and track.claimed and not track.job.forbid:
            yield from _judge_new_logs(evidence, track)


def _judge_occurrences(track):
    for at in track.owed:
        if not (track.was_attempted(at) or track.get_skips(at) or track.waits_in_window(at)):
            is_up = any(life.start < at < min(life.end, life.stopping) for life in track.lives)
            kind = "no-fate" if is_up else "no-fate-while-down"
            if not track.claimed and track.evidence.find_episodes({"clock"}, at, at, track.node):
                kind = "no-fate-under-wrong-clock"
            yield kind, f"{track.name(at)} has no run and no row", excuses.for_no_fate(track, at)
    singles = defaultdict(list)
    for row in track.skips:
        # That reason is the fate "unknown": a claim was made, and no start is known.
        if row.at == row.until and row.reason != "claimed-not-started":
            singles[row.at].append(row)
    for at, rows in singles.items():
        run = track.started.get(at)
        for row in rows if run else rows[1:]:
            other = run or rows[0]
            yield "two-fates", f"{row}, but also {other}", excuses.for_second_fate(track, row, other)


def _judge_gaps(evidence, track):
    """Check that each gap row counts exactly the occurrences in it that have no other fate."""
    gaps = [row for row in track.skips if row.until != row.at]
    rows = (row for row in track.rows if not row.reason or row.attempt or row in track.skips)
    own = {row.at: row for row in rows if row.at and row.until == row.at} | track.started
    for gap in gaps:
        if gap.at < evidence.first or gap.until > evidence.end:
            continue
        others = [row for row in gaps if row is not gap and row.at <= gap.until and gap.at <= row.until]
        free = {at for at in track.possible if gap.at <= at <= gap.until and at not in own}
        # Another gap row takes from this one what it cannot place outside.
        outside = [at for at in track.possible if at not in own and at not in free]
        taken = (max(0, row.count - sum(row.at <= at <= row.until for at in outside)) for row in others)
        most = len(free) - sum(count for count, row in zip(taken, others, strict=True) if row.at >= evidence.first)
        least = len(free.intersection(track.owed)) - sum(row.count for row in others)
        if gap.count > most:
            rivals = [*others, *(fate for at, fate in own.items() if gap.at <= at <= gap.until)]
            found = {rival: excuse for rival in rivals if (excuse := excuses.for_second_fate(track, gap, rival))}
            off = (at for at in range(gap.at, gap.until + 1) if track.job.is_due(at) and at not in track.possible)
            found |= {at: excuse for at in off if (excuse := excuses.for_time_off(track, at))}
            is_enough = sum(getattr(rival, "count", 1) for rival in found) >= gap.count - most
            excuse = next(iter(found.values())) if found and is_enough else excuses.for_wrong_row(evidence, gap)
            yield "two-fates", f"{gap}, but only {max(most, 0)} in it have no other fate", excuse
        elif gap.count < least:
            yield "gap-miscounted", f"{gap}, but {least} in it have no other fate"


def _is_reason_true(evidence, track, row):
    def happened(*kinds):
        return bool(evidence.find_episodes(kinds, row.at - WINDOW, row.made))

    match row.reason:
        case reason if reason in track.job.own_reasons:
            return True
        case "paused":
            return track.may_be_paused(row.at) and track.may_be_paused(row.until)
        case "concurrency-forbid":
            return track.job.forbid
        case "coalesced":
            return track.job.forbid or track.job.on_missed == "run-once" or row.is_overtaken
        case "last-not-succeeded":
            return track.job.gated
        case "fate-unknown":
            is_new = track.claimed and row.at <= evidence.first + 2 * TTL
            is_new |= track.claimed and bool(evidence.find_new_logs(row.at - WINDOW, row.made))
            # A leader that can write nothing trims without a record, so its successor finds a hole.
            is_new |= track.claimed and happened("no-room")
            if track.claimed and happened("full") and happened("kill"):
                lines = (text for at, _, text in row.life.lines if row.at <= at <= row.made)
                is_new |= any("of the claim log is missing" in text for text in lines)
            # A daemon that stops as it notices a jump of its clock leaves a hole that no store explains.
            # The hole includes the downtime before a start under the wrong clock.
            stop = next((life.stopping for life in track.lives if life.stopping >= row.at), row.at)
            began = max([row.at, *(life.start for life in track.lives if life.stopping == stop)])
            jumps = () if track.claimed else evidence.find_episodes({"clock"}, row.at - 1, began + 1, track.node)
            is_new |= any(
                0 <= life.stopping - each.end <= excuses.NOTICE_TIME for each in jumps for life in track.lives
            )
            return is_new or happened(*AMNESIA) or (not track.claimed and happened("kill", *STATE_FAULTS))
        case "disabled":
            return not track.is_deployed(row.at - 1, row.made + 1)
        case "stopping":
            return row.life.stopping <= row.made
        case "downtime":
            return not any(
                evidence.is_well(life, row.at - 2, row.at + 2) and life.stopping > row.at + 2 for life in track.lives
            )
        case "outside-window" | "late-resync":
            return True
        case "job-not-remembered":
            # The log has room for all jobs of a plan, unless it is full.
            return bool(evidence.find_episodes({"full", "no-room"}, evidence.first, row.made))
        case _:
            return happened("kill", "stop", "drain", "freeze", "rolling", "redeploy", *LOG_FAULTS, *AMNESIA)


def _judge_rows_of_runs(evidence, track):
    for run in track.runs:
        if run.start <= evidence.last and not track.rows_by_run[run.id]:
            yield "run-without-row", f"{run}", excuses.for_lost_run(evidence, run)
    runs = {run.id: run for run in track.runs}
    for row in track.rows:
        outcome, run = row.record.outcome, runs.get(row.record.key.run_id)
        if outcome not in (Outcome.SUCCESS, Outcome.FAILURE):
            continue
        if run is None:
            yield "wrong-row", f"{row}, but it never started"
        elif (run.at, run.attempt, run.code == 0) != (row.at, row.attempt, outcome is Outcome.SUCCESS):
            yield "wrong-row", f"{row}, but {run} exited with {run.code}"


def _judge_new_logs(evidence, track):
    def is_calm(at, begin):
        lives = [life for life in track.lives if life.start < at + TTL and life.end > begin - TTL]
        lives = [life for life in lives if life.end > begin]
        well = (evidence.is_well(life, at - 1, at + TTL, apart_from={"new-store"}) for life in lives)
        is_steady = all(life.stopping > at + TTL for life in lives) and not evidence.find_episodes({"drain"}, begin, at)
        return bool(lives) and all(well) and is_steady

    for begin in (evidence.first, *(each.end for each in evidence.episodes if each.kind == "new-store")):
        for at in track.owed:
            is_early = begin + 1 <= at <= begin + TTL + 1
            if not is_early or at in track.started or track.may_be_paused(at) or not is_calm(at, begin):
                continue
            if not any(row.reason in track.job.own_reasons for row in track.get_skips(at)):
                yield "new-log-skips-prefer-leader", f"{track.name(at)} did not run"
