"""An attempt waits only while it has something to wait for, and its wait survives a failover."""

import math

from tests.seeded import excuses
from tests.seeded.evidence import AMNESIA, MISSED, Sighting, show_time
from tests.seeded.judges.flow.truth import SILENCE, TROUBLE, find_end
from tests.seeded.plan import TTL, WINDOW, get_parents, get_pool

PROMPT = 1.0
"""The seconds within which a healthy daemon starts an attempt that has nothing to wait for."""
AFTER_HANDOVER = TTL + 3
"""The seconds that a new leader may wait for word from the former one."""
AFTER_TROUBLE = excuses.REOPEN_TIME + 4
"""The seconds after a fault in which a daemon may still find out what has ended."""
_FULL = frozenset({"full", "no-room"})
_LOST = frozenset({*MISSED, "stopping", "fate-unknown", "job-not-remembered", "coalesced", "fenced", "wait-abandoned"})


def judge_idle_waits(evidence):
    """Nothing waits while its parents have ended, its pool has room and its daemon is well."""
    for track in evidence.flow_tracks:
        waits = evidence.get_waits(track)
        for at, attempt in dict.fromkeys([*((at, 0) for at in track.owed), *waits]):
            seen = waits.get((at, attempt), ())
            since = seen[0].at if attempt or at is None else at
            decided = _find_fate(track, at) if not attempt and at else 0
            until = max(decided, seen[-1].at if seen else 0)
            if at and at <= evidence.last and seen and seen[-1].at > evidence.end - 1.5:
                yield "still-waiting", f"{track.name(at)}#{attempt}: {seen[-1].wait.reason}"
            for now in range(math.ceil(max(since, evidence.first - 1)), int(min(until, evidence.end) - PROMPT)):
                # After a rollback, an occurrence that had its fate can wait again.
                is_pending = now < since + WINDOW / 2 and not 0 < decided < now + PROMPT
                is_pending |= any(abs(each.at - now) < 1 for each in seen)
                if is_pending and _is_free(evidence, track, at, attempt, now):
                    why = next((each.wait.reason for each in seen if each.at >= now), "it was not shown as waiting")
                    yield "idle-wait", f"{track.name(at)}#{attempt} could have started at {show_time(now)}: {why}"
                    break
    for run in evidence.runs:
        if run.at and run.at <= evidence.last and run.end > evidence.end - 10 and run.start > run.at + 5:
            yield "still-waiting", f"{run} is too late to be judged"


def judge_ended_waits(evidence):
    """A daemon that has recorded the skip of an attempt does not go on showing it as waiting."""
    for track in evidence.flow_tracks:
        for (at, attempt), seen in evidence.get_waits(track).items():
            rows = (row for row in evidence.list_shown(track) if row.reason and (row.at, row.attempt) == (at, attempt))
            for row in (row for row in rows if not evidence.find_episodes({*AMNESIA, "clock"}, 0, seen[-1].at)):
                if at and any(each.life is row.life and each.at > row.made + 2 for each in seen):
                    yield "waits-after-its-skip", f"{row}"


def _find_fate(track, at):
    """Return when an occurrence started or got its row. One without a fate is a finding of promise 1."""
    if run := track.started.get(at):
        return run.start
    return min((row.made for row in track.rows if row.at and row.at <= at <= row.until), default=0)


def _is_behind_backlog(track, at, now):
    """Return True if ``run-all`` has yet to catch up an older occurrence. That one is judged instead."""
    older = (run for time, run in track.started.items() if time < at and run.catch_up)
    return track.job.on_missed == "run-all" and any(run.start > now for run in older)


def _is_free(evidence, track, at, attempt, now):
    """Return True if nothing made an attempt wait for ``PROMPT`` seconds from ``now``."""
    end, name = now + PROMPT, track.job.name
    able = (life for life in track.lives if life.start < now - AFTER_HANDOVER and end < min(life.end, life.stopping))
    life = next((life for life in able if not track.claimed or life.led(now - AFTER_HANDOVER, end)), None)
    if life is None or evidence.find_episodes({*TROUBLE, "drain"}, now - AFTER_TROUBLE, end):
        return False
    jobs, *newer = life.get_configs(now - 1, end)
    job = jobs.get(name)
    if newer or job is None or not track.is_deployed(min(at or now, now) - 1, end):
        return False
    if any(track.may_be_paused(each) for each in (at or now, now)):
        return False
    if at and not attempt and _is_behind_backlog(track, at, now):
        return False
    for parent, _ in get_parents(job) if evidence.follows_parents(track, at, attempt) else ():
        if find_end(evidence.get_track(parent, life), job.find_awaited(jobs[parent], at)) > now - 0.1:
            return False
    # The leader learns of the end of another node's run from a note, which is written once a second.
    active = [run for run in evidence.runs if run.start <= end and now - (0 if run.life is life else 3) <= run.end]
    if (job.queue or job.forbid or job.on_missed != "skip") and any(run.job.name == name for run in active):
        return False
    if not job.pool:
        return True
    members = [run for run in active if job.pool in (get_pool(run.job), get_pool(jobs.get(run.job.name)))]
    members = [run for run in members if run.life.node == life.node or "EveryNode" not in (job.policy, run.job.policy)]
    gone = sum(run.life is not life for run in members)
    local = [run for run in members if run.life is life]
    moments = [now, *(run.start for run in local if run.start > now)]
    return gone + max(sum(run.start <= each <= run.end for run in local) for each in moments) < job.pool.limit


def judge_survival(evidence):
    """An attempt that was seen waiting is not lost with its leader. One that starts very late has waited."""
    for track in evidence.flow_tracks:
        waits = evidence.get_waits(track)
        for (at, attempt), seen in waits.items():
            if at is None or attempt or at > evidence.last or track.was_attempted(at):
                continue
            rows = track.get_skips(at)
            lost = [row for row in rows if row.reason in _LOST]
            if track.job.forbid or track.job.queue or track.job.on_missed == "run-once":
                lost = [row for row in lost if row.reason != "coalesced"]
            if len(lost) == len(rows):
                text = f"{track.name(at)} waited until {show_time(seen[-1].at)}, and then: {[*map(str, rows)]}"
                yield "wait-lost", text, _excuse_loss(evidence, track, at, seen)
        for at, run in track.started.items():
            is_old = run.start - at > WINDOW + 3 and not run.clock_error and evidence.first <= at <= evidence.last
            if (
                is_old
                and run.job.on_missed == "skip"
                and not run.job.queue
                and not track.is_started_by_window(run)
                and not _may_have_waited(evidence, run, waits)
            ):
                yield "started-too-late", f"{run} never waited"


def _may_have_waited(evidence, run, waits):
    """Return True if a run was seen waiting, or a leader ended between its write in the window and the next sample."""
    writes = (each for each in evidence.appends if not each.refused and run.at <= each.at <= run.at + WINDOW)
    is_unseen = any(not any(leads and at > each.at for at, leads, _ in each.life.samples) for each in writes)
    return (run.at, 0) in waits or (run.claimed and is_unseen and bool(get_pool(run.job) or get_parents(run.job)))


def judge_reruns(evidence):
    """Each attempt of a confirmed rerun starts, or gets a row."""
    for each in (each for each in evidence.repeats if (each.job, each.at, each.attempt) in evidence.confirmed):
        track = evidence.get_track(each.job, each.life)
        fates = (*track.runs, *track.rows)
        if each.made <= evidence.last and not any((e.at, e.attempt) == (each.at, each.attempt) for e in fates):
            excuse = _excuse_loss(evidence, track, None, [Sighting(each.made, each.life, None)])
            yield "rerun-lost", f"{track.name(each.at)}#{each.attempt}, added at {show_time(each.made)}", excuse


def _find_next_lead(track, since):
    """Return the first time after ``since`` at which a daemon has led for long enough to take up all waits."""
    times = range(math.ceil(since), int(track.evidence.end))
    return next(
        (at + AFTER_HANDOVER for at in times for life in track.lives if life.led(at, at + AFTER_HANDOVER)), math.inf
    )


def _excuse_loss(evidence, track, at, seen):
    first, last = seen[0], seen[-1]
    rows = track.get_skips(at) if at else ()
    is_missed = bool(rows) and rows[0].reason in MISSED
    if is_missed and any(
        each.start + WINDOW <= rows[0].made for each in evidence.find_episodes(_FULL, last.at, last.at)
    ):
        return "no_room_for_its_claim"
    if rows and all(excuses.written_by_fast_clock(evidence, row) for row in rows):
        return "written_by_fast_clock"
    if not track.claimed:
        if not evidence.has_state and last.life.end < evidence.end:
            return "no_store_for_the_wait"
        if excuses.ended_without_state(evidence, last.life, first.at - 1):
            return "no_store_for_the_wait"
        return None
    # Without a row, the wait was lost by the time at which the next leader would have shown it.
    if evidence.has_forgotten(first.at - 1, rows[0].made if rows else _find_next_lead(track, last.at)):
        return "the_log_forgot_it"
    spells = [(each.start - 1, each.end + 2) for each in evidence.find_episodes(SILENCE, first.at - 1, last.at)]
    return "never_logged" if spells and excuses.is_covered(first.at, last.at, spells) else None
