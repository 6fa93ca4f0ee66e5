"""Decides from the answers of the nodes which work is lost."""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct

from cronstable.cron.expression import Schedule
from cronstable.model.cluster_view import PeerStatus, PeerView
from cronstable.model.runs import Outcome, RunKey, RunRecord, Trigger, is_skipped_start
from cronstable_daemon.engine.occurrences.ranges import TimeRange, has_occurrence, span, subtract
from cronstable_daemon.engine.retry.rules.decisions import ends_sequence
from cronstable_daemon.features.leaseless.rules.messages import JobAnswer, OpenWork, OrphanedRun, WorkAnswer

RANGES_KEPT: Final = 24
"""The most ranges of one job in a list. That bounds the memory, and the size of a message."""
_SILENT: Final = JobAnswer(is_pending=True)


def add_times(
    ranges: Iterable[TimeRange], new: Iterable[TimeRange], schedule: Schedule | None = None
) -> list[TimeRange]:
    """Return the union, in order. Beyond ``RANGES_KEPT``, the oldest ranges are joined with the times between them.

    With a ``schedule``, ranges that none of its occurrences separates are joined too.
    """
    joined: list[TimeRange] = []
    for each in sorted((*ranges, *new)):
        if joined and _can_join(joined[-1], each, schedule):
            joined[-1] = TimeRange(joined[-1].after, max(joined[-1].until, each.until))
        else:
            joined.append(each)
    excess = len(joined) - RANGES_KEPT
    return joined if excess <= 0 else [span(joined[: excess + 1]), *joined[excess + 1 :]]


def _can_join(earlier: TimeRange, later: TimeRange, schedule: Schedule | None) -> bool:
    """Return True if the ranges overlap, or if ``schedule`` has no occurrence between them."""
    if earlier.until > later.after:
        return True
    return schedule is not None and not has_occurrence(schedule, TimeRange(earlier.until, later.after))


def intersect(ranges: Sequence[TimeRange], others: Iterable[TimeRange]) -> list[TimeRange]:
    """Return the parts of ``ranges`` that ``others`` cover."""
    return subtract(ranges, subtract(ranges, others))


def keep_single_times(ranges: Iterable[TimeRange]) -> list[TimeRange]:
    """Return the ranges that stay valid under another schedule. A longer one may hold times that were never due."""
    return [each for each in ranges if each.until - each.after == 1]


def is_over(orphan: OrphanedRun, rows: Iterable[RunRecord], running: Iterable[RunKey]) -> bool:
    """Return True if the job's ``rows`` or ``running`` runs have the orphan's run, or the retry that it planned.

    A manual run that has done the work takes the place of that retry.
    """
    key = orphan.key
    if not orphan.has_failed:
        return any(each.run_id == key.run_id for each in (*running, *(row.key for row in rows)))
    since = orphan.started_at or 0
    runs = list(running)
    for row in rows:
        if ends_sequence(row, key, since):
            return True
        if not is_skipped_start(row) and row.order >= since:
            runs.append(row.key)
    return any(run.scheduled_at == key.scheduled_at and run.attempt > key.attempt for run in runs)


def is_given_up(rows: Sequence[RunRecord], own_node: str) -> bool:
    """Return True if another node has abandoned or run the retry of this node's last failed run."""
    failures = (row for row in rows if row.node == own_node and row.outcome is Outcome.FAILURE)
    if (failed := max(failures, key=lambda row: row.order, default=None)) is None:
        return False
    retry = (failed.key.scheduled_at, failed.key.attempt + 1, Trigger.RETRY)
    for row in rows:
        if row.node == own_node or row.order < failed.order:
            continue
        key = row.key
        if key.scheduled_at is None and key.run_id:
            continue  # A manual run has no time, so this run may be the retry of a different manual run.
        if (key.scheduled_at, key.attempt, key.trigger) == retry:
            return True
    return False


class Losses(Struct, frozen=True):
    """The lost work of a job.

    Every node says that it has not started the ``unstarted`` times. A lost node may have started the ``unknown`` ones.
    The ``early`` times, which are among those, were due before a quorum had the job.
    """

    unstarted: Sequence[TimeRange]
    unknown: Sequence[TimeRange]
    orphans: Sequence[OrphanedRun]
    early: Sequence[TimeRange] = []


def name_members(own_node: str, peers: Sequence[PeerView], answers: Sequence[WorkAnswer]) -> list[str | None]:
    """Return the name of each member, or None. Only the others can name a peer that stopped before this node began."""
    others = [peer for peer in peers if peer.status is not PeerStatus.SELF]
    members: list[str | None] = [own_node, *(peer.node_name for peer in others if peer.node_name)]
    for host in (peer.host for peer in others if not peer.node_name):
        names = {answer.peer_names[host] for answer in answers if host in answer.peer_names}
        # Behind tunnels, one address can lead each node to another peer.
        is_clear = len(names) == 1 and names.isdisjoint(members)
        members.append(names.pop() if is_clear else None)
    return members


def find_losses(work: OpenWork, answers: Sequence[WorkAnswer], members: Iterable[str | None]) -> Losses | None:
    """Return the part of ``work`` that no node knows of, or None if a node must be asked again.

    ``answers`` include this node's own. ``members`` has the name of each node of the cluster, or None for a node that
    has never answered.
    """
    found = [answer.jobs.get(work.job, _SILENT) for answer in answers]
    if any(each.is_pending for each in found):
        return None
    over = {orphan for each in found for orphan in each.over}
    times = subtract(work.times, (known for each in found for known in each.known))
    # A node whose clock or scheduler is behind may still start the later times.
    times = unstarted = intersect(times, [TimeRange(0, min(answer.watched.until for answer in answers))])
    for member in (*members, *work.circumstances.owners):  # An owner may have left the cluster since.
        watched = [answer.watched for answer in answers if answer.node == member]
        absent = [answer.absences[member] for answer in answers if member in answer.absences]
        unstarted = intersect(unstarted, (*watched, *absent))
    orphans = {(each.key.run_id, each.has_failed): each for each in work.orphans if each not in over}
    early = subtract(intersect(times, work.circumstances.early), (agreed for each in found for agreed in each.agreed))
    return Losses(unstarted, subtract(times, unstarted), [*orphans.values()], early)
