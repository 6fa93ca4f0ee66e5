"""The pauses or the mutes in a node's copy.

The copy has each job's changes, and not only their result. A change that the node hears of later thus takes its place
among them by its order, and the layers and the protection hold as before.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable.model.job import Job
from cronstable.model.job_edits import Work, describe_work, find_renames
from cronstable_daemon.engine.gate.rules.pauses import PauseChange

_NO_WORK: Final = Work("")


class CopiedJob(Struct, frozen=True, array_like=True, omit_defaults=True):
    """``changes`` are positions in ``PauseCopy.changes``. A crontab's line has a ``line_key`` in place of ``work``.

    ``schedule`` is that of ``Work``. Release 3.0 leaves it out.
    """

    changes: tuple[int, ...]
    work: str
    line_key: str
    schedule: str = ""


class PauseCopy(Struct, frozen=True, omit_defaults=True):
    """``patterns`` are the changes that also cover a job which is added before the store answers."""

    changes: tuple[PauseChange, ...] = ()
    jobs: dict[str, CopiedJob] = {}
    patterns: tuple[PauseChange, ...] = ()


class CopyMaker:
    """Makes the copies. One follows each change, so it repeats no work for the jobs that are the same."""

    def __init__(self) -> None:
        self._jobs: Mapping[str, Job] = {}
        self._work: dict[str, Work] = {}

    def make(
        self,
        by_job: Mapping[str, Sequence[PauseChange]],
        shared: Iterable[PauseChange],
        jobs: Mapping[str, Job],
        line_keys: Mapping[str, str],
    ) -> PauseCopy:
        """Return the copy. It also lists the jobs without changes, so that none of them is taken for a renamed job."""
        if jobs is not self._jobs:
            self._jobs = jobs
            self._work = {name: describe_work(job) for name, job in jobs.items() if name not in line_keys}
        positions: dict[PauseChange, int] = {}
        known: dict[int, tuple[int, ...]] = {}  # by identity: the jobs of a pattern share one list of changes
        copied = {}
        for name in sorted({*jobs, *by_job}):
            changes = by_job.get(name, ())
            if id(changes) not in known:
                nameless = dict.fromkeys(map(_drop_names, changes))
                known[id(changes)] = tuple(positions.setdefault(change, len(positions)) for change in nameless)
            work = self._work.get(name, _NO_WORK)
            copied[name] = CopiedJob(known[id(changes)], work.digest, line_keys.get(name, ""), work.schedule)
        return PauseCopy(tuple(positions), copied, tuple(_drop_names(change) for change in shared if change.patterns))


def _drop_names(change: PauseChange) -> PauseChange:
    return replace(change, names=(), lines=(), former=())


def list_streams(copy: PauseCopy, jobs: Mapping[str, Job]) -> dict[str, tuple[PauseChange, ...]]:
    """Return each job's changes as its own stream would have them. A job may have been renamed since the copy."""
    gone = {name: Work(each.work, each.schedule) for name, each in copy.jobs.items() if name not in jobs}
    renames = find_renames(gone, {name: describe_work(job) for name, job in jobs.items() if name not in copy.jobs})
    changes = dict(enumerate(copy.changes))
    streams = {}
    for name, each in copy.jobs.items():
        lines = (each.line_key,) if each.line_key else ()
        if own := tuple(replace(changes[at], lines=lines) for at in each.changes if at in changes):
            streams[renames.get(name, name)] = own
    return streams
