"""A pool keeps its limit, serves the oldest first, and lets no wait outlast its deadline."""

from cronstable.api import Refused
from cronstable_daemon.engine.admission.controller import STORE_CHECK_INTERVAL
from cronstable_daemon.engine.claims.rules.handover import NOTE_POLL_INTERVAL
from tests.seeded import excuses
from tests.seeded.evidence import AMNESIA, show_time
from tests.seeded.excuses.spells import list_spells_without_state
from tests.seeded.judges.flow.truth import SILENCE, TROUBLE, is_lost, list_configs, list_members, was_locked_out
from tests.seeded.plan import TTL, WINDOW, get_pool


def judge_limits(evidence):
    """No run starts into a pool that is full of runs which the cluster knows of, unless it is forced."""
    for number, run in enumerate(evidence.runs):
        if not get_pool(run.job) or _is_forced(evidence, run):
            continue
        earlier = set(evidence.runs[:number])
        crowds = [_list_crowd(evidence, run, jobs, earlier) for jobs in _list_configs(evidence, run)]
        if not all(crowds):
            continue
        others, limit = crowds[-1]
        lost = [why for other in others if (why := _excuse(evidence, other, run))]
        text = f"{run} started beside {', '.join(map(str, others))}, with a limit of {limit}"
        yield "pool-exceeded", text, lost[0] if len(others) - len(lost) < limit else None


def _list_configs(evidence, run):
    """A queued run is admitted when it joins its job's queue."""
    configs = list_configs(evidence, run.life, run.start)
    return configs + (run.life.get_configs(run.at, run.start) if run.job.queue and run.at else [])


def _list_crowd(evidence, run, jobs, earlier):
    if not (pool := get_pool(jobs.get(run.job.name))):
        return None
    others = [each for each in list_members(evidence, pool, run.job, run.life, run.start) if each in earlier]
    return (others, pool.limit) if len(others) >= pool.limit else None


def _is_forced(evidence, run):
    forced = (
        each for each in evidence.requests if each.is_forced and (each.job, each.life) == (run.job.name, run.life)
    )
    return (
        run.at is None
        and not run.attempt
        and any(e.answer is None or getattr(e.answer, "detail", "") == run.id for e in forced)
    )


def _excuse(evidence, other, run):
    is_alone = not run.claimed and run.job.policy == "PreferLeader" and other.life is not run.life
    if is_alone and evidence.find_episodes(excuses.NO_LOG, run.start - TTL, run.start, run.life.node):
        return "prefer_leader_without_store"
    # The leader hears of a follower's forced run within one poll.
    if _is_forced(evidence, other) and run.start - other.start < (
        0.05 if other.life is run.life else NOTE_POLL_INTERVAL + 1
    ):
        return "admitted_before_the_forced_run"
    # A claim that is on its way cannot be called back.
    if _is_forced(evidence, other) and run.claimed and run.at <= other.start:
        spells = evidence.find_episodes(SILENCE, run.at, run.start, run.life.node)
        if any(each.start <= other.start and run.start < each.end + 2 for each in spells):
            return "admitted_before_the_forced_run"
    return is_lost(evidence, other, run.life, run.start)


def judge_refusals(evidence):
    """A manual start is refused for its pool only if that is full, and never if it is forced."""
    for each in evidence.requests:
        if not isinstance(each.answer, Refused) or "is full" not in str(each.answer):
            continue
        track = evidence.get_track(each.job, each.life)
        if each.is_forced or not _may_have_been_full(evidence, track, each.life, each.start, each.end):
            yield "start-refused", f"{each.job} at {show_time(each.start)} on {each.life.node}: {each.answer}"


def _may_have_been_full(evidence, track, life, start, end):
    if evidence.find_episodes({*TROUBLE, "stop", "rolling", "redeploy", "reload"}, start - 4 * TTL, end):
        return True
    jobs = life.get_configs(end, end)[-1]
    pool = get_pool(jobs.get(track.job.name))
    runs = [run for run in evidence.runs if pool and get_pool(run.job) == pool]
    return pool and sum(run.start <= end + 0.1 and start - 1 <= run.end for run in runs) >= pool.limit


def _list_queued(evidence):
    """Yield each attempt that was seen in a pool's queue, with its track and those sightings."""
    for track in evidence.flow_tracks:
        for key, sightings in evidence.get_waits(track).items():
            if queued := [each for each in sightings if each.wait.pool]:
                yield track, key, queued


def judge_queues(evidence):
    """An attempt does not pass an older one that was in the queue before it, also across a failover."""
    for track, (at, attempt), queued in _list_queued(evidence):
        # A leader that is cut off goes on showing its waits.
        started = min((run.start for run in track.attempts.get((at, attempt), ())), default=evidence.end)
        first, last = queued[0], next((each for each in reversed(queued) if each.at < started), queued[0])
        for run in evidence.runs:
            if not (
                run.at and at and not run.attempt and first.at < min(run.at, run.start) - 1 and run.start < last.at - 1
            ):
                continue
            is_local = "EveryNode" in (track.job.policy, run.job.policy)
            if getattr(get_pool(run.job), "name", None) != first.wait.pool or (is_local and run.life is not first.life):
                continue
            if at < run.at and not _may_pass(evidence, run, track, first, last):
                yield "passed-in-queue", f"{run} passed {track.name(at)}#{attempt}, queued at {show_time(first.at)}"


def _may_pass(evidence, run, track, first, last):
    """Return True if the older attempt was not in the same queue as the run, or could not start."""
    if run.job.policy != track.job.policy or (not run.claimed and track.claimed):
        return True
    if track.job.on_missed != "skip" and first.wait.since > first.wait.scheduled_at + WINDOW:
        # A catch-up of `onMissed` is as old as its arrival in the queue, and each leader brings it there anew.
        return first.life is not run.life or first.wait.since >= run.at
    spells = () if track.claimed else list_spells_without_state(evidence, run.life)
    if any(start <= run.start <= end + STORE_CHECK_INTERVAL for start, end in spells):
        # A wait that is in the state store leaves the queue while that store is away.
        return True
    if first.wait.attempt and was_locked_out(evidence, track.job.name, run.life, first.at, run.start):
        return True
    is_edited = any(len(life.configs) > 1 and life.configs[-1][0] > first.at for life in (first.life, last.life))
    # A retry that waits is kept in the state store, and only joins the queue again when it is read from there.
    is_unread = first.life is not last.life and (first.wait.attempt or not track.claimed)
    is_forgotten = evidence.find_episodes({*AMNESIA, "clock"}, first.at - 1, run.start)
    is_unlogged = first.life is not run.life and evidence.find_episodes(SILENCE, first.at - 1, first.at + 1)
    return is_edited or is_unread or is_forgotten or is_unlogged or track.may_be_paused(run.start)


def judge_deadlines(evidence):
    """A wait expires after ``maxWaitSeconds`` in a full pool: no sooner, and no later."""
    for track in evidence.flow_tracks:
        for row in evidence.list_shown(track):
            if row.reason != "wait-expired" or evidence.find_episodes(
                {"clock"}, min(row.at or 0, row.made - 60), row.made
            ):
                continue
            jobs = (jobs for life in track.lives for jobs in life.get_configs(row.at or 0, row.made))
            waits = [pool.max_wait for each in jobs if (pool := get_pool(each.get(row.job))) and pool.max_wait]
            if not waits or row.made < (row.at or 0) + min(waits) - 0.01:
                yield "expired-early", f"{row}"
            elif not _may_have_been_full(evidence, track, row.life, row.made - min(waits), row.made):
                yield "expired-with-room", f"{row}"
    for track, key, queued in _list_queued(evidence):
        for run in track.attempts.get(key, ()):
            yield from _judge_overrun(evidence, track, run, queued)


def _judge_overrun(evidence, track, run, queued):
    first = queued[0]
    jobs = [jobs for life in track.lives for jobs in life.get_configs(first.at - 1, run.start)]
    waits = [(pool := get_pool(each.get(run.job.name))) and pool.max_wait for each in jobs]
    if not (waits and all(waits)) or run.start <= first.at + max(waits) + 1 or run.job.queue:
        return
    excuse, deadline = None, first.at + max(waits)
    silences = [(each.start, each.end + 2) for each in evidence.find_episodes(SILENCE, 0, run.start, run.life.node)]
    lives = {first.life, run.life, *(each.life for each in queued)}
    clocks = [each for life in lives for each in evidence.find_episodes({"clock"}, first.at - 60, run.start, life.node)]
    if excuses.is_covered(deadline, run.start, silences):
        excuse = "admitted_in_time"
    elif evidence.find_episodes(SILENCE, first.at - 1, first.at + 1, first.life.node):
        excuse = "never_logged"
    elif evidence.has_forgotten(first.at - 1, run.start) or any(
        run.start <= deadline + abs(each.amount) + 1 for each in clocks
    ):
        excuse = "deadline_was_lost"
    yield "waited-too-long", f"{run} was in the queue at {show_time(first.at)}", excuse
