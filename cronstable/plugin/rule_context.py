"""What the factory of an admission rule receives. It runs when the configuration is loaded, and at no other time."""

from collections.abc import Mapping
from typing import Protocol

from cronstable.cron.expression import Schedule
from cronstable.model.finding import Problem
from cronstable.model.job import Job, Json
from cronstable.plugin.descriptors import Capability, Section


class RuleContext(Protocol):
    """A whole configuration, with all its files. It has passed the schema and the host's own checks."""

    @property
    def keys(self) -> frozenset[str]:
        """The provider's ``keys``."""

    @property
    def jobs(self) -> Mapping[str, Job]:
        """All jobs by name, in file order. ``options.raw`` holds the rule's job keys, merged with ``defaults``."""

    @property
    def sections(self) -> Mapping[str, Section]:
        """The configured top-level sections among ``keys``."""

    @property
    def election(self) -> frozenset[Capability] | None:
        """The capabilities of the backend that elects a leader, or None if every daemon runs all jobs."""

    @property
    def has_state(self) -> bool:
        """True if there is a ``state`` section."""

    def is_written(self, job: str, key: str) -> bool:
        """Return True if the job itself has the key, and not only its ``defaults``."""

    def lacks_schedule(self, job: str) -> bool:
        """Return True if the job still needs ``set_schedule``. Until then its schedule is ``@manual``."""

    def set_schedule(self, job: str, source: Schedule | Job) -> None:
        """Give a job that lacks a schedule the times of ``source``, with their zone and calendars.

        The job's own ``except`` and ``onlyOn`` apply too. It does not take ``@reboot``.
        """

    def set_definition(self, job: str, keys: Mapping[str, Json]) -> None:
        """Name the settings that count in the job-set ID and that ``diff`` shows for the job. They hold no secrets.

        Without this call, they are the job's values of the provider's ``keys``.
        """

    def report(self, problem: Problem, job: str | None = None) -> None:
        """Report a problem. Its path starts at the ``job``, or without one at the top of the file.

        An error of a disabled job becomes an advisory.
        """
