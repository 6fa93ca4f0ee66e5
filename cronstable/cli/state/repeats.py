"""Finds the jobs that a restored backup may make run a second time."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cronstable.cli.state.items import Item
from cronstable.engine.state.rules.records import decode, make_stream_name
from cronstable.engine.state.rules.retention import find_latest_time
from cronstable.model.job import Job
from cronstable.model.policies import OnMissed


def list_repeated_jobs(newest: Mapping[str, float], jobs: Iterable[Job], now: float) -> list[str]:
    """Return the jobs with ``onMissed`` that have been due since the backup's last record of them.

    ``newest`` comes from ``find_newest_times``. A job without a row is measured from the backup's newest record.
    """
    if not newest:
        return []
    end, names = max(newest.values()), []
    for job in jobs:
        due = job.schedule.next_after(int(newest.get(make_stream_name("runs", job.name), end)))
        if job.options.enabled and job.options.on_missed is not OnMissed.SKIP and due is not None and due <= now:
            names.append(job.name)
    return names


async def find_newest_times(items: Iterable[Item]) -> dict[str, float]:
    """Return the time of each stream's last record, by the name of the stream."""
    newest = {}
    for item in (item for item in items if item.kind == "stream"):
        last = b""
        async for data in item.read():
            last = data
        if (record := decode(last)) is not None and (at := find_latest_time(record)) is not None:
            newest[item.name] = at
    return newest
