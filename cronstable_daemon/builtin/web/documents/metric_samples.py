"""Pure functions that collect metric samples from a host snapshot."""

from collections.abc import Container, Iterator, Mapping
from typing import Final

from msgspec import Struct

from cronstable.api import (
    Histogram,
    HostSnapshot,
    Job,
    JobHealth,
    JobMetrics,
    JobRuns,
    Lateness,
    Maintenance,
    OpCount,
    Outcome,
    PeerStatus,
    Reason,
    RowKind,
    RunRecord,
)
from cronstable_daemon.builtin.web.documents import metric_families as f
from cronstable_daemon.builtin.web.documents.cluster import SPREAD
from cronstable_daemon.builtin.web.documents.metric_families import Family
from cronstable_daemon.builtin.web.documents.removed_jobs import is_stand_in

type Sample = tuple[Family, tuple[str, ...], float | Histogram]
"""A metric sample: its family, its label values and its value."""

# Counters are exported at 0 for these label values, because increase() misses the first event of a new series.
DROPPED_WRITE_KINDS: Final = (
    "run-record",
    "checkpoint",
    "retry",
    "reboot-marker",
    "inflight",
    "counters",
    "manifest",
    "pause",
    "slot",
    "log",
    "fleet",
    "action",
)
_CLAIM_ANSWERS: Final = ("won", "taken", "fenced", "full", "unknown")
_BLOCKED_CAUSES: Final = ("log-full", "log-unavailable", "log-slow", "clock-behind")
_STATE_OPERATIONS: Final = ("append", "read", "list", "trim", "get", "put", "delete", "put_aside")
_RUN_REASONS: Final = frozenset(
    {Reason.NO_ELECTION, Reason.EVERY_NODE, Reason.LEADER, Reason.OWNER, Reason.AVAILABLE}
    | {Reason.MANUAL, Reason.CATCH_UP, Reason.STARTED_UNCLAIMED}
)


def _iter_decision_labels() -> Iterator[tuple[str, str, bool]]:
    """Yield each verdict and reason that a decision can have, and whether that decision is final."""
    for reason in (*_RUN_REASONS, Reason.MANAGER_ABSENT):
        yield "run", reason.value, True
    for reason in set(Reason) - _RUN_REASONS:
        yield "skip", reason.value, True
        yield "skip", reason.value, False
        yield "defer", reason.value, False


_DECISIONS: Final = tuple(_iter_decision_labels())


class SampleInputs(Struct, frozen=True):
    """The inputs of one job's samples. Equal inputs produce equal samples."""

    job: Job
    counters: JobMetrics | None
    running: int
    paused: bool
    muted: bool
    window: Maintenance | None
    due: int | None
    last: RunRecord | None
    last_success: float | None
    last_failure: float | None
    is_failing: bool
    late: tuple[Lateness, ...]
    bounds: tuple[float, ...]
    slow: bool
    health: str
    to_repair: int


def collect_job_facts(
    snapshot: HostSnapshot, slow: Container[str], health: Mapping[str, JobHealth], runs: Mapping[str, JobRuns]
) -> Iterator[SampleInputs]:
    """Yield the metric inputs of every job. ``slow`` names the jobs that are slower than usual."""
    for name, job in snapshot.jobs.items():
        last = runs[name].last
        yield SampleInputs(
            job=job,
            counters=snapshot.tally.jobs.get(name),
            running=len(snapshot.live.get(name, ())),
            paused=name in snapshot.paused,
            muted=name in snapshot.muted,
            window=snapshot.maintenance.get(name),
            due=snapshot.next_fires.get(name),
            last=None if last is None else last.run,
            last_success=runs[name].last_success,
            last_failure=runs[name].last_failure,
            is_failing=last is not None and last.failing,
            late=snapshot.late.get(name, ()),
            bounds=snapshot.tally.bounds,
            slow=name in slow,
            health=health[name].name,
            to_repair=health[name].to_repair,
        )


def collect_job(facts: SampleInputs) -> Iterator[Sample]:
    """Yield the metric samples of one job."""
    job = facts.job
    name = (job.name,)
    if is_stand_in(job):
        if facts.to_repair:
            yield f.TO_REPAIR, name, facts.to_repair
        return
    counters = facts.counters or JobMetrics()
    for status in (Outcome.SUCCESS, Outcome.FAILURE, Outcome.CANCELLED, Outcome.SKIPPED, Outcome.UNKNOWN):
        yield f.RUNS, (job.name, status.value), getattr(counters, status.value)
    yield f.DURATION, name, counters.duration or Histogram.empty(facts.bounds)
    yield f.RETRIES, name, counters.retries
    yield f.PERMANENT, name, counters.permanent_failures
    yield f.START_FAILURES, name, counters.start_failures
    yield f.MISSED, name, counters.missed
    # The counters remember a time whose row is too old to have been read.
    if (succeeded_at := facts.last_success or counters.last_success) is not None:
        yield f.LAST_SUCCESS, name, succeeded_at
    if (failed_at := facts.last_failure or counters.last_failure) is not None:
        yield f.LAST_FAILURE, name, failed_at
    yield f.JOB_INFO, (job.name, job.schedule.text, job.options.cluster_policy.value), 1
    for tag in job.options.tags:
        yield f.JOB_TAG, (job.name, tag), 1
    yield f.ENABLED, name, job.options.enabled
    yield f.HEALTH, (job.name, facts.health), 1
    yield f.TO_REPAIR, name, facts.to_repair
    yield f.RUNNING, name, facts.running
    if facts.running:
        yield f.SLOW, name, facts.slow
    yield f.PAUSED, name, facts.paused
    yield f.MUTED, name, facts.muted
    if facts.window is not None:
        yield f.MAINTENANCE, (job.name, facts.window.window), 1
    if facts.due is not None:
        yield f.NEXT_RUN, name, facts.due
    yield from _collect_last_run(facts)
    late = {breach.check for breach in facts.late}
    for check in _list_sla_checks(job):
        yield f.LATE, (job.name, check), check in late
        yield f.BREACHES, (job.name, check), counters.breaches.get(check, 0)
    if counters.peak_rss or job.options.raw.get("monitorResources", False) is not False:
        yield f.CPU, (job.name, "user"), counters.cpu_user
        yield f.CPU, (job.name, "system"), counters.cpu_system
    if counters.peak_rss:
        yield f.PEAK_RSS, name, counters.peak_rss


def _list_sla_checks(job: Job) -> list[str]:
    """Return the names of the job's SLA checks, without the ``Seconds`` suffix."""
    limits = job.options.raw.get("sla")
    given = limits.items() if isinstance(limits, dict) else ()
    return [key.removesuffix("Seconds") for key, value in given if value is not None]


def _collect_last_run(facts: SampleInputs) -> Iterator[Sample]:
    last = facts.last
    name = (facts.job.name,)
    if last is None:
        return
    yield f.LAST_RUN, name, last.finished_at
    if last.duration is not None:
        yield f.LAST_DURATION, name, last.duration
    if last.exit_code is not None:
        yield f.LAST_EXIT, name, last.exit_code
    if last.kind is RowKind.NOTHING_TO_DO:  # Such a run must neither begin nor end an alert on this gauge.
        yield f.LAST_OK, name, not facts.is_failing
    else:
        yield f.LAST_OK, name, last.outcome is Outcome.SUCCESS
    if last.resources is not None:
        yield f.LAST_CPU, name, last.resources.cpu
        yield f.LAST_RSS, name, last.resources.max_rss


def collect_daemon(snapshot: HostSnapshot) -> Iterator[Sample]:
    """Yield the samples about the daemon and its configuration."""
    enabled = sum(1 for job in snapshot.jobs.values() if job.options.enabled)
    yield f.INFO, (snapshot.version,), 1
    yield f.START_TIME, (), snapshot.started_at
    yield f.JOB_SET, (snapshot.job_set_id,), 1
    yield f.JOBS, ("enabled",), enabled
    yield f.JOBS, ("disabled",), len(snapshot.jobs) - enabled
    yield f.RELOAD_OK, (), snapshot.reload.ok
    yield f.RELOAD_AT, (), snapshot.reload.last_success
    yield f.NODES_MUTED, (), snapshot.nodes_muted_until or 0
    yield f.LOG_STORE_FAILING, (), "log-store" in snapshot.output_faults


def collect_work(snapshot: HostSnapshot) -> Iterator[Sample]:
    """Yield the samples about decisions, claims, notifications and event loop lag."""
    counters = snapshot.tally
    decisions = {**dict.fromkeys(_DECISIONS, 0), **counters.decisions}
    for (verdict, reason, final), count in sorted(decisions.items()):
        yield f.DECISIONS, (verdict, reason, "true" if final else "false"), count
    yield f.DECISION_DELAY, (), counters.decision_delay
    yield f.UNREAD, (), len(snapshot.unread_jobs)
    yield f.CATCH_UPS, (), counters.catch_ups
    claims = {**dict.fromkeys(_CLAIM_ANSWERS, 0), **counters.claims}
    for answer, count in sorted(claims.items()):
        yield f.CLAIMS, (answer,), count
    yield f.CLAIM_DELAY, (), counters.claim_delay
    yield f.LOOP_LAG, (), counters.loop_lag[0]
    yield f.LOOP_LAG_MAX, (), counters.loop_lag[1]
    for notifier, deliveries in sorted(counters.notifiers.items()):
        yield f.MESSAGES, (notifier, "sent"), deliveries.sent
        yield f.MESSAGES, (notifier, "failed"), deliveries.failed
        yield f.MESSAGES, (notifier, "dropped"), deliveries.dropped


def collect_admission(snapshot: HostSnapshot) -> Iterator[Sample]:
    """Yield the samples about this node's waiting attempts and pools."""
    yield f.WAITING, (), sum(map(len, snapshot.waiting.values()))
    for name, use in snapshot.pools.items():
        if use.limit is not None:
            yield f.POOL_LIMIT, (name,), use.limit
        yield f.POOL_ACTIVE, (name,), len(use.active)
        yield f.POOL_WAITING, (name,), use.waiting
        yield f.POOL_OLDEST, (name,), max(0.0, snapshot.at - (use.queued_since or snapshot.at))
        yield f.POOL_WAITS, (name,), use.waits
        yield f.POOL_WAITED, (name,), use.waited


def collect_web(snapshot: HostSnapshot, streams: int, own: Mapping[tuple[str, str], float]) -> Iterator[Sample]:
    """Yield the stream count and all certificate expiry times. ``own`` holds those of the web service."""
    yield f.STREAMS, (), streams
    for labels, expiry in {**snapshot.certificates, **own}.items():
        yield f.CERTIFICATE, labels, expiry


def collect_state(snapshot: HostSnapshot) -> Iterator[Sample]:
    """Yield the samples about the state store, if one is configured."""
    state = snapshot.state
    if state is None:
        return
    yield f.STATE_INFO, (state.backend, state.info.topology.value if state.info is not None else "unknown"), 1
    yield f.STATE_AVAILABLE, (), state.info is not None and not (state.error or state.write_error)
    operations = {**dict.fromkeys(_STATE_OPERATIONS, OpCount(count=0, errors=0, seconds=0.0)), **state.operations}
    for op, totals in sorted(operations.items()):
        yield f.STATE_OPS, (op,), totals.count
        yield f.STATE_ERRORS, (op,), totals.errors
        yield f.STATE_SECONDS, (op,), totals.seconds
    yield f.STATE_THROTTLED, (), state.throttled
    yield f.STATE_WAITED, (), state.throttle_wait
    if state.locks is not None:
        yield f.STATE_LOCKS, (), state.locks.acquisitions
        yield f.STATE_LOCK_WAIT, (), state.locks.waited
    for kind in dict.fromkeys((*DROPPED_WRITE_KINDS, *state.dropped)):
        yield f.STATE_DROPPED, (kind,), state.dropped.get(kind, 0)
    yield f.STATE_CAPACITY, (), state.workers
    yield f.STATE_INFLIGHT, (), state.inflight
    yield f.STATE_PEAK, (), state.peak


def collect_cluster(snapshot: HostSnapshot) -> Iterator[Sample]:
    """Yield the samples about this node's view of the cluster."""
    view = snapshot.cluster
    yield f.CLUSTER, (), view is not None
    if view is not None:
        spread = view.distribution == SPREAD
        yield f.CLUSTER_INFO, (view.backend, view.node_name, view.distribution), 1
        yield f.CLUSTER_SIZE, (), view.cluster_size
        yield f.QUORUM, (), view.quorum
        yield f.QUORATE, (), view.quorate
        yield f.IS_LEADER, (), view.is_leader and not spread
        if view.leader is not None and not spread:
            yield f.LEADER, (view.leader,), 1
        yield f.DIFFERENT_JOBS, (), len(snapshot.different_jobs)
        yield f.CONFLICT, ("nodename",), bool(view.conflict_names)
        yield f.CONFLICT, ("size",), bool(view.conflicting_sizes)
        yield f.CONFLICT, ("policy",), bool(view.conflicting_policies)
        if view.lease is None:
            for status in PeerStatus:
                yield f.PEERS, (status.value,), sum(1 for peer in view.peers if peer.status is status)
    if snapshot.election_configured:
        causes = () if snapshot.blocked is None else (snapshot.blocked.cause,)
        for cause in dict.fromkeys((*_BLOCKED_CAUSES, *causes)):
            yield f.BLOCKED, (cause,), cause in causes
        yield f.DRAINED, (), snapshot.drained
        yield f.CLOCK_AHEAD, (), snapshot.clock_ahead or 0.0
        yield f.LEADER_CHANGES, (), snapshot.tally.leader_transitions
        yield f.QUORUM_CHANGES, (), snapshot.tally.quorum_transitions
