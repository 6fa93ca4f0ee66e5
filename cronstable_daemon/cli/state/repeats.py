"""Finds the jobs that a restored backup may make run a second time, and says how to prevent that."""

from collections.abc import Iterable, Mapping, Sequence

from cronstable.model.job import Job
from cronstable.model.policies import OnMissed
from cronstable_daemon.cli.state import copy_mark
from cronstable_daemon.cli.state.items import Item
from cronstable_daemon.engine.state.rules.records import decode, make_stream_name
from cronstable_daemon.engine.state.rules.retention import find_latest_time


async def advise_on_repeats(items: Sequence[Item], jobs: str) -> str:
    """Return what a person must know before the first start. ``jobs`` names the jobs that have been due."""
    if await copy_mark.needs_mark(items):
        return (
            f"note: the backup is from a running cluster, so its next leader does not start the occurrences of {jobs} "
            "that may have run since; after the start, check `cronstable audit --to-repair`"
        )
    if copy_mark.has_leader(items):
        remedy = (
            "start a node first that was up at the loss and has kept its disk or volume, "
            "or else set `enabled: false` on each job that must not run twice"
        )
    else:
        remedy = "remove `onMissed` for the first start"
    return (
        f"warning: `onMissed` will catch up the occurrences of {jobs} since the backup. If no daemon has run since "
        f"the backup, change nothing. Otherwise they can run twice: {remedy}"
    )


def list_repeated_jobs(newest: Mapping[str, float], jobs: Iterable[Job], now: float) -> list[str]:
    """Return the jobs with ``onMissed`` that have been due since the backup's last record of them.

    ``newest`` comes from ``find_newest_times``. A job without a row is measured from the backup's newest record.
    """
    if not newest:
        return []
    end = max(newest.values())
    names = []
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
        record = decode(last)
        if record is not None and (at := find_latest_time(record)) is not None:
            newest[item.name] = at
    return newest
