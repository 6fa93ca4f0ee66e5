"""Decides how actions are stored, which of them a reader gets, and what a reload has changed."""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import cache
from itertools import chain
from typing import Final

from msgspec import Struct

from cronstable.model.clock import EpochSeconds
from cronstable.model.definition import definitions
from cronstable.model.job import Job
from cronstable.plugin.contract.commands import Action
from cronstable_daemon.engine.occurrences.ids import format_scheduled_at
from cronstable_daemon.engine.state.rules.records import make_stream_name
from cronstable_daemon.features.control.actions.wording import MAX_TEXT

PREFIX: Final = "actions"
KEPT: Final = 1000
"""The records that each stream keeps."""
JOBS_PER_RECORD: Final = 200
ROLLBACKS: Final = make_stream_name(PREFIX, "rollbacks")
"""The stream of ``ForgottenPeriod`` records."""


class ForgottenPeriod(Struct, frozen=True):
    """The time that a store has lost when it went back in time. ``after`` is 0 if it has lost everything."""

    after: EpochSeconds
    until: EpochSeconds

    def describe(self) -> str:
        """Return why actions may be missing."""
        until = format_scheduled_at(self.until)
        period = f"from {format_scheduled_at(self.after)} to {until}" if self.after else f"up to {until}"
        return f"the store may have forgotten the actions {period}, as after a restore; the nodes' logs have them"


def choose_stream(action: Action) -> str:
    """Return an action's stream. Each token has two, so that frequent starts push out nothing but their like."""
    if action.kind == "reload":
        return make_stream_name(PREFIX, "reloads")
    token = action.by.label.rpartition(" via ")[2]
    return make_stream_name(PREFIX, "starts" if action.kind == "start" else "others", token)


def fit(action: Action) -> list[Action]:
    """Return the records of an action. Each is small enough for a message to another node."""
    by = replace(action.by, reason=action.by.reason[:MAX_TEXT])
    action = replace(action, by=by, detail=action.detail[:MAX_TEXT], result=action.result[:MAX_TEXT])
    starts = range(0, max(1, len(action.jobs)), JOBS_PER_RECORD)
    return [replace(action, id=f"{action.id}-{at}", jobs=action.jobs[at : at + JOBS_PER_RECORD]) for at in starts]


def make_filter(
    selections: Sequence[Sequence[str]], jobs: Collection[str], get_present: Callable[[str], str]
) -> Callable[[Action], bool]:
    """Return the test of ``Actions.read``. An action under a job's former name concerns that job.

    An action's pattern is matched with the configured ``jobs``, and with the selections, which may name a removed job.
    """
    tests = [_make_name_test(each) for each in selections]

    @cache
    def is_selected(job: str) -> bool:
        names = job, get_present(job)
        return all(any(map(matches, names)) for matches in tests)

    @cache
    def reaches(pattern: str) -> bool:
        return any(fnmatchcase(name, pattern) and is_selected(name) for name in chain(jobs, *selections))

    return lambda action: not selections or any(map(is_selected, action.jobs)) or any(map(reaches, action.patterns))


def _make_name_test(selection: Sequence[str]) -> Callable[[str], bool]:
    """Return a function that tells whether a job's name is in the selection.

    The selection of a tag can have thousands of names, so only the names with a wildcard are tried one by one.
    """
    names = set(selection)
    patterns = [each for each in names if not set(each).isdisjoint("*?[")]

    def is_selected(name: str) -> bool:
        return name in names or any(fnmatchcase(name, each) for each in patterns)

    return is_selected


def take_newest(actions: Iterable[Action], limit: int) -> list[Action]:
    """Return the newest actions first. A record may have been stored twice."""
    return sorted({each.id: each for each in actions}.values(), key=lambda each: (each.at, each.id))[::-1][:limit]


def list_job_changes(old: Mapping[str, Job], new: Mapping[str, Job]) -> dict[str, list[str]]:
    """Return the jobs that were added, changed and removed. Moving a job within its file is no change."""
    pairs = ((old[name], job) for name, job in new.items() if name in old)
    suspects = [job.name for before, job in pairs if replace(before, source=job.source) != job]
    defined = zip(definitions(old[name] for name in suspects), definitions(new[name] for name in suspects), strict=True)
    return {
        "added": [name for name in new if name not in old],
        "changed": [job.name for (job, before), (_, after) in defined if before != after],
        "removed": [name for name in old if name not in new],
    }
