"""The problems that the host finds in a configuration, with the facts by which it decides what they cost."""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Final

from cronstable.model.finding import KeyPath, Problem, ProblemKind, Severity
from cronstable.system.share_reads import NO_ANSWER, NoAnswer

SKIPPED: Final = "skipped "
"""The start of a note about a skipped check. Its subject follows."""


@dataclass(frozen=True, slots=True)
class HostProblem(Problem):
    """A problem with ``kind`` and ``variable`` as in ``Finding``.

    ``is_excused``: it would be an error, but it concerns only disabled jobs.
    """

    kind: ProblemKind = ProblemKind.OTHER
    variable: str | None = None
    is_excused: bool = False


@dataclass(frozen=True, slots=True)
class MachineProblem(HostProblem):
    """A problem that another machine may not have. ``subject`` names what was checked, such as a user."""

    subject: str = ""


@dataclass(frozen=True, slots=True)
class LookupProblem(MachineProblem):
    """A missing account, file or secret that each run or message looks up again. Each fails while it is missing."""


@dataclass(frozen=True, slots=True)
class SwitchProblem(MachineProblem):
    """An account to which this process cannot switch. It is an advisory, because a daemon may have more rights."""


def classify(problem: Problem) -> HostProblem:
    """Return the problem with its kind. A plugin's problem has none of its own."""
    if isinstance(problem, HostProblem):
        return problem
    # Of a failed read, a plugin can pass on only the ``strerror`` that the host has given it.
    kind = ProblemKind.NO_ANSWER if NO_ANSWER in problem.message else ProblemKind.OTHER
    return HostProblem(problem.path, problem.message, problem.severity, problem.allowed, problem.hint, kind)


def classify_read_error(error: OSError) -> ProblemKind:
    """Return the kind of the problem about a file that cannot be read."""
    return ProblemKind.NO_ANSWER if isinstance(error, NoAnswer) else ProblemKind.OTHER


def note_skipped_check(path: KeyPath, subject: str, variable: str | None = None) -> HostProblem:
    """Return the note that offline validation has not checked ``subject``."""
    return HostProblem(path, SKIPPED + subject, Severity.NOTE, kind=ProblemKind.SKIPPED_CHECK, variable=variable)


def excuse_disabled(problem: Problem) -> Problem:
    """Turn an error of a disabled job into an advisory, so that it does not stop the other jobs."""
    if problem.severity is not Severity.ERROR:
        return problem
    return replace(classify(problem), severity=Severity.ADVISORY, is_excused=True)


def prefix_paths(prefix: KeyPath, problems: Iterable[Problem]) -> list[Problem]:
    """Return copies of the problems with ``prefix`` prepended to their paths."""
    return [replace(problem, path=(*prefix, *problem.path)) for problem in problems]
