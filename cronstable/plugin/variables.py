"""Converts a notifier message to plain values for templates, environment variables and JSON."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Final

from cronstable.model.decision import STUCK, UNSTORED, because
from cronstable.model.job import Json
from cronstable.model.output import truncate_output
from cronstable.model.printable import format_count
from cronstable.model.runs import Outcome, RunRecord, Trigger, explain_failure
from cronstable.plugin.contract.notifier import (
    SAMPLE_NAME,
    HealthChange,
    HealthEvent,
    LeaderChange,
    Message,
    QuorumLoss,
    Report,
)

NAMED_JOBS: Final = 10
_EMPTY_ENVIRONMENT: Final[Mapping[str, str]] = MappingProxyType({})
_HEALTH_TEXTS: Final[Mapping[HealthEvent, tuple[str, str]]] = {
    "quorum_recovery": (
        "node {node} is in contact with the cluster again",
        "Node {node} has its quorum, and Leader jobs run again.",
    ),
    "state_store_failure": (
        "the state store of node {node} fails",
        "Node {node} cannot write to its state store{why}. Its writes wait in memory, and a restart can lose them.",
    ),
    "state_store_recovery": (
        "the state store of node {node} works again",
        "The state store of node {node} takes writes again.",
    ),
    "node_silence": ("node {node} has gone silent", "Node {node} has gone silent without an orderly stop{why}."),
    "node_recovery": ("node {node} is back", "Node {node} is no longer silent."),
}
"""The subject and the message of each event."""


def template_variables(message: Message, environ: Mapping[str, str] = _EMPTY_ENVIRONMENT) -> dict[str, Json]:
    """Return the template variables of a job report or cluster event. Variables that do not apply are None.

    ``environment`` is ``environ`` overlaid with the job's environment. ``stdout`` and ``stderr`` keep their last 16
    KiB, after a truncation notice. Times are RFC 3339 in UTC. ``subject`` and ``message`` are ready-made text.
    ``fail_text`` is ``fail_reason`` in plain words.
    """
    variables = _build_variables(message, environ)
    return variables | {"subject": f"[TEST] {variables['subject']}"} if variables["name"] == SAMPLE_NAME else variables


def _build_variables(message: Message, environ: Mapping[str, str]) -> dict[str, Json]:
    match message:
        case Report():
            return _build_report_variables(message, environ)
        case LeaderChange(node, is_leader, leader, at, reason, host):
            gained = "became the leader" if is_leader else "is no longer the leader"
            known = f"; the leader is {leader}" if leader and not is_leader else ""
            facts: dict[str, Json] = {
                "event": "leader_change",
                "subject": f"node {node} {gained}",
                "message": f"Node {node} {gained}{f' ({reason})' if reason else ''}{known}.",
                "role": "leader" if is_leader else "follower",
                "is_leader": is_leader,
                "leader": leader,
            }
            return _build_event_variables(facts, node, host, at, environ)
        case QuorumLoss(node, at, detail, host):
            why = f" ({detail})" if detail else ""
            facts = {
                "event": "quorum_loss",
                "subject": f"node {node} has lost contact with the cluster",
                "message": f"Node {node} has no quorum{why}. Its Leader jobs do not run until contact is back.",
                "quorate": message.quorate,
            }
            if message.quorate:
                text = (
                    f"No node leads, so Leader jobs do not run. Node {node} is up{f', but {detail}' if detail else ''}."
                )
                facts |= {"subject": "no node leads", "message": text}
            return _build_event_variables(facts, node, host, at, environ)
        case HealthChange():
            return _build_health_variables(message, environ)


def _build_health_variables(change: HealthChange, environ: Mapping[str, str]) -> dict[str, Json]:
    why = f" ({change.detail})" if change.detail else ""
    subject, text = (each.format(node=change.node, why=why) for each in _HEALTH_TEXTS[change.event])
    facts: dict[str, Json] = {"event": change.event, "subject": subject, "message": text}
    if change.event == "quorum_recovery":
        facts["quorate"] = True
    variables = _build_event_variables(facts, change.node, change.host, change.at, environ)
    return variables | {"success": change.event.endswith("_recovery")}


def _build_event_variables(
    facts: dict[str, Json], node: str, host: str, at: float, environ: Mapping[str, str]
) -> dict[str, Json]:
    return {
        **dict.fromkeys(_RUN_VARIABLES),
        **facts,
        "fail_reason": facts["message"],
        "fail_text": facts["message"],
        "name": node,
        "host": host,
        "success": False,
        "at": _format_time(at),
        "environment": dict(environ),
    }


_RUN_VARIABLES: Final = (
    "fail_reason",
    "stdout",
    "stderr",
    "stdout_truncated",
    "stderr_truncated",
    "exit_code",
    "command",
    "shell",
    "schedule",
    "scheduled_at",
    "started_at",
    "finished_at",
    "duration",
    "attempt",
    "run_id",
    "cpu_seconds",
    "cpu_user_seconds",
    "cpu_system_seconds",
    "max_rss_bytes",
    "sla_check",
    "threshold_seconds",
    "observed_seconds",
    "last_success_at",
    "alert",
    "streak",
    "failing_since",
    "blocked",
    "url",
)


def _build_report_variables(report: Report, environ: Mapping[str, str]) -> dict[str, Json]:
    job, record, facts = report.job, report.record, report.facts
    stdout, stdout_cut = truncate_output(record.stdout)
    stderr, stderr_cut = truncate_output(record.stderr)
    variables: dict[str, Json] = {
        **dict.fromkeys(_RUN_VARIABLES),
        "event": report.event,
        "name": job.name,
        "host": report.host,
        "success": report.event == "onSuccess",
        "outcome": record.outcome.value,
        "fail_reason": record.fail_reason or record.skip_reason,
        "stdout": stdout,
        "stderr": stderr,
        "stdout_truncated": stdout_cut,
        "stderr_truncated": stderr_cut,
        "exit_code": record.exit_code,
        "command": job.command if isinstance(job.command, str) else shlex.join(job.command),
        "shell": job.options.shell,
        "schedule": job.schedule.text,
        "scheduled_at": _format_time(record.key.nominal_time),
        "started_at": _format_time(record.started_at),
        "finished_at": _format_time(record.finished_at),
        "at": _format_time(record.finished_at),
        "duration": record.duration,
        "attempt": record.key.attempt,
        "run_id": record.key.run_id or None,
        "blocked": [*report.blocked],
        "url": report.url,
        "environment": {**environ, **dict(job.options.environment)},
    }
    if record.resources is not None:
        variables |= {
            "cpu_seconds": record.resources.cpu,
            "cpu_user_seconds": record.resources.cpu_user,
            "cpu_system_seconds": record.resources.cpu_system,
            "max_rss_bytes": record.resources.max_rss,
        }
    if facts is not None:
        variables |= {
            "fail_reason": f"{facts.check}: {facts.observed:g} s, the limit is {facts.threshold:g} s",
            "sla_check": facts.check,
            "threshold_seconds": facts.threshold,
            "observed_seconds": facts.observed,
            "last_success_at": _format_time(facts.last_success_at),
        }
    if report.alert is not None:
        variables |= {
            "alert": report.alert.kind,
            "streak": report.alert.streak,
            "failing_since": _format_time(report.alert.since),
            "last_success_at": _format_time(report.alert.last_success_at),
        }
        if record.outcome is Outcome.SKIPPED:
            variables["fail_reason"] = _describe_missed(record)
    if record.skip_reason == UNSTORED:
        variables["fail_reason"] = record.skip_detail
    reason = explain_failure(str(variables["fail_reason"] or ""))
    variables["fail_text"] = reason or None
    variables["subject"] = _format_subject(report)
    variables["message"] = _format_message(report, reason, stdout, stderr)
    return variables


def _describe_missed(record: RunRecord) -> str:
    if record.skip_reason == STUCK:
        return record.skip_detail or STUCK
    first, last, reason = _format_time(record.key.scheduled_at), _format_time(record.skipped_until), record.skip_reason
    due = f"at {first}" if last in (None, first) else f"from {first} to {last}"
    runs = format_count(record.occurrences, "run")
    return f"missed {runs}, due {due}: {because(reason or '', record.skip_detail)} ({reason})"


def _format_subject(report: Report) -> str:
    name = report.job.name
    if report.record.skip_reason == UNSTORED:
        return f"Cron job '{name}' may run twice"
    if report.alert is not None:
        phrases = {"failing": "is failing", "reminder": "is still failing", "recovered": "has recovered"}
        if report.record.skip_reason == STUCK:
            phrases |= {"failing": "is stuck", "reminder": "has not succeeded since it got stuck"}
        elif report.record.outcome is Outcome.SKIPPED:
            phrases["failing"] = f"missed {format_count(report.record.occurrences, 'run')}"
            phrases["reminder"] = "has not succeeded since it missed a run"
        return f"Cron job '{name}' {phrases[report.alert.kind]}"
    match report.event:
        case "onSuccess":
            return f"Cron job '{name}' succeeded"
        case "onFailure":
            return f"Cron job '{name}' failed"
        case "onPermanentFailure":
            return f"Cron job '{name}' failed for good"
        case "onLate":
            return f"Cron job '{name}' is late"


def _format_message(report: Report, reason: str, stdout: str | None, stderr: str | None) -> str:
    """Return the report as text. A success without output gives an empty string, which suppresses the mail."""
    streams = [f"{name}:\n{text.rstrip()}" for name, text in (("stdout", stdout), ("stderr", stderr)) if text]
    if report.event == "onSuccess" and not streams and report.alert is None:
        return ""
    return "\n\n".join([_format_details(report, reason), *streams]) + "\n"


def _format_details(report: Report, reason: str) -> str:
    record, alert = report.record, report.alert
    scheduled = _format_time(record.key.nominal_time) or ""
    lines = [("job", report.job.name), ("reason", reason), ("scheduled for", scheduled), ("host", report.host)]
    if record.skip_reason == UNSTORED:
        return _join_lines([*lines, ("run", record.key.run_id), ("details", report.url or "")])
    if (alert is not None or record.interrupted) and record.node != report.host:
        lines += [("node", record.node or "")]
    if alert is not None:
        lines += [("failures in a row", str(alert.streak)), ("first failure", _format_second(alert.since))]
        label = "previous success" if alert.kind == "recovered" else "last success"
        lines += [(label, _format_second(alert.last_success_at) or "none known")]
    if record.outcome is not Outcome.SKIPPED:
        code = "" if record.exit_code is None else str(record.exit_code)
        took = "" if record.duration is None else f"{record.duration:.1f} s"
        retry = str(record.key.attempt) if record.key.trigger is Trigger.RETRY else ""
        lines += [("exit code", code), ("started", _format_second(record.started_at)), ("took", took)]
        lines += [("retry", retry), ("run", record.key.run_id)]
    more = f" and {len(report.blocked) - NAMED_JOBS} more" if len(report.blocked) > NAMED_JOBS else ""
    lines += [("blocks", ", ".join(report.blocked[:NAMED_JOBS]) + more)]
    name, needs_repair = shlex.quote(report.job.name), report.event == "onPermanentFailure"
    if record.skip_reason == STUCK:
        lines += [("to look", f"cronstable logs {name}"), ("to end it", f"cronstable cancel {name}")]
    elif (needs_repair or (alert is not None and alert.kind != "recovered")) and record.key.scheduled_at is not None:
        lines += [("to repair", f"cronstable rerun {name} --scheduled-at {scheduled}")]
    return _join_lines([*lines, ("details", report.url or "")])


def _join_lines(lines: Iterable[tuple[str, str]]) -> str:
    return "\n".join(f"{name}: {text}" for name, text in lines if text)


def _format_second(at: float | None) -> str:
    return "" if at is None else datetime.fromtimestamp(at, UTC).isoformat(timespec="seconds")


def _format_time(at: float | None) -> str | None:
    return None if at is None else datetime.fromtimestamp(at, UTC).isoformat()
