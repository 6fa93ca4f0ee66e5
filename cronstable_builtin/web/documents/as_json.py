"""Pure functions that build the API's JSON documents from a host snapshot."""

from __future__ import annotations

import json
import math
import shlex
from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import cast, overload

from cronstable.api import (
    ClusterPolicy,
    Decided,
    DecisionRecord,
    Event,
    FleetReport,
    HostSnapshot,
    Job,
    JobHistory,
    Json,
    Lateness,
    LeaderChanged,
    LeaseView,
    Metrics,
    Outcome,
    Pause,
    PeerView,
    QuorumChanged,
    Reloaded,
    Resources,
    RowKind,
    RunFinished,
    RunKey,
    RunRecord,
    RunStarted,
    Verdict,
    describe,
    hrw_owner,
    is_missed,
)
from cronstable_builtin.answers.cluster import ClaimsJson, ClusterJson, FleetJson, LeaseJson, PeerJson
from cronstable_builtin.answers.common import Answer, JsonObject
from cronstable_builtin.answers.events import (
    DecidedEventJson,
    FinishedEventJson,
    LeadershipEventJson,
    QuorumEventJson,
    ReloadedEventJson,
    StartedEventJson,
)
from cronstable_builtin.answers.jobs import (
    CountdownJson,
    CurrentUseJson,
    JobExtrasJson,
    JobHeadJson,
    JobJson,
    JobTailJson,
    ParamJson,
    PastOutcomeJson,
    PauseStateJson,
    SlaJson,
    SlotJson,
)
from cronstable_builtin.answers.runs import (
    DecisionJson,
    DecisionsJson,
    FailTextJson,
    ManualStartJson,
    MissedJson,
    ResourceUseJson,
    RowKeyJson,
    RunKeyJson,
    RunResultJson,
    RunRowJson,
    RunsJson,
    StatsJson,
)
from cronstable_builtin.answers.summary import ClusterSummaryJson, RunningCountsJson, SummaryJson
from cronstable_builtin.web.documents.conditions import describe_conditions, describe_stopping
from cronstable_builtin.web.documents.peer_conditions import describe_peers

SPREAD = "spread"


def dumps(value: Answer | Sequence[Answer] | str) -> bytes:
    """Encode ``value`` as compact ASCII JSON. Lone surrogates from undecodable output become escapes."""
    return json.dumps(value, separators=(",", ":"), allow_nan=False).encode("ascii")


def dumps_with(document: Answer, key: str, items: Iterable[Answer]) -> bytes:
    """Encode ``document`` with ``items`` in its empty list ``key``.

    They are encoded one by one, because a single large ``dumps`` call would block all other threads.
    """
    field = b"%b:[" % dumps(key)
    return dumps(document).replace(field, field + b",".join(map(dumps, items)), 1)


@overload
def format_time(wall: float) -> str: ...
@overload
def format_time(wall: None) -> None: ...
def format_time(wall: float | None) -> str | None:
    """Format a Unix time as ISO 8601 in UTC.

    Returns None for None, and also for a time that is out of range, such as the expiry in a damaged lease file.
    """
    try:
        return None if wall is None else datetime.fromtimestamp(wall, UTC).isoformat()
    except (OverflowError, ValueError, OSError):
        return None


def compute_countdown(snapshot: HostSnapshot, name: str, wall: float) -> float | None:
    """Return the seconds until a job's next occurrence (negative if overdue), or None if it has none."""
    due = snapshot.next_fires.get(name)
    return None if due is None else round(due - wall, 6)


def has_no_future_run(snapshot: HostSnapshot, job: Job) -> bool:
    """Return True if the job's schedule has no future occurrence. ``@reboot`` and ``@manual`` return False."""
    if job.schedule.reboot or job.schedule.manual:
        return False
    if job.name in snapshot.next_fires:
        return snapshot.next_fires[job.name] is None
    return job.schedule.never_fires


def describe_run(record: RunRecord) -> RunResultJson:
    """Return the JSON object for a finished run or a skip."""
    run: RunResultJson = {
        "outcome": record.outcome.value,
        "exit_code": record.exit_code,
        "started_at": format_time(record.started_at),
        "finished_at": format_time(record.finished_at),
        "duration": _round(record.duration),
        "fail_reason": record.fail_reason,
        **describe_failure(record),
        "skip_reason": record.skip_reason,
        **describe_miss(missed=record.missed),
        "resources": _describe_usage(record.resources),
        "ranAt": format_time(record.finished_at),
    }
    if record.skip_detail:
        run["skip_detail"] = record.skip_detail
    if record.handle is not None:
        run["handle"] = record.handle
    if record.skipped_until is not None:
        run |= {"skipped_until": format_time(record.skipped_until), "skipped_count": record.occurrences}
    run |= _describe_request(record.key)
    if record.param_values:
        run["param_values"] = dict(record.param_values)
    if record.cancelled_by is not None:
        run["cancelled_by"] = record.cancelled_by
    return run


def describe_failure(record: RunRecord) -> FailTextJson:
    """Return the field ``fail_text``, which only a run with a ``fail_reason`` has."""
    return {"fail_text": record.fail_text or ""} if record.fail_reason else {}


def describe_miss(*, missed: bool) -> MissedJson:
    """Return the field ``missed``, which only a skip that counts as missed has."""
    return {"missed": True} if missed else {}


def _describe_request(key: RunKey) -> ManualStartJson:
    fields: ManualStartJson = {"params": dict(key.params)} if key.params else {}
    return fields if key.started_by is None else fields | {"started_by": key.started_by}


def _describe_usage(used: Resources | None) -> ResourceUseJson | None:
    """Return a run's CPU and memory use as JSON, or None if it was not sampled."""
    if used is None:
        return None
    return {
        "cpu_user_seconds": _round(used.cpu_user),
        "cpu_system_seconds": _round(used.cpu_system),
        "cpu_total_seconds": _round(used.cpu),
        "max_rss_bytes": used.max_rss,
        "samples": used.taken,
    }


def sum_resources(running: Sequence[Resources]) -> CurrentUseJson:
    """Return the combined CPU and memory use of a job's active runs."""
    return {
        "cpu_percent": _round(sum(used.cpu_percent for used in running)),
        "cpu_seconds": _round(sum(used.cpu for used in running)),
        "rss_bytes": sum(used.rss for used in running),
    }


def describe_runs(name: str, records: Sequence[RunRecord], node: str) -> RunsJson:
    """Return the body of GET /jobs/{name}/runs. ``node`` is used for records without a node name."""
    return {
        "name": name,
        "runs": [describe_row(record, node) for record in reversed(records)],
        "stats": compute_stats(records),
    }


def describe_row(record: RunRecord, node: str) -> RunRowJson:
    """Return an entry of a list of runs. ``node`` is used if the record has no node name."""
    return {**describe_run(record), **_identify_run(record), "node": record.node or node}


def name_zone(job: Job) -> str | None:
    """Return the name of the job's time zone, or None for local time."""
    return job.options.timezone or ("UTC" if job.options.utc else None)


def _identify_run(record: RunRecord) -> RowKeyJson:
    """Return the fields that identify a run. A skip has only its scheduled time."""
    if record.key.run_id:
        return {**describe_key(record.key)}
    return {"run_id": None, "scheduled_at": format_time(record.key.scheduled_at), "attempt": None, "trigger": None}


def encode_decisions(name: str, records: Sequence[DecisionRecord]) -> bytes:
    """Return the encoded body of GET /jobs/{name}/decisions."""
    return dumps_with(DecisionsJson(job=name, decisions=[]), "decisions", map(describe_decision, records))


def describe_decision(record: DecisionRecord) -> DecisionJson:
    """Return the JSON object for a decision. Infinity and NaN become strings, because JSON lacks them."""
    decision = record.decision
    return {
        "node": record.node,
        "scheduled_at": format_time(record.scheduled_at),
        "decided_at": format_time(record.decided_at),
        "verdict": decision.verdict.value,
        "reason": decision.reason.value,
        **describe_miss(missed=decision.verdict is Verdict.SKIP and is_missed(decision.reason)),
        "evidence": {
            name: str(fact) if isinstance(fact, float) and not math.isfinite(fact) else fact
            for name, fact in decision.evidence.items()
        },
        "run_id": record.run_id,
        "provisional": record.provisional,
    }


def describe_job_parts(snapshot: HostSnapshot, job: Job, *, words: bool = True) -> tuple[JobHeadJson, JobTailJson]:
    """Return a job's JSON fields before and after ``scheduled_in``, the only field that changes constantly.

    ``words`` adds the field ``schedule_words``.
    """
    options = job.options
    live = snapshot.live.get(job.name, ())
    history = snapshot.history.get(job.name, ())
    paused = snapshot.paused.get(job.name)
    before: JobHeadJson = {
        "name": job.name,
        "enabled": options.enabled,
        "schedule": job.schedule.text,
        "command": job.command if isinstance(job.command, str) else shlex.join(job.command),
        "captureStdout": options.capture_stdout,
        "captureStderr": options.capture_stderr,
        "utc": options.utc,
        "timezone": name_zone(job),
        "running": bool(live),
        "pids": [run.pid for run in live if run.pid],
    }
    if words:
        before["schedule_words"] = describe_job_schedule(snapshot, job)
    after: JobTailJson = {
        "never_fires": has_no_future_run(snapshot, job),
        "schedule_findings": [{"message": text} for text in job.schedule.findings()],
        "last_run": None if (last := find_last_row(job, history)) is None else {**describe_run(last)},
        "failing": _is_failing(snapshot, job),
        "history": describe_history(history),
        "paused": None if paused is None else describe_pause(paused),
        **_describe_optional_fields(snapshot, job),
    }
    return before, after


def find_last_row(job: Job, rows: Sequence[RunRecord]) -> RunRecord | None:
    """Return a job's newest row. A dismissal counts only if it is about the row before it."""
    last = next((row for row in reversed(rows) if row.kind is not RowKind.DISMISSAL), None)
    if last is None or last is rows[-1]:
        return rows[-1] if rows else None
    is_untimed = last.outcome is not Outcome.SUCCESS and None in (last.key.scheduled_at, rows[-1].key.scheduled_at)
    return rows[-1] if is_untimed or JobHistory(job, rows).is_dismissed(last) else last


def describe_history(records: Sequence[RunRecord]) -> list[PastOutcomeJson]:
    """Return the ``history`` field of a job."""
    return [
        {"outcome": r.outcome.value, "duration": _round(r.duration), **describe_miss(missed=r.missed)} for r in records
    ]


def join_names(caller: str, alias: str) -> str:
    """Return the ``by`` of a pause, such as ``ops (as ann)``.

    The history and older nodes have only this one field for the token's label and the name that the caller gave.
    """
    return caller if alias in ("", caller) else f"{caller} (as {alias})"


def describe_pause(pause: Pause) -> PauseStateJson:
    """Return the JSON object for a job's pause."""
    caller, _, alias = pause.by.partition(" (as ")
    state: PauseStateJson = {
        "since": format_time(pause.since),
        "until": format_time(pause.until),
        "note": pause.note,
        "by": pause.by,
        "channel": pause.channel,
    }
    return state | {"by": alias[:-1], "caller": caller} if alias.endswith(")") else state


def describe_event(event: Event) -> Answer:
    """Return the ``data`` of an event in GET /events."""
    match event:
        case RunStarted(run):
            started_at = format_time(run.started_at)
            return StartedEventJson(
                job=run.key.job, **describe_key(run.key), pid=run.pid or None, started_at=started_at
            )
        case RunFinished(record):
            return FinishedEventJson({"job": record.key.job, **_identify_run(record), **describe_run(record)})
        case Decided(decided):
            return DecidedEventJson(job=decided.job, **describe_decision(decided))
        case LeaderChanged(node=node, is_leader=is_leader, leader=leader, reason=reason, at=at):
            return LeadershipEventJson(node=node, is_leader=is_leader, leader=leader, reason=reason, at=format_time(at))
        case QuorumChanged(node=node, quorate=quorate, reason=reason, at=at):
            return QuorumEventJson(node=node, quorate=quorate, reason=reason, at=format_time(at))
        case Reloaded(ok=ok, error=error, job_set_id=job_set_id, at=at):
            return ReloadedEventJson(ok=ok, error=error, job_set_id=job_set_id, at=format_time(at))


def describe_key(key: RunKey) -> RunKeyJson:
    """Return the fields that identify a started run."""
    return {
        "run_id": key.run_id,
        "scheduled_at": format_time(key.nominal_time),
        "attempt": key.attempt,
        "trigger": key.trigger.value,
        **_describe_request(key),
    }


def describe_job(snapshot: HostSnapshot, job: Job, wall: float) -> JobJson:
    """Return the body of GET /jobs/{name}."""
    before, after = describe_job_parts(snapshot, job)
    countdown: CountdownJson = {"scheduled_in": compute_countdown(snapshot, job.name, wall)}
    if (at := snapshot.next_fires.get(job.name)) is not None:
        countdown["next_timestamp"] = at
    return {**before, **countdown, **after}


def summarize(snapshot: HostSnapshot, wall: float) -> SummaryJson:
    """Return the body of GET /summary."""
    jobs = snapshot.jobs.values()
    enabled = [job for job in jobs if job.options.enabled]
    due = [(t, job.name) for job in enabled if (t := snapshot.next_fires.get(job.name)) is not None]
    lasts = filter(None, (snapshot.last_runs.get(job.name) for job in enabled))
    interrupted = sum(last.run.interrupted and not last.failing for last in lasts)
    soonest = min(due, default=None, key=lambda pair: pair[0])
    summary: SummaryJson = {
        "version": snapshot.version,
        "node_name": snapshot.node_name,
        "generated_at": format_time(wall),
        "jobs": {
            "total": len(jobs),
            "enabled": len(enabled),
            "disabled": len(jobs) - len(enabled),
            **count_running(map(len, snapshot.live.values())),
            "paused": sum(1 for job in jobs if job.name in snapshot.paused),
            "failing": sum(1 for job in enabled if _is_failing(snapshot, job)),
            "never_fires": sum(1 for job in enabled if has_no_future_run(snapshot, job)),
        },
        "next_fire": None
        if soonest is None
        else {"job": soonest[1], "in": round(soonest[0] - wall, 6), "at": format_time(soonest[0])},
        "reload": {
            "ok": snapshot.reload.ok,
            "at": format_time(snapshot.reload.at),
            "last_success": format_time(snapshot.reload.last_success),
            "error": snapshot.reload.error,
        },
        "cluster": _summarize_cluster(snapshot),
        **describe_conditions(snapshot, **describe_peers(snapshot)),
    }
    if interrupted:
        summary["jobs"]["interrupted"] = interrupted
    return summary


def count_running(counts: Iterable[int]) -> RunningCountsJson:
    """Sum up each job's number of active runs. ``active_runs`` is left out if it equals the ``running`` jobs."""
    runs = [count for count in counts if count]
    return {"running": len(runs), "active_runs": sum(runs)} if sum(runs) > len(runs) else {"running": len(runs)}


def describe_cluster(snapshot: HostSnapshot) -> ClusterJson:
    """Return the body of GET /cluster."""
    return {**_describe_view(snapshot), **describe_conditions(snapshot)}


def _describe_view(snapshot: HostSnapshot) -> ClusterJson:
    view = snapshot.cluster
    if not snapshot.cluster_configured:
        return {"enabled": False, "peers": []}
    if view is None:
        return {
            "enabled": True,
            "error": snapshot.cluster_error or describe_stopping(snapshot) or "the cluster backend has not started yet",
            "peers": [],
        }
    lease = view.lease is not None
    document: ClusterJson = {
        "enabled": True,
        "backend": view.backend,
        "node_name": view.node_name,
        "job_set_id": view.job_set_id,
        "cluster_size": view.cluster_size,
        "quorum": view.quorum,
        "elect_leader": view.elect_leader,
        "distribution": view.distribution,
        "conflict": view.conflict,
        "conflict_names": list(view.conflict_names),
        "size_conflict": bool(view.conflicting_sizes),
        "conflicting_sizes": list(view.conflicting_sizes),
        "policy_conflict": bool(view.conflicting_policies),
        "conflicting_policies": list(view.conflicting_policies),
        "candidates_truncated": view.candidates_truncated,
        "quorate": view.quorate,
        "leader": None if view.distribution == SPREAD else view.leader,
        "is_leader": view.is_leader and view.distribution != SPREAD,
        "peers": [] if lease else [_describe_peer(peer) for peer in view.peers],
    }
    if view.lease is not None:
        document["lease"] = _describe_lease(view.lease)
        document["claims"] = _describe_claims(snapshot.tally)
        document["fleet"] = snapshot.fleet is not None
    else:
        document["node_stats"] = _find_own_stats(snapshot.fleet)
    return document


def _find_own_stats(fleet: FleetReport | None) -> JsonObject | None:
    """Return the load figures that this node shares with its peers, or None if it shares none."""
    own = next((node for node in fleet.nodes if node.get("self")), None) if fleet is not None else None
    return stats if own is not None and isinstance(stats := own.get("node_stats"), dict) else None


def _describe_claims(counters: Metrics) -> ClaimsJson:
    """Return this node's counts of claim log appends and catch-up runs since its start."""
    won = counters.claims.get("won", 0)
    return {"won": won, "other": sum(counters.claims.values()) - won, "catch_ups": counters.catch_ups}


def describe_fleet(snapshot: HostSnapshot) -> FleetJson:
    """Return the body of GET /fleet."""
    view, fleet = snapshot.cluster, snapshot.fleet
    if fleet is None:
        return {"enabled": False, "nodes": []}
    # Nodes exchange their status even if the election backend failed to start.
    return {
        "enabled": True,
        "backend": fleet.source if view is None else view.backend,
        "node_name": snapshot.node_name if view is None else view.node_name,
        "distribution": "single-leader" if view is None else view.distribution,
        "elect_leader": snapshot.election_configured if view is None else view.elect_leader,
        "interval": fleet.interval,
        "nodes": [dict(node) for node in fleet.nodes],
    }


def _describe_lease(lease: LeaseView) -> LeaseJson:
    """Return the ``lease`` object of GET /cluster, including the backend's own fields."""
    fields = dict(lease.fields)
    lease_id = {"leaseId": fields.pop("leaseId")} if "leaseId" in fields else {}
    entry = cast("LeaseJson", {**fields, "identity": lease.identity, "holder": lease.holder, **lease_id})
    if lease.fence is not None:
        entry["fence"] = lease.fence
    entry["expiry"] = format_time(lease.expiry)
    return entry


def _describe_peer(peer: PeerView) -> PeerJson:
    """Return one entry of ``peers`` in GET /cluster."""
    return {
        "host": peer.host,
        "status": peer.status.value,
        "node_name": peer.node_name,
        "job_set_id": peer.job_set_id,
        "last_seen": format_time(peer.last_seen),
        "last_error": peer.last_error,
        "mismatch_streak": peer.mismatch_streak,
        "node_stats": None if peer.node_stats is None else dict(peer.node_stats),
    }


def explain_not_ready(snapshot: HostSnapshot) -> str | None:
    """Return why this node is not ready, or None if it is. The text is public, so it holds no details."""
    if snapshot.stopping:
        return "shutting down"
    if snapshot.reload.last_success <= 0:
        return "the configuration has not been loaded"
    if not snapshot.ready:
        return "still starting"
    if snapshot.cluster_configured and snapshot.cluster is None:
        return "the cluster backend is not running"
    return None


def describe_job_schedule(snapshot: HostSnapshot, job: Job) -> str:
    """Describe a job's schedule in words. The node's configuration decides how often ``@reboot`` runs."""
    if not job.schedule.text:
        return "removed"
    if snapshot.election_configured and job.options.cluster_policy is not ClusterPolicy.EVERY_NODE:
        return describe(job.schedule, once_per="job set")
    return describe(job.schedule, once_per="start" if snapshot.state is None or job.options.at_each_start else "boot")


def _describe_optional_fields(snapshot: HostSnapshot, job: Job) -> JobExtrasJson:
    options = job.options
    live = snapshot.live.get(job.name, ())
    entry: JobExtrasJson = {}
    schedule = job.schedule
    if schedule.resolved != schedule.text and not schedule.text.startswith("@"):
        entry["schedule_resolved"] = schedule.resolved
    if running := [snapshot.resources[run.key.run_id] for run in live if run.key.run_id in snapshot.resources]:
        entry["running_resources"] = {**sum_resources(running), "instances": len(running)}
    if job.name in snapshot.reboot_pending:
        entry["rebootPending"] = True
    if job.name in snapshot.queued:
        entry["queued"] = True
    if isinstance(limits := options.raw.get("sla"), dict):
        entry["sla"] = _describe_sla(limits, snapshot.late.get(job.name, ()))
    if options.on_nodes:
        entry["onNodes"] = [*options.on_nodes]
    if options.calendars:
        entry["except"] = [*options.calendars]
    if options.raw.get("concurrencyScope") == "cluster":
        entry["concurrencyScope"] = "cluster"
        entry["slot"] = _describe_slot(snapshot, job)
    return entry | _describe_definition(job) | _describe_placement(snapshot, job)


def _describe_slot(snapshot: HostSnapshot, job: Job) -> SlotJson:
    slot = snapshot.slots.get(job.name)
    if slot is None:
        return {"held": False, "holder": None, "refs": 0}
    return {"held": slot.held, "holder": slot.holder, "refs": slot.refs}


def _describe_definition(job: Job) -> JobExtrasJson:
    """Return the job's description, parameters, and runner or priority, where it has them."""
    options = job.options
    entry: JobExtrasJson = {}
    if options.description:
        entry["description"] = options.description
    if options.params:
        defaults = options.mask_params(options.fill_params(()).items())
        entry["params"] = [
            cast("ParamJson", {"name": name, **options.params[name], "default": default}) for name, default in defaults
        ]
    if job.runner is not None:
        entry["runner"] = job.runner
    elif options.priority != "normal":
        entry["priority"] = options.priority
    return entry


def _describe_placement(snapshot: HostSnapshot, job: Job) -> JobExtrasJson:
    """Return the job's policy in a cluster, and its owner if the cluster spreads the jobs."""
    if not snapshot.election_configured:
        return {}
    policy, view = job.options.cluster_policy, snapshot.cluster
    entry: JobExtrasJson = {"clusterPolicy": policy.value}
    if view is not None and view.distribution == SPREAD and policy is not ClusterPolicy.EVERY_NODE:
        owners = view.available_owners if policy is ClusterPolicy.PREFER_LEADER else view.owners
        entry["clusterOwner"] = hrw_owner(job.name, owners)
    return entry


def _describe_sla(limits: dict[str, Json], late: Sequence[Lateness]) -> SlaJson:
    return {
        "thresholds": limits,
        "state": "late" if late else "ok",
        "breaches": [
            {
                "check": breach.check,
                "since": format_time(breach.since),
                "observed_seconds": _round(breach.observed),
                "threshold_seconds": breach.threshold,
            }
            for breach in late
        ],
    }


def _summarize_cluster(snapshot: HostSnapshot) -> ClusterSummaryJson:
    view = snapshot.cluster
    if not snapshot.cluster_configured:
        return {"enabled": False}
    if view is None:
        return {"enabled": True, "quorate": False, "is_leader": False, "leader": None}
    spread = view.distribution == SPREAD
    summary: ClusterSummaryJson = {
        "enabled": True,
        "distribution": view.distribution,
        "quorate": view.quorate,
        "is_leader": view.is_leader and not spread,
        "leader": None if spread else view.leader,
    }
    return summary if view.elect_leader else summary | {"elect_leader": False}


def _is_failing(snapshot: HostSnapshot, job: Job) -> bool:
    """Return True if the job is enabled and its last run failed. Skips and cancelled runs are ignored."""
    last = snapshot.last_runs.get(job.name)
    return job.options.enabled and last is not None and last.failing


def compute_stats(records: Sequence[RunRecord]) -> StatsJson:
    """Return run statistics. Skips are ignored, and cancelled runs do not count towards the success rate."""
    runs = [r for r in records if r.outcome is not Outcome.SKIPPED]
    count = {outcome: sum(1 for r in runs if r.outcome is outcome) for outcome in Outcome}
    durations = [r.duration for r in runs if r.duration is not None]
    cpu = [r.resources.cpu for r in runs if r.resources is not None]
    rss = [r.resources.max_rss for r in runs if r.resources is not None]
    rated = len(runs) - count[Outcome.CANCELLED]
    return {
        "total": len(runs),
        "success": count[Outcome.SUCCESS],
        "failure": count[Outcome.FAILURE],
        "cancelled": count[Outcome.CANCELLED],
        "unknown": count[Outcome.UNKNOWN],
        "success_rate": round(count[Outcome.SUCCESS] / rated, 6) if rated else None,
        "avg_duration": _average(durations),
        "min_duration": _round(min(durations, default=None)),
        "max_duration": _round(max(durations, default=None)),
        "last_duration": _round(durations[-1]) if durations else None,
        "avg_cpu_seconds": _average(cpu),
        "max_cpu_seconds": _round(max(cpu, default=None)),
        "last_cpu_seconds": _round(cpu[-1]) if cpu else None,
        "avg_rss_bytes": _average(rss),
        "max_rss_bytes": max(rss, default=None),
        "last_rss_bytes": rss[-1] if rss else None,
    }


def _average(values: Sequence[float]) -> float | None:
    return _round(sum(values) / len(values)) if values else None


@overload
def _round(value: float) -> float: ...
@overload
def _round(value: None) -> None: ...
def _round(value: float | None) -> float | None:
    return None if value is None else round(value, 6)
