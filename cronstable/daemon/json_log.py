"""Formats the daemon's log and the output of jobs as JSON Lines."""

from __future__ import annotations

import json
import logging
from datetime import UTC, datetime

from cronstable.engine.journal.capture import LineBatch


def _format_time(wall: float) -> str:
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


class JsonFormatter(logging.Formatter):
    """Formats a log record as one line of JSON, with its time in UTC."""

    def format(self, record: logging.LogRecord) -> str:
        entry = {
            "time": _format_time(record.created),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry)


def format_json_lines(batch: LineBatch) -> str:
    """Format each line of job output as one line of JSON. ``streamPrefix`` is not applied."""
    head = {
        "time": _format_time(batch.at),
        "job": batch.key.job,
        "run_id": batch.key.run_id,
        "attempt": batch.key.attempt,
        "stream": batch.stream,
    }
    return "".join(json.dumps({**head, "number": line.number, "line": line.text}) + "\n" for line in batch.lines())
