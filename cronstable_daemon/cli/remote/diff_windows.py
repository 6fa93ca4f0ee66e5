"""Compares the maintenance windows for ``diff``."""

from collections.abc import Iterator, Mapping, Set

from msgspec import Struct

from cronstable.model.job import Json
from cronstable_daemon.http_api.jobs import WindowDefinitionJson

_ABSENT = WindowDefinitionJson(keys={}, jobs=[])


class WindowChange(Struct, frozen=True):
    """``sign`` is + for a new window, - for a removed one, or ~. ``keys`` has the old and new value of each change.

    ``added`` and ``removed`` are the jobs that the window begins or ceases to cover.
    """

    sign: str
    keys: Mapping[str, tuple[Json, Json]]
    added: list[str]
    removed: list[str]

    def to_json(self) -> Json:
        """Return the change as ``--json`` prints it."""
        keys: dict[str, Json] = {key: {"old": old, "new": new} for key, (old, new) in self.keys.items()}
        return {"changed": keys, "added": [*self.added], "removed": [*self.removed]}


def compare_windows(
    old: Mapping[str, WindowDefinitionJson], new: Mapping[str, WindowDefinitionJson], kept_jobs: Set[str]
) -> Iterator[tuple[str, WindowChange]]:
    """Yield the windows that differ. A job that is not among the ``kept_jobs`` comes or goes, and changes no window."""
    for name in sorted(old.keys() | new.keys()):
        before, after = old.get(name, _ABSENT), new.get(name, _ABSENT)
        values = {key: (before["keys"].get(key), after["keys"].get(key)) for key in before["keys"] | after["keys"]}
        keys = {key: pair for key, pair in values.items() if pair[0] != pair[1]}
        old_jobs, new_jobs = kept_jobs & set(before["jobs"]), kept_jobs & set(after["jobs"])
        if name not in old:
            sign = "+"
        elif name not in new:
            sign = "-"
        elif keys or old_jobs != new_jobs:
            sign = "~"
        else:
            continue
        yield name, WindowChange(sign, keys, added=sorted(new_jobs - old_jobs), removed=sorted(old_jobs - new_jobs))
