"""Selects jobs by their tags. A node does so for a request, and a command for the entries of GET /jobs."""

from collections.abc import Collection, Mapping, Sequence
from fnmatch import fnmatchcase


class NoMatchError(Exception):
    """A tag or a pattern selects no job. An empty selection would mean all jobs to the callers."""

    def __init__(self, message: str, pattern: str | None = None) -> None:
        super().__init__(message)
        self.pattern = pattern


def select_tagged(
    tags_by_job: Mapping[str, Collection[str]], tags: Sequence[str], patterns: Sequence[str]
) -> list[str]:
    """Return the jobs that have one of the ``tags``. If there are ``patterns``, a job must also match one of them."""
    known = {tag for own in tags_by_job.values() for tag in own}
    for tag in tags:
        if tag not in known:
            hint = "; give each tag separately" if "," in tag else ""
            raise NoMatchError(f"no job has the tag {tag[:200]!r}{hint}")
    wanted = set(tags)
    tagged = {name: None for name, own in tags_by_job.items() if not wanted.isdisjoint(own)}
    if not patterns:
        return list(tagged)
    chosen: set[str] = set()
    for pattern in patterns:
        if pattern in tags_by_job:
            found = tagged.keys() & {pattern}
        else:
            found = {name for name in tagged if fnmatchcase(name, pattern)}
        if not found:
            raise NoMatchError(f"no job with the tag {' or '.join(map(repr, tags))} matches {pattern[:200]!r}", pattern)
        chosen |= found
    return [name for name in tagged if name in chosen]
