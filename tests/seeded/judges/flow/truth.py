"""What was really so at a time: who took room in a pool, and how an occurrence had ended."""

import math

from cronstable.api import Outcome
from cronstable_daemon.engine.retry.rules.ownership import LOCK_TTL
from tests.seeded.evidence import AMNESIA, LOG_FAULTS, STATE_FAULTS
from tests.seeded.excuses import BRIDGED, WRITE_TIME
from tests.seeded.plan import TTL, get_pool

SILENCE = frozenset({*LOG_FAULTS, "freeze"})
"""The faults that keep a node from being heard."""
TROUBLE = frozenset({*SILENCE, *STATE_FAULTS, *AMNESIA, "kill", "clock"})


def list_configs(evidence, life, at):
    """Return the job sets by which a daemon may have admitted a run that started at a time."""
    since = at - 0.1
    while earlier := [e.start for e in evidence.find_episodes(TROUBLE, since - 1, at, life.node) if e.start < since]:
        since = min(earlier)
    return life.get_configs(since, at)


def list_members(evidence, pool, job, life, at):
    """Return the active runs that ``job`` shares a pool with on a daemon. A run stays in the pool it began in."""

    def is_member(run):
        is_local = "EveryNode" in (job.policy, run.job.policy)
        return pool.name == getattr(get_pool(run.job), "name", None) and (run.life.node == life.node or not is_local)

    return [run for run in evidence.runs if run.start <= at < run.end and is_member(run)]


def find_verdict(evidence, run):
    """Return the time at which a node first called a run interrupted."""
    rows = (row for row in evidence.shown if row.record.key.run_id == run.id and row.record.outcome is Outcome.UNKNOWN)
    return min((row.made for row in rows), default=math.inf)


def is_lost(evidence, run, life, at):
    """Name the reason why a daemon cannot know that a run of another daemon is still active, or return None."""
    if run.life is life:
        return None
    if run.life.killed and run.life.end <= at:
        # The next daemon on a machine finds its processes.
        if run.life.node == life.node:
            return None
        if not run.claimed or find_verdict(evidence, run) <= at + 1:
            return "its_daemon_is_dead"
    if evidence.has_forgotten(run.start - 1, at):
        return "the_log_forgot_it"
    # Only notes tell of a run without a claim, so a silence of any length hides it until the next poll.
    since, least = (run.start, BRIDGED) if run.claimed else (at - TTL, 0)
    if any(evidence.measure_longest(SILENCE, since, at, node) > least for node in (run.life.node, life.node)):
        return "its_daemon_was_silent"
    return None


def _list_round(evidence, track, at, now):
    """Return the runs of an occurrence that count at a time. An operator's rerun begins a new round."""
    runs = [run for run in track.runs if run.at == at]
    # A second start of an attempt is a matter for promise 0. Nobody could foresee it.
    runs = [run for run in runs if run.start <= now or run is track.attempts[at, run.attempt][0]]
    known = {each.attempt for each in (*runs, *evidence.list_shown(track)) if each.at == at}
    repeats = [each for each in evidence.list_repeats(track, at) if each.attempt in known]
    first = max((each.attempt for each in repeats if each.made <= now), default=0)
    end = min((each.attempt for each in repeats if each.attempt > first), default=math.inf)
    return [run for run in runs if first <= run.attempt < end]


def describe_end(evidence, track, at, now):
    """Return how an occurrence had really ended by ``now``: "pending", "nothing" or an outcome. Add its last run."""
    runs = _list_round(evidence, track, at, now)
    if not runs:
        # A claim that never led to a process is an interrupted run too.
        rows = (row for row in evidence.list_shown(track) if row.at == at and row.made <= now + 1)
        is_claimed = any(row.record.interrupted and (at, row.attempt) not in track.attempts for row in rows)
        return "interrupted" if is_claimed else "nothing", None
    repairs = [run for run in track.runs if run.stands_for == at and run.start >= runs[0].start]
    if success := next((run for run in (*runs, *repairs) if run.code == 0 and run.end <= now), None):
        return "success", success
    last = max(runs, key=lambda run: run.end)
    if last.end > now:
        return "pending", last
    if last.code is not None:
        return "failure", last
    is_cancelled = any(row.record.outcome is Outcome.CANCELLED for row in track.rows_by_run[last.id])
    return "cancelled" if is_cancelled or last.end < last.life.end else "interrupted", last


def _find_lock_wait(evidence, at):
    """Return how long a killed daemon's lock can keep the end of a retry out of the shared store."""
    is_locked = evidence.has_shared_state and evidence.find_episodes({"kill"}, at - LOCK_TTL, at)
    return LOCK_TTL if is_locked else 0


def was_locked_out(evidence, job, life, start, end):
    """Return True if a daemon deferred a job's retry between two times, while a killed one may have taken its lock."""
    lines = (at for at, _, text in life.lines if text.startswith(f"job {job}: retry") and "is deferred" in text)
    # A successor counts the lock's time from when it first sees it.
    kills = [other.end for other in evidence.lives if other.killed and evidence.has_shared_state]
    return any(start <= at <= end and kill < at < kill + 2 * LOCK_TTL for at in lines for kill in kills)


def find_end(track, at):
    """Return the time from which nothing more could come of an occurrence."""
    runs = [run for run in track.runs if run.at == at]
    # What a fast clock wrote about a time to come gives way.
    rows = [row.made for row in track.rows if row.at is not None and row.at <= at <= min(row.until, row.made)]
    if track.evidence.list_repeats(track, at):
        return max([*rows, *(run.end for run in runs)], default=at) + track.job.delay + 1
    if not runs:
        return min(rows, default=math.inf if at in track.possible and at >= track.evidence.first else at)
    last = max(runs, key=lambda run: run.end)
    if last.life.end <= last.end:
        return max(last.end, *rows) if rows else math.inf
    if last.code and last.attempt < last.job.retries:
        # The sequence was cut short: it was given up, or a newer run took its place.
        ends = [each.at for each in track.given_up.get(at, ())] + [made for made in rows if made > last.end + 1]
        newer = [run for run in track.runs if run.start > last.start and run.at not in (None, at)][:1]
        # If its daemon was killed at once, the store still has the retry.
        ends += [run.start for run in newer if not (run.life.killed and run.life.end < run.start + WRITE_TIME)]
        end = max(last.end, min(ends, default=math.inf))
        return end + _find_lock_wait(track.evidence, end)
    return last.end
