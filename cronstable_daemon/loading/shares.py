"""Loads a configuration although some files of its jobs are on a share that hangs."""

from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from cronstable.config.model import LoadResult
from cronstable.model.finding import Finding, ProblemKind, Severity
from cronstable.system.share_reads import NO_ANSWER, ShareReads

CALENDAR_TRIES: Final = 4
"""How often a start tries a calendar's share. It may only be slow, and without the dates no missed run is found."""


def load_in_time(load: Callable[[], LoadResult], shares: ShareReads) -> LoadResult:
    """Call ``load`` with a limit on its reads from shares. Each path that has not answered gets a finding."""
    with shares.limit() as unanswered:
        result = load()
    told = "\n".join(finding.message for finding in result.findings if finding.kind is ProblemKind.NO_ANSWER)
    message = f"{NO_ANSWER}, so it counts as unchanged"
    added = (Finding(path, 0, 0, (), message, Severity.ADVISORY) for path in unanswered if path not in told)
    return replace(result, findings=(*result.findings, *added), unanswered=tuple(unanswered), shares=shares)


def load_at_start(load: Callable[[], LoadResult], warn: Callable[[str], None]) -> LoadResult:
    """Load until the files have answered that the daemon itself needs, such as a store's password."""
    result, tries = load(), 1
    while result.unanswered and _must_wait(result, tries):
        if tries == 1:
            warn(f"the start waits for an answer from the mount of {', '.join(result.unanswered)}")
        result.shares.wait_again()
        result, tries = load(), tries + 1
    return result


def _must_wait(result: LoadResult, tries: int) -> bool:
    if result.config is None:
        errors = (finding for finding in result.findings if finding.severity is Severity.ERROR)
        return any(error.kind is ProblemKind.NO_ANSWER for error in errors)
    return tries < CALENDAR_TRIES and result.config.explain_unread_calendars() is not None
