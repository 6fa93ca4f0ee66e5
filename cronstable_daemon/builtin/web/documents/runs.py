"""Builds the JSON of a run, of a list of runs with its statistics, and of a decision."""

import math
from collections import Counter
from collections.abc import Mapping, Sequence

from cronstable.api import (
    DecisionRecord,
    Json,
    Outcome,
    Resources,
    RunKey,
    RunRecord,
    Verdict,
    is_missed,
    name_record,
    name_skip,
)
from cronstable_daemon.builtin.web.documents.encoding import dumps_with, format_time, round_figure
from cronstable_daemon.http_api.jobs import (
    CurrentUseJson,
)
from cronstable_daemon.http_api.runs import (
    ConfirmedJson,
    DecisionJson,
    DecisionsJson,
    ExplanationJson,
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
    WordJson,
)


def describe_run(record: RunRecord) -> RunResultJson:
    """Return the JSON object for a finished run or a skip."""
    run: RunResultJson = {
        "outcome": record.outcome.value,
        **explain_row(record),
        "exit_code": record.exit_code,
        "started_at": format_time(record.started_at),
        "finished_at": format_time(record.finished_at),
        "duration": round_figure(record.duration),
        "fail_reason": record.fail_reason,
        **describe_failure(record),
        "skip_reason": record.skip_reason,
        **describe_miss(missed=record.missed),
        **describe_confirmation(record),
        "resources": _describe_usage(record.resources),
        "ranAt": format_time(record.finished_at),
    }
    if record.skip_detail:
        run["skip_detail"] = record.skip_detail
    if record.skip_cause:
        run["skip_cause"] = record.skip_cause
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


def explain_row(record: RunRecord) -> ExplanationJson:
    """Return a row's word, and the explanations that say more than that word."""
    word = name_record(record)
    fields: ExplanationJson = {"word": word}
    cause = record.end_cause
    explanation = cause.explain("full").removeprefix(f"{word}: ")
    if explanation not in ("", word):
        fields["explanation"] = explanation
    if record.outcome is Outcome.FAILURE:
        if short := cause.explain("brief") or explanation:
            fields["short_explanation"] = short
    elif record.exit_code and record.outcome in (Outcome.SUCCESS, Outcome.SKIPPED):
        fields["short_explanation"] = f"{word} (exit {record.exit_code})"
    return fields


def describe_skip(reason: str, evidence: Mapping[str, Json]) -> WordJson:
    """Return the field ``word`` of a decision to skip."""
    detail, cause = (fact if isinstance(fact, str) else None for fact in map(evidence.get, ("detail", "cause")))
    return {"word": name_skip(reason, detail, cause)}


def describe_failure(record: RunRecord) -> FailTextJson:
    """Return the field ``fail_text``, which only a run with a ``fail_reason`` has."""
    return {"fail_text": record.fail_text or ""} if record.fail_reason else {}


def describe_miss(*, missed: bool) -> MissedJson:
    """Return the field ``missed``, which only a skip that counts as missed has."""
    return {"missed": True} if missed else {}


def describe_confirmation(record: RunRecord) -> ConfirmedJson:
    """Return the field ``confirmed``, which only a confirmation has."""
    return {"confirmed": True} if record.confirmed else {}


def _describe_request(key: RunKey) -> ManualStartJson:
    """Return the run's parameters and who started it, if it has them."""
    fields: ManualStartJson = {}
    if key.params:
        fields["params"] = dict(key.params)
    if key.started_by is not None:
        fields["started_by"] = key.started_by
    return fields


def _describe_usage(used: Resources | None) -> ResourceUseJson | None:
    """Return a run's CPU and memory use as JSON, or None if it was not sampled."""
    if used is None:
        return None
    return {
        "cpu_user_seconds": round_figure(used.cpu_user),
        "cpu_system_seconds": round_figure(used.cpu_system),
        "cpu_total_seconds": round_figure(used.cpu),
        "max_rss_bytes": used.max_rss,
        "samples": used.taken,
    }


def sum_resources(running: Sequence[Resources]) -> CurrentUseJson:
    """Return the combined CPU and memory use of a job's active runs."""
    return {
        "cpu_percent": round_figure(sum(used.cpu_percent for used in running)),
        "cpu_seconds": round_figure(sum(used.cpu for used in running)),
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
    return {**describe_run(record), **identify_run(record), "node": record.node or node}


def identify_run(record: RunRecord) -> RowKeyJson:
    """Return the fields that identify a run. A skip has only its scheduled time."""
    if record.key.run_id:
        return {**describe_key(record.key)}
    return {"run_id": None, "scheduled_at": format_time(record.key.scheduled_at), "attempt": None, "trigger": None}


def describe_key(key: RunKey) -> RunKeyJson:
    """Return the fields that identify a started run."""
    return {
        "run_id": key.run_id,
        "scheduled_at": format_time(key.nominal_time),
        "attempt": key.attempt,
        "trigger": key.trigger.value,
        **_describe_request(key),
    }


def compute_stats(records: Sequence[RunRecord]) -> StatsJson:
    """Return run statistics. Skips and confirmations are no runs. Cancelled runs do not affect the success rate."""
    runs = [r for r in records if r.outcome is not Outcome.SKIPPED and not r.confirmed]
    count = Counter(r.outcome for r in runs)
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
        "min_duration": round_figure(min(durations, default=None)),
        "max_duration": round_figure(max(durations, default=None)),
        "last_duration": round_figure(durations[-1]) if durations else None,
        "avg_cpu_seconds": _average(cpu),
        "max_cpu_seconds": round_figure(max(cpu, default=None)),
        "last_cpu_seconds": round_figure(cpu[-1]) if cpu else None,
        "avg_rss_bytes": _average(rss),
        "max_rss_bytes": max(rss, default=None),
        "last_rss_bytes": rss[-1] if rss else None,
    }


def _average(values: Sequence[float]) -> float | None:
    return round_figure(sum(values) / len(values)) if values else None


def encode_decisions(name: str, records: Sequence[DecisionRecord]) -> bytes:
    """Return the encoded body of GET /jobs/{name}/decisions."""
    return dumps_with(DecisionsJson(job=name, decisions=[]), "decisions", map(describe_decision, records))


def describe_decision(record: DecisionRecord) -> DecisionJson:
    """Return the JSON object for a decision. Infinity and NaN become strings, because JSON lacks them."""
    decision = record.decision
    is_miss = decision.verdict is Verdict.SKIP and is_missed(decision.reason)
    evidence: dict[str, Json] = {}
    for name, fact in decision.evidence.items():
        needs_text = isinstance(fact, float) and not math.isfinite(fact)
        evidence[name] = str(fact) if needs_text else fact
    fields: DecisionJson = {
        "node": record.node,
        "scheduled_at": format_time(record.scheduled_at),
        "decided_at": format_time(record.decided_at),
        "verdict": decision.verdict.value,
        "reason": decision.reason.value,
        **describe_miss(missed=is_miss),
        "evidence": evidence,
        "run_id": record.run_id,
        "provisional": record.provisional,
    }
    if decision.verdict is Verdict.SKIP:
        fields |= describe_skip(decision.reason, evidence)
    return fields
