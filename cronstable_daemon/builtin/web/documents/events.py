"""Builds the JSON of the events in GET /events."""

from cronstable.api import (
    Decided,
    Event,
    LeaderChanged,
    QuorumChanged,
    Reloaded,
    RunFinished,
    RunStarted,
)
from cronstable_daemon.builtin.web.documents.encoding import format_time
from cronstable_daemon.builtin.web.documents.runs import (
    describe_decision,
    describe_key,
    describe_run,
    identify_run,
)
from cronstable_daemon.http_api.common import Answer
from cronstable_daemon.http_api.events import (
    DecidedEventJson,
    FinishedEventJson,
    LeadershipEventJson,
    QuorumEventJson,
    ReloadedEventJson,
    StartedEventJson,
)


def describe_event(event: Event) -> Answer:
    """Return the ``data`` of an event in GET /events."""
    match event:
        case RunStarted(run):
            started_at = format_time(run.started_at)
            return StartedEventJson(
                job=run.key.job, **describe_key(run.key), pid=run.pid or None, started_at=started_at
            )
        case RunFinished(record):
            return FinishedEventJson({"job": record.key.job, **identify_run(record), **describe_run(record)})
        case Decided(decided):
            return DecidedEventJson(job=decided.job, **describe_decision(decided))
        case LeaderChanged(node=node, is_leader=is_leader, leader=leader, reason=reason, at=at):
            return LeadershipEventJson(node=node, is_leader=is_leader, leader=leader, reason=reason, at=format_time(at))
        case QuorumChanged(node=node, quorate=quorate, reason=reason, at=at):
            return QuorumEventJson(node=node, quorate=quorate, reason=reason, at=format_time(at))
        case Reloaded(ok=ok, error=error, job_set_id=job_set_id, at=at):
            return ReloadedEventJson(ok=ok, error=error, job_set_id=job_set_id, at=format_time(at))
