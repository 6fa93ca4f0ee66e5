"""The ids and environment variables that let a job detect duplicate or outdated runs. See docs/guarantees.md."""

import hashlib
from datetime import UTC, datetime
from functools import lru_cache

from cronstable.model.clock import EpochSeconds
from cronstable.model.runs import RunKey


def make_occurrence_id(deployment: str, job: str, scheduled_at: EpochSeconds) -> str:
    """Return the id of an occurrence: 32 hex digits that are the same on every node and for every attempt."""
    # Length prefixes keep different inputs from producing the same text.
    at = str(scheduled_at)
    text = f"{len(deployment.encode())}:{deployment}{len(job.encode())}:{job}{len(at)}:{at}"
    return hashlib.sha256(text.encode()).hexdigest()[:32]


def make_start_id(first_run_id: str) -> str:
    """Return the id that the attempts of one manual or @reboot start share, in the format of an occurrence's id."""
    return hashlib.sha256(f"run:{first_run_id}".encode()).hexdigest()[:32]


@lru_cache(maxsize=16)
def format_scheduled_at(scheduled_at: EpochSeconds | None) -> str:
    """Format a scheduled time as ``2026-01-01T00:00:00Z``. None gives an empty string."""
    if scheduled_at is None:
        return ""
    return datetime.fromtimestamp(scheduled_at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def build_occurrence_env(
    key: RunKey,
    node: str,
    deployment: str,
    catchup: bool,
    fence: int | None = None,
    *,
    first_run_id: str | None = None,
) -> dict[str, str]:
    """Return the ``CRONSTABLE_*`` variables of a run.

    ``deployment`` distinguishes clusters that share a store. ``catchup`` is True for a late start. ``fence`` belongs to
    the term that claimed the run; without one, CRONSTABLE_FENCE is omitted. ``first_run_id`` identifies the occurrence
    when a run without a scheduled time is retried.
    """
    if key.nominal_time is None:
        occurrence = make_start_id(first_run_id or key.run_id)
    else:
        occurrence = make_occurrence_id(deployment, key.job, key.nominal_time)
    variables = {
        "CRONSTABLE_JOB_NAME": key.job,
        "CRONSTABLE_SCHEDULED_AT": format_scheduled_at(key.nominal_time),
        "CRONSTABLE_OCCURRENCE_ID": occurrence,
        "CRONSTABLE_ATTEMPT": str(key.attempt),
        "CRONSTABLE_RUN_ID": key.run_id,
        "CRONSTABLE_NODE": node,
        "CRONSTABLE_CATCHUP": "1" if catchup else "0",
    }
    if fence is not None:
        variables["CRONSTABLE_FENCE"] = str(fence)
    return variables
