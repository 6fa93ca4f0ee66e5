"""Converts a notifier message to plain values for templates, environment variables and JSON."""

import shlex
from collections.abc import Mapping
from datetime import UTC, datetime
from types import MappingProxyType
from typing import Final

from cronstable.messages.group_text import CHAT_LENGTH, MAIL_LENGTH, format_group, format_group_subject, list_jobs
from cronstable.messages.report_text import describe_missed, format_message, format_short_message, format_subject
from cronstable.model.config_faults import BEGINNINGS, ReloadCause
from cronstable.model.decision import UNSTORED
from cronstable.model.end_cause import EndCause
from cronstable.model.job import Json
from cronstable.model.output import truncate_output
from cronstable.model.runs import Outcome
from cronstable.plugin.contract.notifier import (
    SAMPLE_NAME,
    HealthChange,
    HealthEvent,
    LeaderChange,
    Message,
    QuorumLoss,
    Report,
)

_EMPTY_ENVIRONMENT: Final[Mapping[str, str]] = MappingProxyType({})
_HEALTH_TEXTS: Final[Mapping[HealthEvent, tuple[str, str]]] = {
    "quorum_recovery": (
        "node {node} is in contact with the cluster again",
        "Node {node} is in contact with the cluster again, and Leader jobs run again.",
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
    "job_set_difference": (
        "node {node} has different jobs",
        "{detail}. Give all nodes the same files, or a takeover will change what runs.",
    ),
    "job_set_recovery": ("the nodes have the same jobs again", "All nodes that are up have the same jobs again."),
    "node_count_low": (
        "too few nodes are up",
        "Too few nodes are up{why}. Start the missing ones, or lower notify.minNodes.",
    ),
    "node_count_recovery": ("enough nodes are up again", "Enough nodes are up again."),
    "reload_failure": (
        "node {node} cannot reload its configuration",
        "Node {node} cannot reload its configuration{why}. Edits may not apply, and a restart may fail.",
    ),
    "reload_recovery": ("the configuration is valid again", "All nodes that are up have loaded their configuration."),
    "store_rollback": ("the store went back in time", "{detail}"),
}
"""The subject and the message of each event."""
_STOPPED_JOB_TEXTS: Final[Mapping[HealthEvent, tuple[str, str]]] = {
    "job_set_difference": (
        "a job of node {node} does not run, because the nodes differ",
        "{detail}. Give all nodes the same files.",
    ),
    "job_set_recovery": (
        "the jobs of node {node} can run again",
        "No difference between the nodes that are up keeps a job from running any more.",
    ),
}
"""The texts of an event with ``stops_jobs``."""
_CONFIG_TEXTS: Final[Mapping[str, tuple[str, str]]] = {
    ReloadCause.NOT_STARTED: ("node {node} does not start", "Node {node} does not start, and runs no job:\n{detail}"),
    ReloadCause.STANDING_BY: (
        "node {node} still stands by",
        "Node {node} has stood by for 15 minutes, and runs no job:\n{detail}",
    ),
    ReloadCause.PARTLY_USABLE: (
        "node {node} can use only a part of its configuration",
        "Node {node} can use only a part of its configuration. The other jobs run.\n{detail}",
    ),
    ReloadCause.ALSO_IN_CRON: (
        "jobs can run twice on node {node}",
        "Both cron and the daemon have jobs of node {node}:\n{detail}",
    ),
    ReloadCause.CRONTAB_CHANGED: (
        "a moved crontab has changed on node {node}",
        "The jobs of a crontab on node {node} have moved to cronstable, and do not follow that crontab:\n{detail}",
    ),
}
"""The texts of a ``reload_failure`` with such a cause."""


def template_variables(message: Message, environ: Mapping[str, str] = _EMPTY_ENVIRONMENT) -> dict[str, Json]:
    """Return the template variables of a job report or cluster event. Variables that do not apply are None.

    ``environment`` is ``environ`` overlaid with the job's environment. Times are RFC 3339 in UTC.
    """
    variables = _build_variables(message, environ)
    if variables["name"] == SAMPLE_NAME:
        variables["subject"] = f"[TEST] {variables['subject']}"
    return variables


def _build_variables(message: Message, environ: Mapping[str, str]) -> dict[str, Json]:
    match message:
        case Report():
            return _build_report_variables(message, environ) | _build_group_variables(message)
        case LeaderChange(node, is_leader, leader, at, reason, host):
            gained = "became the leader" if is_leader else "is no longer the leader"
            why = f" ({reason})" if reason else ""
            known = f"; the leader is {leader}" if leader and not is_leader else ""
            facts: dict[str, Json] = {
                "event": "leader_change",
                "subject": f"node {node} {gained}",
                "message": f"Node {node} {gained}{why}{known}.",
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
                "message": f"Node {node} is out of contact{why}. Its Leader jobs do not run until contact is back.",
                "quorate": message.quorate,
            }
            if message.quorate:
                but = f", but {detail}" if detail else ""
                text = f"No node leads, so Leader jobs do not run. Node {node} is up{but}."
                facts |= {"subject": "no node leads", "message": text}
            return _build_event_variables(facts, node, host, at, environ)
        case HealthChange():
            return _build_health_variables(message, environ)


def _build_health_variables(change: HealthChange, environ: Mapping[str, str]) -> dict[str, Json]:
    why = f" ({change.detail})" if change.detail else ""
    texts, detail = _HEALTH_TEXTS[change.event], change.detail
    if change.stops_jobs:
        texts = _STOPPED_JOB_TEXTS.get(change.event, texts)
    if change.cause in _CONFIG_TEXTS:
        texts = _CONFIG_TEXTS[change.cause]
        detail = detail.removeprefix(BEGINNINGS[change.cause])  # The texts say that already.
    subject, text = (each.format(node=change.node, why=why, detail=detail) for each in texts)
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
        "short_message": facts["message"],
        "fail_reason": facts["message"],
        "fail_text": facts["message"],
        "name": node,
        "tags": [],  # A template can then loop over them in every message.
        "node": node,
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
    "description",
    "command",
    "shell",
    "schedule",
    "scheduled_at",
    "started_at",
    "finished_at",
    "duration",
    "attempt",
    "run_id",
    "handle",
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
    "undone",
    "jobs",
    "blocked",
    "url",
)


def _build_run_variables(report: Report, environ: Mapping[str, str]) -> dict[str, Json]:
    """Return the variables that each report takes from its job and its row. The other variables are None."""
    job, record = report.job, report.record
    return {
        **dict.fromkeys(_RUN_VARIABLES),
        "event": report.event,
        "name": job.name,
        "description": job.options.description,
        "tags": [*job.options.tags],
        "node": record.node or report.node or None,
        "host": report.host,
        "success": report.event == "onSuccess",
        "outcome": record.outcome.value,
        "fail_reason": record.fail_reason or record.skip_reason,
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
        "handle": record.handle,
        "jobs": [*list_jobs(report)],
        "blocked": [*report.blocked],
        "url": report.url,
        "environment": {**environ, **dict(job.options.environment)},
    }


def _build_report_variables(report: Report, environ: Mapping[str, str]) -> dict[str, Json]:
    record, facts = report.record, report.facts
    stdout, stdout_cut = truncate_output(record.stdout)
    stderr, stderr_cut = truncate_output(record.stderr)
    variables = _build_run_variables(report, environ)
    variables |= {"stdout": stdout, "stderr": stderr, "stdout_truncated": stdout_cut, "stderr_truncated": stderr_cut}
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
            "undone": sum(each.count for each in report.alert.undone),
            "failing_since": _format_time(report.alert.since),
            "last_success_at": _format_time(report.alert.last_success_at),
        }
        if record.outcome is Outcome.SKIPPED:
            variables["fail_reason"] = describe_missed(record) if report.event == "onFailure" else None
    if record.skip_reason == UNSTORED:
        variables["fail_reason"] = record.skip_detail
    reason = EndCause.parse(str(variables["fail_reason"] or "")).explain()
    variables["fail_text"] = reason or None
    variables["subject"] = format_subject(report)
    variables["message"] = format_message(report, reason, stdout, stderr)
    variables["short_message"] = format_short_message(report, reason, stdout, stderr)
    return variables


def _build_group_variables(report: Report) -> dict[str, Json]:
    if (group := report.group) is None:
        return {}
    return {
        "subject": format_group_subject(group),
        "message": format_group(group, report.url, MAIL_LENGTH, with_output=True),
        "short_message": format_group(group, report.url, CHAT_LENGTH),
    }


def shorten_group(message: Message, length: int) -> str | None:
    """Return a group's ``short_message`` for a service that takes ``length`` characters, or None if it is no group.

    Names are left out first, and then whole causes. One error and the command always stay, even if they do not fit.
    """
    if not isinstance(message, Report) or message.group is None:
        return None
    return format_group(message.group, message.url, length)


def _format_time(at: float | None) -> str | None:
    return None if at is None else datetime.fromtimestamp(at, UTC).isoformat()
