"""GET /activity: the latest runs of every job and its outcome counts for the last 24 hours."""

from __future__ import annotations

from cronstable.api import Day, HostSnapshot, Instant, LastRun, Outcome, RunRecord
from cronstable_builtin.answers.trends import ActivityRunJson
from cronstable_builtin.web.documents.encoding import dumps, format_time

_Facts = tuple[int | None, tuple[int, ...], tuple[RunRecord, ...], LastRun | None, Day | None]


class ActivityDocument:
    """The body of GET /activity. A job's entry is cached until a run ends or the next quarter hour begins."""

    def __init__(self) -> None:
        self._entries: dict[str, tuple[_Facts, bytes, bytes, bool]] = {}

    def render(self, snapshot: HostSnapshot, limit: int | None, now: Instant) -> bytes:
        """Return the activity document with at most ``limit`` runs per job. Thread-safe."""
        previous, entries = self._entries, dict[str, tuple[_Facts, bytes, bytes, bool]]()
        for name in snapshot.jobs:
            last, day = snapshot.last_runs.get(name), snapshot.days.get(name)
            if last is None and day is None:
                continue
            times = () if day is None else (int(now.wall // Day.QUARTER), int(day.since(now)))
            facts = (limit, times, snapshot.history.get(name, ()), last, day)
            entry = previous.get(name)
            entries[name] = entry if entry is not None and entry[0] == facts else _encode_entry(name, facts, now)
        self._entries = entries
        runs = b",".join(runs for _, runs, _, _ in entries.values() if runs)
        days = b",".join(day for _, _, day, _ in entries.values() if day)
        mark = b',"truncated":true' if any(is_cut for _, _, _, is_cut in entries.values()) else b""
        return b'{"jobs":{%b},"days":{%b}%b}' % (runs, days, mark)


def _encode_entry(name: str, facts: _Facts, now: Instant) -> tuple[_Facts, bytes, bytes, bool]:
    limit, times, rows, last, day = facts
    key = dumps(name)
    # Skips may have pushed the last real run out of the history.
    runs = [row for row in rows if row.outcome is not Outcome.SKIPPED] or ([] if last is None else [last.run])
    encoded_runs = dumps(
        [
            ActivityRunJson(
                started_at=format_time(r.started_at), finished_at=format_time(r.finished_at), outcome=r.outcome.value
            )
            for r in reversed(runs if limit is None else runs[-limit:])
        ]
    )
    quarters = [] if day is None else [b"[%d,%d,%d,%d,%d,%d]" % (at, *counts) for at, counts in day.quarters(now.wall)]
    since = dumps(format_time(times[-1])) if quarters else b""
    return (
        facts,
        b"%b:%b" % (key, encoded_runs) if runs else b"",
        b'%b:{"since":%b,"quarters":[%b]}' % (key, since, b",".join(quarters)) if quarters else b"",
        limit is not None and len(runs) > limit,
    )
