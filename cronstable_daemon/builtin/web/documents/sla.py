"""Builds the field ``sla`` of a job. The node's monitor decides what is late, and when."""

from typing import Final

from cronstable.api import HostSnapshot, Job, Json, Lateness, format_span
from cronstable_daemon.builtin.web.documents.encoding import format_time, round_figure
from cronstable_daemon.http_api.jobs import BreachJson, SlaJson

_LIMITS: Final = {
    "lateAfter": "not started within",
    "maxRuntime": "over its limit of",
    "maxTimeSinceSuccess": "no success within",
    "minRuntime": "shorter than",
}
"""By check, the words before its limit."""


def describe_sla(snapshot: HostSnapshot, job: Job, limits: dict[str, Json]) -> SlaJson:
    """Return a job's limits, its breaches, and the time from which it is late."""
    breaches = snapshot.late.get(job.name, ())
    sla: SlaJson = {
        "thresholds": limits,
        "state": "late" if breaches else "ok",
        "breaches": [_describe_breach(each) for each in breaches],
    }
    if (first := find_first_breach(snapshot, job)) is not None:
        sla["late_text"] = f"{_LIMITS[first.check]} {format_span(first.threshold)}"
        if at := format_time(first.since):
            sla["late_at"] = at
    return sla


def find_first_breach(snapshot: HostSnapshot, job: Job) -> Lateness | None:
    """Return a breach that the monitor has found, or else the coming one. The monitor checks only once a minute."""
    if found := snapshot.late.get(job.name):
        return found[0]
    if snapshot.predict_breach is None or "sla" not in job.options.raw:
        return None
    return snapshot.predict_breach(job.name)


def _describe_breach(breach: Lateness) -> BreachJson:
    return {
        "check": breach.check,
        "since": format_time(breach.since),
        "observed_seconds": round_figure(breach.observed),
        "threshold_seconds": breach.threshold,
    }
