"""Warns of an item of a token's ``jobs`` that reaches no job."""

from collections.abc import Iterator, Mapping, Sequence

from cronstable.api import Job, Json, Problem, Severity
from cronstable_daemon.builtin.web.limits.job_limit import JobLimit


def check_token_patterns(web: Mapping[str, Json], jobs: Sequence[Job]) -> Iterator[Problem]:
    """Yield an advisory for each such item. It is no error, because the jobs may be added later."""
    names = {job.name for job in jobs}
    for token_index, token in enumerate(_get_list(web, "authTokens")):
        for index, pattern in enumerate(map(str, _get_list(token, "jobs"))):
            if pattern in names or JobLimit((pattern,)).select(names):
                continue
            hint = "correct or remove it, unless such a job is still to come"
            if any(pattern in job.options.tags for job in jobs):
                hint = "a token selects jobs by name, and not by tag"
            path = ("web", "authTokens", token_index, "jobs", index)
            yield Problem(path, f"`{pattern}` matches no job", Severity.ADVISORY, hint=hint)


def _get_list(section: object, key: str) -> Sequence[Json]:
    value = section.get(key) if isinstance(section, Mapping) else None
    return value if isinstance(value, list) else ()
