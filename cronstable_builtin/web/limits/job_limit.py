"""The jobs that one token reaches."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from fnmatch import fnmatchcase, translate
from typing import Final, TypeVar

T = TypeVar("T")

HIDDEN_ERROR: Final = "the cause is shown only to a token for all jobs"
"""Takes the place of an error that may name another job or its file."""


class JobLimit:
    """A set of job names, given as names and shell patterns. It also has those of removed jobs."""

    def __init__(self, patterns: tuple[str, ...]) -> None:
        self.patterns = patterns
        self._match = re.compile("|".join(f"{re.escape(each)}\\Z|{translate(each)}" for each in patterns)).match
        self._others: frozenset[str] = frozenset()

    def __contains__(self, name: str) -> bool:
        return self._match(name) is not None

    def learn(self, jobs: Iterable[str]) -> None:
        """Note the names of all configured jobs, so that ``keep`` need not match each again."""
        self._others = frozenset(name for name in jobs if name not in self)

    def select(self, names: Iterable[str]) -> tuple[str, ...]:
        """Return the names that are within the limit, in their order."""
        return tuple(name for name in names if name not in self._others and name in self)

    def keep(self, by_job: Mapping[str, T]) -> dict[str, T]:
        """Return the entries that are within the limit, in their order."""
        return {name: by_job[name] for name in self.select(by_job)}

    def narrow(self, patterns: Collection[str], jobs: Iterable[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
        """Return names and patterns that select the same of the token's ``jobs`` as ``patterns``, and no other job.

        The token's own patterns stay patterns, so they take little room and also cover the jobs that are added later.
        """
        found = [name for name in jobs if any(fnmatchcase(name, pattern) for pattern in patterns)]
        own = (each for each in self.patterns if "*" in each and ("*" in patterns or each in patterns))
        kept = tuple(each for each in own if any(fnmatchcase(name, each) for name in found))
        return tuple(name for name in found if not any(fnmatchcase(name, each) for each in kept)), kept
