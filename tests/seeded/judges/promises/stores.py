"""Wrong clocks, a full log, a store that went back in time, and a leader that starts nothing."""

import logging
import math

from tests.seeded import excuses
from tests.seeded.evidence import AMNESIA, MISSED, show_time
from tests.seeded.plan import RECOVERY, TTL, WINDOW

CLOCK_LEAD = 60
"""How far ahead of the store's clock a leader may decide."""
TRIM_BATCH = 100
BLOCKED_AFTER = 15
"""The seconds after which a leader that starts nothing must say so."""
YIELDS_AFTER = 40
"""The seconds after which such a leader must have given way."""
STANDS_BACK = 60
"""The seconds for which a leader that gave way does not take the lease again."""


def judge_clocks(evidence):
    """Promise 6: a wrong clock does no lasting harm. Neither does any other fault."""

    def get_store_time(at):
        return at + sum(max(0, each.amount) for each in evidence.find_episodes({"store-clock"}, at - 2 * TTL, at))

    for track in evidence.tracks:
        yield from _judge_recovery(evidence, track)
        if track.job.gated:
            yield from _judge_gate(evidence, track)
        for run in track.runs:
            if run.claimed and run.at and run.at > get_store_time(run.start) + CLOCK_LEAD + 2:
                yield "decided-ahead", f"{run}"
        for row in track.skips if track.claimed and track.job.policy == "Leader" else ():
            if row.until > get_store_time(row.made) + CLOCK_LEAD + 2 * TTL:
                yield "decided-ahead", f"{row}"
    old = [at for at in evidence.log if at < evidence.end - 2 * WINDOW - RECOVERY]
    if len(old) > TRIM_BATCH + 10:
        yield "log-not-trimmed", f"{len(old)} records are not needed, the oldest from {show_time(min(old))}"


def _judge_recovery(evidence, track):
    for at in track.owed:
        if at < evidence.healed + RECOVERY or track.job.own_reasons:
            continue
        if run := track.started.get(at):
            if run.start > at + 2:
                yield "not-recovered", f"{run} started late"
        elif not any(row.reason in ("concurrency-forbid", "last-not-succeeded") for row in track.get_skips(at)):
            yield "not-recovered", f"{track.name(at)} did not start"


def _judge_gate(evidence, track):
    def find_last(life, before):
        last = max((run for run in track.runs if run.end < before), key=lambda run: run.end, default=None)
        return last if last and last.life is life and before > evidence.healed + RECOVERY else None

    for run in track.runs:
        if run.at and (last := find_last(run.life, run.start)) and last.code:
            yield "gate-ignored", f"{run} started, although {last} had failed"
    for row in track.skips:
        if row.reason == "last-not-succeeded" and (last := find_last(row.life, row.made)) and last.code == 0:
            yield "gate-stuck", f"{row}, although {last} had succeeded"


def judge_log_room(evidence):
    """Promise 7: a record does not grow with the changed jobs, and a leader trims its way out of a full log."""
    if large := next((each for each in evidence.appends if each.refused == "size"), None):
        yield "record-too-large", f"{large.life.node} wrote {large.size} bytes at {show_time(large.at)}"
    since = None
    for each in evidence.appends:
        could_trim = each.refused == "room" and each.oldest < each.at - 2 * WINDOW - 2 * TTL
        if not could_trim or not evidence.is_well(each.life, since or each.at, each.at, apart_from={"full"}):
            since = None
        elif each.at - (since := since or each.at) > BLOCKED_AFTER:
            yield "log-stays-full", f"since {show_time(since)}, with a record from {show_time(each.oldest)}"
            return


def judge_rollbacks(evidence):
    """Promise 8: a store that went back in time is named as such, and later occurrences still run."""
    lines = ((at, level, text) for life in evidence.lives for at, level, text in life.lines)
    warnings = [at for at, level, text in lines if level >= logging.WARNING and "went back in time" in text]
    for at in warnings:
        if not evidence.find_episodes(AMNESIA, evidence.first, at):
            yield "rollback-imagined", f"a warning at {show_time(at)}"
    for rollback in (each for each in evidence.episodes if each.kind == "rollback"):
        now = rollback.end
        witness = _find_witness(evidence, rollback)
        if witness and not any(at >= now - rollback.amount for at in warnings):
            yield "rollback-unnamed", f"{witness.node} led through the rollback at {show_time(now)}"
        if len(evidence.find_episodes({*AMNESIA, "clock"}, now - WINDOW, now + 2 * WINDOW)) > 1:
            continue
        # Only a leader that lives through the rollback knows that no other node has used the lost store for longer.
        seen = now if witness else min((at for at in warnings if at >= now), default=now)
        for track in evidence.tracks:
            for at in track.owed:
                if max(now + 1, seen) < at < now + WINDOW and _is_lost(track, at) and track.find_leader_in_window(at):
                    text = f"{track.name(at)} was due after the rollback at {show_time(now)}"
                    yield "lost-after-rollback", text, None if track.get_skips(at) else excuses.for_no_fate(track, at)


def _is_lost(track, at):
    return not track.was_attempted(at) and all(row.reason == "fate-unknown" for row in track.get_skips(at))


def _find_witness(evidence, rollback):
    """Return the leader whose records a rollback took, if it stayed well long enough to notice."""
    now, until = rollback.end, rollback.end + 3 * TTL
    writers = [each.life for each in evidence.appends if not each.refused and now - rollback.amount < each.at < now]
    for life in writers[-1:]:
        is_well = evidence.is_well(life, now - 2, until, apart_from={"rollback"})
        # A node that leaves the lease before its next renewal has read nothing that could show the rollback.
        stays = life.stopping > until and not evidence.find_episodes({"drain"}, now - 1, now + TTL / 2, life.node)
        if is_well and life.led(now - 2, now - 1) and stays:
            return life
    return None


def judge_blocked_leaders(evidence):
    """Promise 9: a leader that cannot start jobs says so, with cause and remedy, and gives way to one that can."""
    for life in evidence.lives:
        blocks = [(at, blocked) for at, _, blocked in life.samples if blocked is not None]
        for at, blocked in blocks:
            if not (blocked.cause and blocked.text and blocked.remedy):
                yield "blocked-unexplained", f"{life.node} at {show_time(at)}: {blocked}"
                break
            if at > evidence.healed + RECOVERY and life.led(at - 2, at):
                yield "blocked-for-ever", f"{life.node} at {show_time(at)}: {blocked.text}"
                break
        for start, end in _list_idle_spells(evidence, life):
            spell = f"{life.node} led from {show_time(start)} to {show_time(end)} and started nothing that was due"
            if not any(start <= at <= end for at, _ in blocks):
                yield "blocked-in-silence", spell
            elif not life.list_lines(logging.WARNING, start - WINDOW, end):
                yield "blocked-unlogged", spell
            if end - start > YIELDS_AFTER and _could_another_lead(evidence, life, start, end):
                yield "blocked-keeps-lease", spell


def _could_another_lead(evidence, life, start, end):
    others = (other for other in evidence.lives if other is not life and other.start < start and other.stopping > end)
    return any(evidence.is_well(other, max(other.start, start - STANDS_BACK), end) for other in others)


def _list_idle_spells(evidence, life):
    """Return the long periods in which a daemon led, an occurrence waited, and the daemon decided nothing."""
    tracks = [track for track in evidence.tracks if track.claimed and track.job.policy == "Leader"]
    acts = {int(run.start) for run in evidence.runs if run.life is life and run.claimed}
    skips = (row for track in tracks for row in track.skips if row.life is life)
    acts |= {int(row.made) for row in skips if row.reason not in {*MISSED, "log-full"}}
    waits = ((at, _find_time_of_fate(track, at)) for track in tracks if not track.job.own_reasons for at in track.owed)
    waits = (wait for wait in waits if wait[1] is not None)
    waiting = {second for at, until in waits for second in range(at, int(min(until, at + WINDOW)))}
    led = {int(at) for at, leads, _ in life.samples if leads and at < life.stopping}
    spells, start = [], None
    for at in range(int(life.start), int(min(life.end, evidence.last)) + 2):
        # A slow clock makes nothing due.
        is_slow = any(each.amount < 0 for each in evidence.find_episodes({"clock"}, at, at, life.node))
        if at in led and at in waiting and at not in acts and at <= evidence.last and not is_slow:
            start = start or at
        else:
            spells += [(start, at - 1)] if start and at - 1 - start > BLOCKED_AFTER else []
            start = None
    return spells


def _find_time_of_fate(track, at):
    run = track.started.get(at)
    if run or (rows := track.get_skips(at)):
        return run.start if run else min(row.made for row in rows)
    return None if excuses.for_no_fate(track, at) == "added_by_believed_clock" else math.inf
