"""Formats the daemon's log and the output of jobs as JSON Lines."""

import json
import logging
from datetime import UTC, datetime

from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.model.log_fields import ATTRIBUTE, list_run_fields


def _format_time(wall: float) -> str:
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


class JsonFormatter(logging.Formatter):
    """Formats a log record as one line of JSON, with its time in UTC."""

    def format(self, record: logging.LogRecord) -> str:
        entry: dict[str, object] = {
            "time": _format_time(record.created),
            "level": record.levelname.lower(),
            "logger": record.name,
            "message": record.getMessage(),
        }
        if (job := _find_job(record)) is not None:
            entry["job"] = job
        entry.update(getattr(record, ATTRIBUTE, ()))
        if record.exc_info:
            entry["exception"] = self.formatException(record.exc_info)
        return json.dumps(entry)


def _find_job(record: logging.LogRecord) -> str | None:
    """Return the job that a record is about. By convention, such a message begins with ``job %s``."""
    if not record.args or not isinstance(record.args, tuple):
        return None
    return str(record.args[0]) if str(record.msg).startswith("job %s") else None


def format_json_message(text: str, level: int, *, logger: str = "cronstable", **fields: object) -> str:
    """Format a message that does not go through a logger."""
    record = logging.LogRecord(logger, level, "", 0, text, None, None)
    setattr(record, ATTRIBUTE, fields)
    return JsonFormatter().format(record)


def format_json_lines(batch: LineBatch) -> str:
    """Format each line of job output as one line of JSON. ``streamPrefix`` is not applied."""
    head = {"time": _format_time(batch.at), **list_run_fields(batch.key), "stream": batch.stream}
    # A job may write millions of lines, so the shared fields are encoded once.
    shared = json.dumps(head).removesuffix("}")
    numbered = enumerate(batch.texts, batch.first)
    return "".join(f'{shared}, "number": {number}, "line": {json.dumps(text)}}}\n' for number, text in numbered)
