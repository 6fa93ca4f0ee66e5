"""Finds the jobs that a restored backup may make run a second time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cronstable.cli.state.archive import Item
from cronstable.engine.state.rules.records import decode, make_stream_name
from cronstable.engine.state.rules.retention import find_latest_time
from cronstable.model.job import Job, OnMissed


def list_repeated_jobs(items: Sequence[Item], jobs: Iterable[Job], now: float) -> list[str]:
    """Return the jobs with ``onMissed`` that have been due since the backup's last record of them.

    A job without a row in the backup is measured from the backup's newest record.
    """
    newest = {item.name: at for item in items if item.kind == "stream" and (at := _find_time(item)) is not None}
    if not newest:
        return []
    end, names = max(newest.values()), []
    for job in jobs:
        due = job.schedule.next_after(int(newest.get(make_stream_name("runs", job.name), end)))
        if job.options.enabled and job.options.on_missed is not OnMissed.SKIP and due is not None and due <= now:
            names.append(job.name)
    return names


def _find_time(item: Item) -> float | None:
    record = decode(item.data[-1]) if item.data else None
    return None if record is None else find_latest_time(record)
