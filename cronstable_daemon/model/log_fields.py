"""The fields of a log record about a run. Pass them as ``extra``, and the JSON log shows them."""

from datetime import UTC, datetime, timedelta
from typing import Final

from cronstable.model.runs import RunKey, RunRecord

ATTRIBUTE: Final = "cronstable"
"""The attribute of the log record that has the fields."""
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


def list_run_fields(key: RunKey) -> dict[str, object]:
    """Return the fields that identify a run. A skipped occurrence has no run id, and a manual run no scheduled time."""
    scheduled_at = None
    if key.nominal_time is not None:
        scheduled_at = (_EPOCH + timedelta(seconds=key.nominal_time)).isoformat().replace("+00:00", "Z")
    return {"job": key.job, "run_id": key.run_id or None, "attempt": key.attempt, "scheduled_at": scheduled_at}


def about_run(key: RunKey) -> dict[str, object]:
    """Return the ``extra`` of a line about a run."""
    return {ATTRIBUTE: list_run_fields(key)}


def about_result(record: RunRecord) -> dict[str, object]:
    """Return the ``extra`` of the line that tells how a run has ended, or that an occurrence was skipped."""
    result = {"outcome": record.outcome.value, "duration": record.duration, "exit_code": record.exit_code}
    return {ATTRIBUTE: list_run_fields(record.key) | result}
