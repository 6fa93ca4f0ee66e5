"""A configured job, after defaults, includes and interpolation are applied."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from types import MappingProxyType
from typing import TypeAlias

from cronstable.cron.expression import Schedule

Json: TypeAlias = "None | bool | int | float | str | list[Json] | dict[str, Json]"
"""Any JSON value, such as a part of a validated configuration."""

SECRET_SOURCES = frozenset({"value", "fromFile", "fromEnvVar"})
"""The keys of a mapping that configures a secret."""


class ClusterPolicy(StrEnum):
    """Selects the nodes that run a job when an election is configured."""

    LEADER = "Leader"
    PREFER_LEADER = "PreferLeader"
    EVERY_NODE = "EveryNode"


class ConcurrencyPolicy(StrEnum):
    """Selects what happens when a job is due while it is still running."""

    ALLOW = "Allow"
    FORBID = "Forbid"
    REPLACE = "Replace"
    QUEUE = "Queue"


@dataclass(frozen=True, slots=True)
class FailsWhen:
    """The conditions under which a finished run counts as a failure."""

    produces_stdout: bool = False
    produces_stderr: bool = True
    nonzero_return: bool = True
    always: bool = False


@dataclass(frozen=True, slots=True)
class JobOptions:
    """All settings of a job except its name, command and schedule. Jobs with equal settings share one instance.

    Durations are in seconds. ``raw`` holds the validated keys that have no field here, under their YAML names. Secrets
    in it are still references, such as ``{"fromEnvVar": ...}``. ``from_crontab``: the job is a line of a crontab.
    """

    enabled: bool = True
    shell: str = "/bin/sh"
    capture_stdout: bool = False
    capture_stderr: bool = True
    save_limit: int = 4096
    max_line_length: int = 16 * 1024 * 1024
    stream_prefix: str = "[{job_name} {stream_name}] "
    concurrency_policy: ConcurrencyPolicy = ConcurrencyPolicy.ALLOW
    cluster_policy: ClusterPolicy = ClusterPolicy.LEADER
    execution_timeout: float | None = None
    kill_timeout: float = 30.0
    fails_when: FailsWhen = FailsWhen()
    environment: tuple[tuple[str, str], ...] = ()
    env_file: str | None = None
    working_directory: str | None = None
    user: str | int | None = None
    group: str | int | None = None
    priority: str = "normal"
    utc: bool = True
    timezone: str | None = None
    raw: Mapping[str, Json] = field(default_factory=lambda: MappingProxyType({}))
    from_crontab: bool = False


@dataclass(frozen=True, slots=True)
class Job:
    """One job of the job set.

    ``command``: a string is run by the shell (``[shell, "-c", command]``), a tuple is executed directly.
    ``source``: ``file:line`` of the definition, for messages.
    ``runner``: the key that the job has instead of a command, such as ``http``. ``command`` is then only a summary to
    display, and ``runner_settings`` is the parsed form of ``options.raw[runner]``.
    """

    name: str
    command: str | tuple[str, ...]
    schedule: Schedule
    options: JobOptions
    source: str = ""
    runner: str | None = None
    runner_settings: object = field(default=None, compare=False, repr=False)
