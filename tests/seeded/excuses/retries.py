"""Excuses for a retry sequence that ends in silence, or too early."""

from cronstable_daemon.engine.retry.rules.decisions import TAKEOVER_GRACE
from cronstable_daemon.engine.retry.rules.ownership import REQUEST_TIMEOUT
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


def newer_run_awaited_its_claim(track, run, report):
    """A newer occurrence was due, and replaced a retry that had not started. The log delayed the claims of both."""
    newer = next((each for each in track.runs if each.claimed and run.at < (each.at or 0) <= report.at), None)
    spells = list_spells(track.evidence, report.life, NO_LOG)
    return newer is not None and is_covered(min(run.end + run.job.delay, report.at), newer.start, spells)


def job_was_withdrawn(track, run, report):
    """A sequence ends when its job is removed, renamed or disabled. Any other edit keeps it."""
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.start, report.at))
    return any(run.job.name not in jobs or not jobs[run.job.name].enabled for jobs in configs)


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


def attempt_was_interrupted(track, run, report):
    """An attempt whose outcome is unknown ends its sequence. The row of that attempt is judged by promise 4."""
    return report.record.interrupted or (
        outlived_its_daemon(track.evidence, run) and report.record.outcome == "unknown"
    )


def overtaken_before_takeover(track, run, report):
    """Without claims, a new owner finds a retry within a minute. The next occurrence started before that."""
    due = run.end + run.job.delay
    newer = next((each for each in track.runs if each.at != run.at and run.start < each.start <= report.at), None)
    has_moved = track.is_best_effort and newer is not None and not run.life.led(run.start, due + 1)
    return has_moved and not track.find_able(due, newer.start, seconds=SCAN_TIME)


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
    delays = list_spells(track.evidence, run.life, NO_LOG if track.elected else {"freeze"})
    faults = track.evidence.find_episodes(STATE_FAULTS, run.life.start, run.life.end, run.life.node)
    delays += [(each.start, min(each.end, timeout)) for each in faults if each.kind != "state-outage" or each.note]
    return (
        (run.life.killed or (run.claimed and track.evidence.has_forgotten(run.end)))
        and run.attempt < run.job.retries
        and died_with_the_only_copy(track.evidence, run)
        and is_covered(run.end + run.job.delay, run.life.end, delays)
    )


def job_was_removed(track, run):
    """A job that is removed by a restart has no reporter left. Its sequence ends in a cancellation."""
    configs = (jobs for life in track.lives for jobs in life.get_configs(run.end, track.evidence.end))
    is_cancelled = any(row.at == run.at and row.record.outcome == "cancelled" for row in track.rows)
    return is_cancelled and any(run.job.name not in jobs for jobs in configs)


def for_open_sequence(track, run):
    own = any_of(
        retry_died_with_its_node,
        job_was_removed,
        node_left_the_cluster,
    )
    return for_lost_report(track.evidence, run) or own(track, run)


for_short_sequence = any_of(
    newer_run_awaited_its_claim,
    job_was_withdrawn,
    handover_without_state,
    stopped_without_state,
    attempt_was_interrupted,
    overtaken_before_takeover,
    given_up_under_new_name,
)
