"""The former names of jobs. A run keeps the name under which it began, and counts for the job's present name."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from cronstable.model.job import Job


class Renames:
    """The renamed jobs of a daemon. A feature recognizes them, and calls ``load``."""

    def __init__(self) -> None:
        self.by_former: Mapping[str, str] = {}
        """The present name for each former one. It stays the same object until a change."""
        self._by_present: dict[str, list[str]] = {}

    def load(self, by_former: Mapping[str, str]) -> None:
        """Replace all renames. No configured job may have one of the former names."""
        if by_former != self.by_former:
            self.by_former, self._by_present = by_former, {}
            for former, present in by_former.items():
                self._by_present.setdefault(present, []).append(former)

    def get_present(self, name: str) -> str:
        """Return the name of the job for which the runs of ``name`` count."""
        return self.by_former.get(name, name)

    def list_former(self, name: str) -> Sequence[str]:
        """Return the other names whose runs count for a job."""
        return self._by_present.get(name, ())

    def list_names(self, name: str) -> list[str]:
        """Return all names of the job that has or had ``name``. The present one is the last."""
        present = self.get_present(name)
        return [*self.list_former(present), present]


def restore_name(job: Job, name: str) -> Job:
    """Return the job for following a run that began under ``name``. A former name gets no retry and no repeat."""
    if name == job.name:
        return job
    raw = {key: value for key, value in job.options.raw.items() if key != "onUnfinishedClaim"}
    if isinstance(hook := raw.get("onFailure"), Mapping):
        raw["onFailure"] = {key: value for key, value in hook.items() if key != "retry"}
    return replace(job, name=name, options=replace(job.options, raw=raw))
