"""Excuses for a retry sequence that ends in silence, or too early."""

from cronstable.engine.retry.rules.decisions import TAKEOVER_GRACE
from cronstable.engine.retry.rules.ownership import LOCK_TTL, REQUEST_TIMEOUT
from cronstable.engine.retry.scan.lost_launches import LAUNCH_GRACE
from tests.seeded.evidence import STATE_FAULTS
from tests.seeded.excuses.reports import died_with_the_only_copy, for_lost_report, outlived_its_daemon
from tests.seeded.excuses.spells import (
    NO_LOG,
    REOPEN_TIME,
    SCAN_TIME,
    any_of,
    ended_without_state,
    is_covered,
    list_spells,
    list_spells_without_state,
)
from tests.seeded.plan import get_pool


def newer_late_start_follows(track, run, report):
    """Only the newest late start of a job is retried. A newer one was due when this one failed, and is next."""
    newer = (each for each in track.runs if each.catch_up and run.at < each.at <= run.end)
    return run.catch_up and any(newer)


def newer_run_awaited_its_claim(track, run, report):
    """A newer occurrence was due, and replaced a retry that had not started. The log held up the claims of both."""
    newer = next((each for each in track.runs if each.claimed and run.at < (each.at or 0) <= report.at), None)
    spells = list_spells(track.evidence, report.life, NO_LOG)
    return newer is not None and is_covered(min(run.end + run.job.delay, report.at), newer.start, spells)


def job_was_edited(track, run, report):
    """A sequence ends when its job is changed, removed or disabled."""
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.start, report.at))
    return any(jobs.get(run.job.name) != run.job for jobs in configs)


def handover_without_state(track, run, report):
    """Promise 5: without a shared state store, a handover or a stop abandons the retry."""
    evidence, life, until = track.evidence, run.life, report.at
    if evidence.has_shared_state or not track.claimed:
        return not evidence.has_state and min(life.end, life.stopping) <= until
    return not life.led(run.start, until) or bool(evidence.find_episodes(NO_LOG, run.start, until, life.node))


def stopped_without_state(track, run, report):
    """A daemon that stops while its state store is away cannot leave the retry there, so it reports the failure."""
    evidence, life = track.evidence, run.life
    is_away = any(start <= life.end <= end for start, end in list_spells_without_state(evidence, life))
    return life.stopping <= report.at and is_away and ended_without_state(evidence, life, max(life.stopping, run.end))


def stopped_behind_a_dead_lock(track, run, report):
    """A killed daemon may have held the job's lock. A new one stopped before it had seen that lock expire.

    It could not offer the retry in the store without the lock, so it reported the failure.
    """
    evidence, life = track.evidence, run.life
    is_new = bool(evidence.find_episodes({"kill"}, 0, life.start)) and life.end < life.start + LOCK_TTL
    is_stopping = report.life is life and life.stopping <= run.end
    return track.is_best_effort and evidence.has_shared_state and is_new and is_stopping


def attempt_was_interrupted(track, run, report):
    """An attempt whose outcome is unknown ends its sequence. The row of that attempt is judged by promise 4."""
    return report.record.interrupted or (
        outlived_its_daemon(track.evidence, run) and report.record.outcome == "unknown"
    )


def killed_while_retry_awaited_claim(track, run, report):
    """The state store had the retry as launched, and the log took no claim until its leader was killed.

    A log that is trimmed or has a hole cannot prove that, so the retry is not started. It gets a row and a report.
    """
    evidence, due = track.evidence, run.end + run.job.delay
    has_row = any(
        (row.at, row.attempt, row.record.outcome) == (run.at, run.attempt + 1, "cancelled") for row in track.rows
    )
    killed = (life for life in track.lives if life.killed and due <= life.end <= report.at)
    is_held_up = any(is_covered(due, life.end, list_spells(evidence, life, NO_LOG)) for life in killed)
    return track.claimed and evidence.has_state and has_row and is_held_up


def overtaken_before_takeover(track, run, report):
    """Without claims, a new owner finds a retry within a minute. The next occurrence started before that."""
    due = run.end + run.job.delay
    newer = next((each for each in track.runs if each.at != run.at and run.start < each.start <= report.at), None)
    has_moved = track.is_best_effort and newer is not None and not run.life.led(run.start, due + 1)
    return has_moved and not track.find_able(due, newer.start, seconds=SCAN_TIME)


def early_start_gave_way(track, run, report):
    """A job has one sequence. That of an occurrence which is still far ahead gives way to the new leader's own."""
    is_early = run.clock_error > 0 and run.at > report.at + TAKEOVER_GRACE
    own = [each for each in track.runs if each.life is report.life and each.start <= report.at][-1:]
    has_own = any(each.code and each.attempt < each.job.retries for each in own)
    return is_early and report.life is not run.life and has_own


def given_up_under_new_name(track, run, report):
    """A single daemon may report the retry of a former host name instead of making it, once that is overdue."""
    is_renamed = not track.elected and report.life.hostname != run.life.hostname
    refusals = track.evidence.find_episodes({"receiver"}, run.end, report.at)
    is_late = track.find_able(run.end + run.job.delay, report.at, seconds=int(TAKEOVER_GRACE) + REOPEN_TIME)
    return is_renamed and (bool(refusals) or not is_late)


def node_left_the_cluster(track, run):
    """Only its own node retries an ``EveryNode`` job. No daemon of that name could, and the name never returned."""
    is_replaced = track.node is not None and any(
        life.node == track.node and life.start > track.lives[-1].start for life in track.evidence.lives
    )
    is_waiting = run.attempt < run.job.retries and not track.find_able(run.end + run.job.delay, track.evidence.end)
    return is_replaced and is_waiting


def retry_died_with_its_node(track, run):
    """A daemon ended while a retry waited. No store had heard of the run before the kill, or the log forgot it.

    The retry was not due yet, or its daemon was frozen, or the retry waited for a lease, a claim or a silent store.
    """
    timeout = run.end + run.job.delay + REQUEST_TIMEOUT
    held_up = list_spells(track.evidence, run.life, NO_LOG if track.elected else {"freeze"})
    faults = track.evidence.find_episodes(STATE_FAULTS, run.life.start, run.life.end, run.life.node)
    held_up += [(each.start, min(each.end, timeout)) for each in faults if each.kind != "state-outage" or each.note]
    return (
        (run.life.killed or (run.claimed and track.evidence.has_forgotten(run.end)))
        and run.attempt < run.job.retries
        and died_with_the_only_copy(track.evidence, run)
        and is_covered(run.end + run.job.delay, run.life.end, held_up)
    )


def killed_between_launch_and_spawn(track, run):
    """The state store had a ``PreferLeader`` retry as launched, and its daemon was killed while it awaited a claim.

    Such a retry can start without a claim, so no other daemon can rule its run out.
    """
    life, due = run.life, run.end + run.job.delay
    is_held_up = due <= life.end and is_covered(due, life.end, list_spells(track.evidence, life, NO_LOG))
    is_launched = track.evidence.has_state and run.attempt < run.job.retries and run.job.policy == "PreferLeader"
    return track.claimed and life.killed and is_launched and is_held_up


def successor_left_during_the_grace(track, run):
    """A launched retry died with its leader. The next one planned a newer retry, and left before it had judged that.

    A daemon looks only at the last launch in the job's stream.
    """
    life, due = run.life, run.end + run.job.delay
    is_held_up = due <= life.end and is_covered(due, life.end, list_spells(track.evidence, life, NO_LOG))
    newer = next((each for each in track.runs if each.start > life.end), None)
    has_left = newer is not None and bool(newer.code) and not newer.life.led(newer.start, newer.start + LAUNCH_GRACE)
    return track.claimed and track.evidence.has_shared_state and life.killed and is_held_up and has_left


def retry_died_in_a_full_pool(track, run):
    """No store had heard of a retry without a claim. It was due, and waited for its pool until the kill.

    The pool was full of runs, or was shown as full. An admitted attempt has a permit while it waits for a silent store.
    """
    evidence, pool, due, end = track.evidence, get_pool(run.job), run.end + run.job.delay, run.life.end
    is_lost = run.life.killed and not run.claimed and died_with_the_only_copy(evidence, run)
    if pool is None or not is_lost or run.attempt == run.job.retries:
        return False
    members = [each for each in evidence.runs if get_pool(each.job) == pool and each.life is run.life]
    spells = [(each.start, each.end) for each in members if each.start <= end and due <= each.end]
    last = (each.wait for each in evidence.sightings if each.life is run.life and each.at >= end - 1)
    held = {(wait.job, wait.scheduled_at, wait.attempt) for wait in last if "is full" in wait.reason}
    is_shown = evidence.has_state and (run.job.name, run.at, run.attempt + 1) in held
    return is_shown or (len(spells) >= pool.limit and is_covered(due, end, spells))


def job_was_removed(track, run):
    """A job that is removed by a restart has no reporter left. Its sequence ends in a cancellation."""
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.end, track.evidence.end))
    is_cancelled = any(row.at == run.at and row.record.outcome == "cancelled" for row in track.rows)
    return is_cancelled and any(run.job.name not in jobs for jobs in configs)


def log_lost_the_retry_of_a_stopped_node(track, run):
    """With local stores, a node that returns takes its retry for reported if the log no longer has the entry.

    The log had lost that entry before a leader could inherit it. The retry gets only its ``cancelled`` row.
    """
    evidence, life = track.evidence, run.life
    rows = (
        row for row in track.rows if (row.at, row.attempt, row.record.outcome) == (run.at, run.attempt + 1, "cancelled")
    )
    returns = [row.made for row in rows if row.life.node == life.node and row.life.start >= life.end]
    is_local = track.claimed and evidence.has_state and not evidence.has_shared_state
    return is_local and any(evidence.has_forgotten(run.end, at) for at in returns)


def for_open_sequence(track, run):
    own = any_of(
        retry_died_with_its_node,
        killed_between_launch_and_spawn,
        successor_left_during_the_grace,
        retry_died_in_a_full_pool,
        job_was_removed,
        node_left_the_cluster,
        log_lost_the_retry_of_a_stopped_node,
    )
    return for_lost_report(track.evidence, run) or own(track, run)


for_short_sequence = any_of(
    newer_late_start_follows,
    newer_run_awaited_its_claim,
    job_was_edited,
    handover_without_state,
    stopped_without_state,
    stopped_behind_a_dead_lock,
    attempt_was_interrupted,
    killed_while_retry_awaited_claim,
    overtaken_before_takeover,
    early_start_gave_way,
    given_up_under_new_name,
)
