"""GET /activity: the latest runs of every job and its outcome counts for the last 24 hours."""

from collections.abc import Sequence

from msgspec import Struct

from cronstable.api import Day, HostSnapshot, Instant, LastRun, Outcome, RowKind, RunRecord
from cronstable_daemon.builtin.web.documents.encoding import dumps, format_time
from cronstable_daemon.http_api.trends import ActivityRunJson


class _Inputs(Struct, frozen=True):
    """Everything that a job's entry depends on."""

    limit: int | None
    rows: tuple[RunRecord, ...]
    last: LastRun | None
    day: Day | None
    quarter: int
    """The number of the present quarter hour, or 0 without a ``day``."""
    counted_since: int


class _Entry(Struct, frozen=True):
    """A job's encoded members of the objects ``jobs`` and ``days``. An empty one is left out."""

    inputs: _Inputs
    runs: bytes
    day: bytes
    is_truncated: bool


class ActivityDocument:
    """The body of GET /activity. A job's entry is cached until a run ends or the next quarter hour begins."""

    def __init__(self) -> None:
        self._entries: dict[str, _Entry] = {}

    def render(self, snapshot: HostSnapshot, limit: int | None, now: Instant) -> bytes:
        """Return the activity document with at most ``limit`` runs per job. Thread-safe."""
        previous = self._entries
        entries: dict[str, _Entry] = {}
        for name in snapshot.jobs:
            last = snapshot.last_runs.get(name)
            day = snapshot.days.get(name)
            if last is None and day is None:
                continue
            quarter = 0 if day is None else int(now.wall // Day.QUARTER)
            counted_since = 0 if day is None else int(day.since(now))
            inputs = _Inputs(limit, snapshot.history.get(name, ()), last, day, quarter, counted_since)
            entry = previous.get(name)
            if entry is None or entry.inputs != inputs:
                entry = _encode_entry(name, inputs, now)
            entries[name] = entry
        self._entries = entries
        runs = b",".join(each.runs for each in entries.values() if each.runs)
        days = b",".join(each.day for each in entries.values() if each.day)
        mark = b',"truncated":true' if any(each.is_truncated for each in entries.values()) else b""
        return b'{"jobs":{%b},"days":{%b}%b}' % (runs, days, mark)


def _encode_entry(name: str, inputs: _Inputs, now: Instant) -> _Entry:
    runs = [row for row in inputs.rows if row.outcome is not Outcome.SKIPPED or row.kind is RowKind.NOTHING_TO_DO]
    if not runs and inputs.last is not None:
        runs = [inputs.last.run]  # Skips have pushed the last real run out of the history.
    shown = runs if inputs.limit is None else runs[-inputs.limit :]
    is_truncated = inputs.limit is not None and len(runs) > inputs.limit
    key = dumps(name)
    return _Entry(inputs, _encode_runs(key, shown), _encode_day(key, inputs, now), is_truncated)


def _encode_runs(key: bytes, runs: Sequence[RunRecord]) -> bytes:
    if not runs:
        return b""
    newest_first = [
        ActivityRunJson(
            started_at=format_time(run.started_at), finished_at=format_time(run.finished_at), outcome=run.outcome.value
        )
        for run in reversed(runs)
    ]
    return b"%b:%b" % (key, dumps(newest_first))


def _encode_day(key: bytes, inputs: _Inputs, now: Instant) -> bytes:
    if inputs.day is None:
        return b""
    quarters = [b"[%d,%d,%d,%d,%d,%d]" % (at, *counts) for at, counts in inputs.day.quarters(now.wall)]
    if not quarters:
        return b""
    since = dumps(format_time(inputs.counted_since))
    return b'%b:{"since":%b,"quarters":[%b]}' % (key, since, b",".join(quarters))
