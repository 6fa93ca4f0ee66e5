"""The jobs that one token reaches."""

import glob
import re
from collections.abc import Collection, Iterable, Mapping
from fnmatch import fnmatchcase, translate
from typing import Final

HIDDEN_ERROR: Final = "the cause is shown only to a token for all jobs"
"""Takes the place of an error that may name another job or its file."""


def hide_error(error: str | None) -> str | None:
    """Return ``HIDDEN_ERROR`` if there is an error."""
    return HIDDEN_ERROR if error else error


class JobLimit:
    """A set of job names, given as names and shell patterns. It also contains a removed job whose name matches.

    ``is_literal``: all items are names, even if they have a wildcard.
    """

    def __init__(self, items: tuple[str, ...], *, is_literal: bool = False) -> None:
        self.patterns = tuple(map(glob.escape, items)) if is_literal else items
        self._names = frozenset(items)
        wild = [each for each in self.patterns if not set(each).isdisjoint("*?[")]
        self._wild = re.compile("|".join(map(translate, wild))) if wild else None
        self._others: frozenset[str] = frozenset()

    def __contains__(self, name: str) -> bool:
        if name in self._names:
            return True
        return self._wild is not None and self._wild.match(name) is not None

    def learn(self, jobs: Iterable[str]) -> None:
        """Note the names of all configured jobs, so that ``select`` need not match the other jobs again."""
        self._others = frozenset(name for name in jobs if name not in self)

    def select(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return the names that are within the limit, in their order."""
        return tuple(name for name in names if name not in self._others and name in self)

    def keep[T](self, by_job: Mapping[str, T]) -> dict[str, T]:
        """Return the entries that are within the limit, in their order."""
        return {name: by_job[name] for name in self.select(by_job)}

    def narrow(self, patterns: Collection[str], jobs: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return names and patterns that select the same of the token's ``jobs`` as ``patterns``, and no other job.

        The token's own patterns stay patterns, so they take little room and also cover the jobs that are added later.
        """
        selected = [name for name in jobs if _matches_any(name, patterns)]
        kept = []
        for own in self.patterns:
            is_requested = "*" in patterns or own in patterns
            if "*" in own and is_requested and any(fnmatchcase(name, own) for name in selected):
                kept.append(own)
        uncovered = [name for name in selected if not _matches_any(name, kept)]
        return tuple(uncovered), tuple(kept)


def _matches_any(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)
