"""Formats the daemon's log and the output of jobs as JSON Lines."""

import json
import logging
from collections.abc import Collection
from datetime import UTC, datetime
from typing import Final

from cronstable_daemon.engine.memory.capture import LineBatch
from cronstable_daemon.model.log_fields import ATTRIBUTE, list_run_fields
lazy from cronstable.config.loaded import LoadedConfig

MAX_NESTED_LENGTH: Final = 1 << 16
"""The most characters of a line that is nested. Parsing it blocks the event loop, and nesting doubles its size."""
MAX_NESTED_DEPTH: Final = 16
"""The most levels of a line that is nested. Some collectors refuse a whole record with more than 20."""


class JsonLog(logging.Formatter):
    """Formats log records and job output as lines of JSON, with times in UTC.

    ``loaded`` supplies the node's name and the jobs' tags. Until it is set, the node is named as its host.
    """

    def __init__(self, hostname: str) -> None:
        super().__init__()
        self._hostname = hostname
        self.loaded: LoadedConfig | None = None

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
        return json.dumps(self._add_origin(entry))

    def format_notice(self, text: str, level: int, *, logger: str = "cronstable", **fields: object) -> str:
        """Format a message that does not go through a logger."""
        record = logging.LogRecord(logger, level, "", 0, text, None, None)
        setattr(record, ATTRIBUTE, fields)
        return self.format(record)

    def format_lines(self, batch: LineBatch) -> str:
        """Format each line of job output as one line of JSON. ``streamPrefix`` is not applied."""
        head = {"time": _format_time(batch.at), **list_run_fields(batch.key), "stream": batch.stream}
        # A job may write millions of lines, so the shared fields are encoded once.
        shared = json.dumps(self._add_origin(head)).removesuffix("}")
        lines = []
        for number, text in enumerate(batch.texts, batch.first):
            lines.append(f'{shared}, "number": {number}, "line": {json.dumps(text)}{_format_data(text)}}}\n')
        return "".join(lines)

    def _add_origin(self, entry: dict[str, object]) -> dict[str, object]:
        """Return the entry with the node, and with the tags if it is about a job that is configured."""
        if self.loaded is None:
            return entry | {"node": self._hostname}
        name = entry.get("job")
        job = self.loaded.find_job(name) if isinstance(name, str) else None
        tags = {} if job is None else {"tags": job.options.tags}
        return entry | {"node": self.loaded.node} | tags


def _format_time(wall: float) -> str:
    return datetime.fromtimestamp(wall, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _find_job(record: logging.LogRecord) -> str | None:
    """Return the job that a record is about. By convention, such a message begins with ``job %s``."""
    if not record.args or not isinstance(record.args, tuple):
        return None
    return str(record.args[0]) if str(record.msg).startswith("job %s") else None


def _format_data(text: str) -> str:
    """Return the field ``data`` with its comma for a masked line that is a JSON object, and "" for any other line."""
    if len(text) > MAX_NESTED_LENGTH or not text.lstrip().startswith("{"):
        return ""
    try:
        data = json.loads(text)
        # Python reads NaN and 1e999, which would make the whole record invalid.
        return "" if _is_too_deep(data) else f', "data": {json.dumps(data, allow_nan=False)}'
    except ValueError, RecursionError:
        return ""


def _is_too_deep(data: dict[str, object]) -> bool:
    level: Collection[object] = data.values()
    for _ in range(MAX_NESTED_DEPTH):
        containers = [each for each in level if isinstance(each, dict | list)]
        if not containers:
            return False
        level = [item for each in containers for item in _list_items(each)]
    return True


def _list_items(container: dict[str, object] | list[object]) -> Collection[object]:
    return container.values() if isinstance(container, dict) else container
