"""The jobs that a command selects by names, patterns and ``--tag``."""

from collections.abc import Sequence
from fnmatch import fnmatchcase

from msgspec import Struct

from cronstable_daemon.cli.remote.client import UnknownJobs
from cronstable_daemon.http_api.job_tags import NoMatchError, select_tagged
from cronstable_daemon.http_api.jobs import JobJson


class Selection(Struct, frozen=True):
    """``patterns`` may also be names. Without patterns and tags, all jobs are selected."""

    patterns: Sequence[str]
    tags: Sequence[str]

    def filter(self, entries: Sequence[JobJson]) -> list[JobJson]:
        """Return the selected entries of GET /jobs. Raise ``click.ClickException`` if a tag selects nothing."""
        if not self.tags:
            return [each for each in entries if self._matches(str(each.get("name")))]
        by_name = {str(each.get("name")): each for each in entries}
        tags_by_job = {name: each.get("tags", ()) for name, each in by_name.items()}
        try:
            return [by_name[name] for name in select_tagged(tags_by_job, self.tags, self.patterns)]
        except NoMatchError as error:
            raise UnknownJobs(str(error), [error.pattern] if error.pattern else []) from None

    def _matches(self, name: str) -> bool:
        if not self.patterns or name in self.patterns:
            return True
        return any(fnmatchcase(name, pattern) for pattern in self.patterns)

    def to_query(self) -> list[tuple[str, str | int]]:
        """Return the parameters of a request about these jobs."""
        return [*(("job", each) for each in self.patterns), *(("tag", each) for each in self.tags)]

    def to_arguments(self) -> list[str]:
        """Return the last arguments of another command about these jobs."""
        options = [f"--tag={each}" for each in self.tags]
        return [*options, "--", *self.patterns] if self.patterns else options

    def describe(self) -> str:
        """Return the selection in words, or an empty text for all jobs."""
        names = ", ".join(self.patterns)
        return f"{names or 'the jobs'} with the tag {' or '.join(self.tags)}" if self.tags else names
