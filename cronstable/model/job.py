"""A configured job, after defaults, includes and interpolation are applied, and the table of its keys.

To add a key, add a row to ``JOB_KEYS`` and a property to ``JobOptions``. The schema, the job-set ID and the job's
definition follow from the row.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum, auto
from fnmatch import fnmatchcase
from functools import partial
from types import MappingProxyType
from typing import Any, Final, TypeAlias

from msgspec import Struct

from cronstable.cron.expression import Schedule
from cronstable.cron.forms import MAX_ITEMS
from cronstable.cron.lengths import SECONDS_FORMAT
from cronstable.cron.schema import SCHEDULE_ITEM
from cronstable.model.policies import AlertPolicy, RetryPolicy, read_alert_policy, read_retry_policy

Json: TypeAlias = "None | bool | int | float | str | list[Json] | dict[str, Json]"
"""Any JSON value, such as a part of a validated configuration."""

MASK: Final = "[redacted]"
MASK_KEY: Final = "maskSecrets"
"""The key with which a reporter's section asks for unmasked output."""
SECRET_SOURCES = frozenset({"value", "fromFile", "fromEnvVar"})
"""The keys of a mapping that configures a secret."""

_NO_KEYS: Final[Mapping[str, Json]] = MappingProxyType({})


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


class OnMissed(StrEnum):
    """The values of the key ``onMissed``."""

    SKIP = "skip"
    RUN_ONCE = "run-once"
    RUN_ALL = "run-all"


class OnLeaseLost(StrEnum):
    """The values of the key ``onLeaseLost``."""

    CONTINUE = "continue"
    TERM = "term"
    KILL = "kill"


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
    ``overridden``: the built-in keys whose names an installed plugin owns. Their values in ``raw`` are that plugin's.
    ``rule_keys``: the settings of the job's admission rules, for the job-set ID and the job's definition.
    ``secret_files``: the name and the file of each variable that comes ``fromFile``. ``environment`` has the others.
    ``is_stdout_implied``: the job has no ``captureStdout``, so ``capture_stdout`` is true only with a log store.

    The properties read ``raw``. They return the key's default if it is missing there or overridden.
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
    overridden: frozenset[str] = frozenset()
    rule_keys: Mapping[str, Json] = field(default_factory=lambda: _NO_KEYS)
    secret_files: tuple[tuple[str, str], ...] = ()
    is_stdout_implied: bool = field(default=False, compare=False, repr=False)

    @property
    def archive_output(self) -> bool:
        """True if the output of runs is kept in the state store."""
        return bool(self._read("archiveOutput"))

    @property
    def redact_archived_secrets(self) -> bool:
        """True if known secrets are redacted in archived output."""
        return bool(self._read("redactArchivedSecrets"))

    @property
    def cluster_scoped(self) -> bool:
        """True if ``concurrencyScope`` is ``cluster``."""
        return bool(self._read("concurrencyScope") == "cluster")

    @property
    def on_missed(self) -> OnMissed:
        """What to do with occurrences that could not start in time."""
        return OnMissed(self._read("onMissed"))

    @property
    def repairs_paused(self) -> bool:
        """True if ``onPaused`` is ``repair``."""
        return bool(self._read("onPaused") == "repair")

    @property
    def starting_deadline(self) -> float | None:
        """The seconds by which a run may start late, or None if there is no limit."""
        seconds = self._read("startingDeadlineSeconds")
        return None if seconds is None else float(seconds)

    @property
    def catch_up_jitter(self) -> float:
        """The seconds over which late starts are spread."""
        return float(self._read("catchupJitterSeconds"))

    @property
    def only_if_last_succeeded(self) -> bool:
        """True if the job is skipped after a run that did not succeed."""
        return bool(self._read("onlyIfLastSucceeded"))

    @property
    def success_exit_codes(self) -> frozenset[int]:
        """The exit codes that are no failure: 0, and those of ``successExitCodes``."""
        return frozenset({0, *self._read("successExitCodes")})

    @property
    def on_lease_lost(self) -> OnLeaseLost:
        """What to do with a run if its node may have lost leadership."""
        return OnLeaseLost(self._read("onLeaseLost"))

    @property
    def rerun_unfinished(self) -> bool:
        """True if ``onUnfinishedClaim`` is ``rerun``."""
        return bool(self._read("onUnfinishedClaim") == "rerun")

    @property
    def at_each_start(self) -> bool:
        """True if ``@reboot`` means each start of the daemon, even with a state store."""
        return bool(self._read("atEachStart"))

    @property
    def description(self) -> str:
        """What the job is for, as plain text. Empty if the job has none."""
        return str(self._read("description"))

    @property
    def calendars(self) -> tuple[str, ...]:
        """The names in ``except``, sorted and without repeats."""
        return tuple(sorted(set(self._read("except") or ())))

    @property
    def on_nodes(self) -> tuple[str, ...]:
        """The names and patterns of the nodes that run the job. Empty if it has no ``onNodes``."""
        return tuple(self._read("onNodes") or ())

    def runs_on(self, node: str) -> bool:
        """Return False if ``onNodes`` keeps the job off the node with this name."""
        return not self.on_nodes or any(fnmatchcase(node, pattern) for pattern in self.on_nodes)

    @property
    def has_alert(self) -> bool:
        """True if the job has an ``alert`` section."""
        return self._read("alert") is not None

    @property
    def alert(self) -> AlertPolicy | None:
        """The settings of ``alert``, or None if the job sends no alerts."""
        return read_alert_policy(self._read("alert"))

    @property
    def output_as_message(self) -> bool:
        """True if the report of a success is only the run's stdout."""
        return bool(self._read("outputAsMessage"))

    @property
    def retry(self) -> RetryPolicy:
        """The settings of ``onFailure.retry``. The default allows no retry."""
        return read_retry_policy(self.raw)

    @property
    def params(self) -> Mapping[str, Mapping[str, Any]]:
        """The declared parameters by name. Each may have ``default``, ``choices``, ``description`` and ``secret``."""
        return self._read("params") or {}

    @property
    def secret_params(self) -> list[str]:
        """The names of the parameters whose values are never shown or stored."""
        return [name for name, param in self.params.items() if param.get("secret")]

    def mask_params(self, values: Iterable[tuple[str, str]]) -> tuple[tuple[str, str], ...]:
        """Return the (name, value) pairs with a placeholder for each secret value."""
        secret = self.secret_params
        return tuple((name, MASK if name in secret else value) for name, value in values)

    def fill_params(self, given: Iterable[tuple[str, str]]) -> dict[str, str]:
        """Return the value of each parameter in a run that was ``given`` these values."""
        return {name: param.get("default", "") for name, param in self.params.items()} | dict(given)

    def _read(self, key: str) -> Any:
        return self.raw[key] if key in self.raw and key not in self.overridden else JOB_KEYS[key].default

    @staticmethod
    def build_schemas() -> dict[str, Mapping[str, Any]]:
        """Return the JSON Schema of each job key that the host itself reads, by its dotted path within a job."""
        return {name: key.build_schema() for name, key in JOB_KEYS.items() if key.schema}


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


_Schema: TypeAlias = Mapping[str, Any]


class InId(Enum):
    """A key's part in the job-set ID. Stored retries use the same hash to detect that their job has changed."""

    NEVER = auto()
    """The key is not hashed. Nodes may differ in it."""
    UNLESS_DEFAULT = auto()
    """Only other values than the default are hashed, so configurations without the key keep their ID."""
    ALWAYS = auto()
    """The default is hashed too. Do not choose this for a new key, because it would change every ID."""
    SPECIAL = auto()
    """``fingerprint.py`` has code for the key, for example to leave out its secrets."""


class JobKey(Struct, frozen=True):
    """One key of a job. ``name`` is its dotted path within the job.

    ``schema`` is None if a built-in plugin supplies it. ``field`` names the field of ``JobOptions`` that holds the
    value. Without one, the value is in ``raw``. ``needs_state``: only the default works without a ``state`` section.
    ``overridable``: a plugin that provides a key of this name keeps it. Set this for every key that is new after 2.0.
    """

    name: str
    in_id: InId
    schema: _Schema | None = None
    default: Any = None
    field: str | None = None
    needs_state: bool = False
    overridable: bool = False

    def read(self, options: JobOptions) -> Any:
        """Return the value of this top-level key in ``options``, or its default."""
        return options._read(self.name) if self.field is None else getattr(options, self.field)

    def build_schema(self) -> _Schema:
        """Return the key's schema. If the schema has the entry ``default``, it gets the key's default."""
        schema = dict(self.schema or {})
        if "default" in schema:
            schema["default"] = str(self.default) if isinstance(self.default, StrEnum) else self.default
        return schema


def _field(name: str, attribute: str, in_id: InId, schema: _Schema) -> JobKey:
    """Return the row of a key that has a field in ``JobOptions``. The field supplies the default."""
    return JobKey(name, in_id, schema, getattr(JobOptions(), attribute), attribute)


def _define(kind: str | list[str], description: str, example: object, **rules: object) -> _Schema:
    return {"type": kind, "description": description, "examples": [example], **rules}


def _flag(description: str, default: bool | None = None) -> _Schema:
    return {"type": "boolean", "description": description, "default": default}


def _choice(description: str, values: Iterable[str]) -> _Schema:
    return {"type": "string", "enum": [str(value) for value in values], "default": None, "description": description}


def _mapping(description: str, example: object, required: Iterable[str] = (), **keys: _Schema) -> _Schema:
    rules = {"required": list(required)} if required else {}
    return _define("object", description, example, properties=keys, additionalProperties=False, **rules)


_text = partial(_define, "string")
_optional_text = partial(_define, ["string", "null"])
_number = partial(_define, "number")
_integer = partial(_define, "integer")
_seconds = partial(_define, "number", format=SECONDS_FORMAT)
_exit_codes = partial(_define, "array", items={"type": "integer", "minimum": 0, "maximum": 255}, maxItems=256)


_FAILS_WHEN: Final = (
    ("producesStdout", "produces_stdout", "Fail if output was captured on stdout."),
    ("producesStderr", "produces_stderr", "Fail if output was captured on stderr."),
    ("nonzeroReturn", "nonzero_return", "Fail if the exit code is not 0 or in `successExitCodes`."),
    ("always", "always", "Fail whenever the command exits."),
)
FAILS_WHEN_FIELDS: Final[Mapping[str, str]] = MappingProxyType({key: name for key, name, _ in _FAILS_WHEN})
"""The field of ``FailsWhen`` for each key below ``failsWhen``."""

_IDENTITY: Final = (
    JobKey("name", InId.SPECIAL, _text("The name of the job, unique in the whole configuration.", "nightly-backup")),
    JobKey(
        "command",
        InId.SPECIAL,
        {
            "type": ["string", "array"],
            "items": {"type": "string"},
            "minItems": 1,
            "description": "The command to run. A string runs in the shell. A list runs without a shell.",
            "examples": ["backup --all", ["/usr/bin/backup", "--all"]],
        },
    ),
    JobKey(
        "schedule",
        InId.SPECIAL,
        {
            **SCHEDULE_ITEM,
            "type": ["string", "object", "array"],
            "description": "A cron expression of 5 to 7 columns, a nickname such as @daily or @manual, "
            "a mapping with `every`, `at`, `cron` or columns, or a list of these.",
            "items": SCHEDULE_ITEM,
            "examples": ["30 2 * * *", {"every": "90m"}, ["30 6 * * *", "0 15 * * *"], {"minute": "30", "hour": "2"}],
        },
    ),
    JobKey(
        "except",
        InId.SPECIAL,
        _define(
            "array",
            "The calendars in whose days and times the job is not due. It adds to that of `defaults`; `[]` drops it.",
            ["bank"],
            items={"type": "string"},
            maxItems=MAX_ITEMS,
        ),
        overridable=True,
    ),
    JobKey(
        "atEachStart",
        InId.NEVER,
        _flag("Run `@reboot` at each start of the daemon. With `state`, the default is once per boot."),
        default=False,
        overridable=True,
    ),
    JobKey("http", InId.SPECIAL),
    JobKey("params", InId.SPECIAL, overridable=True),
    JobKey(
        "description",
        InId.NEVER,
        _text("What the job is for, as plain text. The dashboard shows it.", "Copies the database to the vault."),
        "",
        overridable=True,
    ),
)

_BASICS: Final = (
    _field(
        "enabled",
        "enabled",
        InId.ALWAYS,
        _flag("If false, the job never starts, and a missing user, file or secret is only a warning."),
    ),
    _field(
        "shell",
        "shell",
        InId.ALWAYS,
        _text("The shell that runs a string command. Empty means the system's shell.", "/bin/bash"),
    ),
    _field(
        "utc",
        "utc",
        InId.SPECIAL,
        _flag("Use UTC for a schedule without `timezone`. If false, use the host's local time."),
    ),
    _field(
        "timezone",
        "timezone",
        InId.SPECIAL,
        _optional_text("The IANA time zone of the schedule. Overrides `utc`.", "Europe/Berlin"),
    ),
    _field(
        "environment",
        "environment",
        InId.SPECIAL,
        {
            "type": "array",
            "description": "Environment variables. They override those of the daemon and of `env_file`.",
            "items": {
                "type": "object",
                "properties": {
                    "key": {
                        "type": "string",
                        "pattern": "^[^=\\u0000]+$",
                        "description": "A non-empty name without `=`.",
                    },
                    "value": {"type": "string", "description": "The variable's value."},
                    "fromFile": {
                        "type": "string",
                        "description": "In place of `value`, a file with a secret. Read at each start, and masked.",
                    },
                },
                "required": ["key"],
                "additionalProperties": False,
            },
            "examples": [[{"key": "LANG", "value": "C.UTF-8"}]],
        },
    ),
    _field(
        "env_file",
        "env_file",
        InId.SPECIAL,
        _optional_text("A file of KEY=VALUE lines, relative to this file. Read at each start.", "backup.env"),
    ),
    _field(
        "workingDirectory",
        "working_directory",
        InId.NEVER,
        _optional_text("The directory to run in. Not checked until a run starts.", "/srv/app"),
    ),
    _field(
        "user",
        "user",
        InId.ALWAYS,
        _define(["string", "integer"], "The user name or ID to run as. Switching needs root.", "www-data"),
    ),
    _field(
        "group",
        "group",
        InId.ALWAYS,
        _define(["string", "integer"], "The group name or ID to run as. Switching needs root.", "www-data"),
    ),
    _field(
        "priority",
        "priority",
        InId.UNLESS_DEFAULT,
        _choice(
            "The CPU scheduling priority of the process. Raising it needs root.",
            ["idle", "below-normal", "normal", "above-normal", "high"],
        ),
    ),
)

_OUTPUT: Final = (
    _field(
        "captureStdout",
        "capture_stdout",
        InId.ALWAYS,
        _flag("Keep standard output for reports and the run's record. A `logs` section makes this the default."),
    ),
    _field(
        "captureStderr", "capture_stderr", InId.ALWAYS, _flag("Keep standard error for reports and the run's record.")
    ),
    _field(
        "saveLimit",
        "save_limit",
        InId.ALWAYS,
        _integer("Lines to keep per stream, half from the start and half from the end.", 4096, minimum=0),
    ),
    _field(
        "maxLineLength",
        "max_line_length",
        InId.ALWAYS,
        _integer("Maximum bytes per output line. A longer line keeps its end.", 16777216, exclusiveMinimum=0),
    ),
    _field(
        "streamPrefix",
        "stream_prefix",
        InId.ALWAYS,
        _text("The prefix of each forwarded output line. May be empty.", "[{job_name} {stream_name}] "),
    ),
    JobKey(
        "archiveOutput",
        InId.NEVER,
        _flag("Keep the captured output of the last `state.maxRunsPerJob` runs in the state store."),
        default=False,
        needs_state=True,
    ),
    JobKey(
        "redactArchivedSecrets",
        InId.NEVER,
        _flag("Mask secrets in archived output. If false, anyone who may read the API sees them."),
        default=True,
    ),
)

_RUNS: Final = (
    _field(
        "concurrencyPolicy",
        "concurrency_policy",
        InId.ALWAYS,
        _choice("What to do if the job is due while it still runs.", ConcurrencyPolicy),
    ),
    JobKey(
        "concurrencyScope",
        InId.UNLESS_DEFAULT,
        _choice("Apply `concurrencyPolicy` per node or across the cluster.", ["node", "cluster"]),
        default="node",
    ),
    _field(
        "clusterPolicy",
        "cluster_policy",
        InId.ALWAYS,
        _choice("Which nodes run the job when leader election is on.", ClusterPolicy),
    ),
    _field(
        "executionTimeout",
        "execution_timeout",
        InId.ALWAYS,
        _define(
            ["number", "null"],
            "Maximum duration of a run. A longer run is ended, and fails with exit code -100.",
            3600,
            format=SECONDS_FORMAT,
            exclusiveMinimum=0,
        ),
    ),
    _field("killTimeout", "kill_timeout", InId.ALWAYS, _seconds("Time between SIGTERM and SIGKILL.", 30, minimum=0)),
    _field(
        "failsWhen",
        "fails_when",
        InId.SPECIAL,
        _mapping(
            "The conditions under which a run counts as failed. The first that holds is the reason, in the order "
            "`always`, `nonzeroReturn`, `producesStdout`, `producesStderr`.",
            {"producesStderr": False},
            **{key: _flag(text, default=getattr(FailsWhen(), name)) for key, name, text in _FAILS_WHEN},
        ),
    ),
    JobKey(
        "successExitCodes",
        InId.UNLESS_DEFAULT,
        _exit_codes("Exit codes that count like 0. The other conditions of `failsWhen` still apply.", [24]),
        default=[],
        overridable=True,
    ),
    JobKey(
        "onFailure.retry",
        InId.SPECIAL,
        _mapping(
            "Retry a failed run with exponential backoff.",
            {"maximumRetries": 3, "initialDelay": 1, "maximumDelay": 300, "backoffMultiplier": 2},
            required=["maximumRetries"],
            maximumRetries=_integer("Maximum number of retries. -1 means no limit.", 3, minimum=-1),
            initialDelay=_seconds("The delay of the first retry. By default, 1s.", 1, minimum=0),
            maximumDelay=_seconds("The longest delay. By default, 5m.", 300, exclusiveMinimum=0),
            backoffMultiplier=_number("Each delay is this many times the last. By default, 2.", 2, exclusiveMinimum=0),
            jitter=_number("Shorten each delay at random by up to this fraction.", 0.2, minimum=0, maximum=1),
            exceptExitCodes=_exit_codes("A failure with one of these exit codes is permanent at once.", [2]),
        ),
    ),
    JobKey(
        "onMissed",
        InId.NEVER,
        _choice("What to do with occurrences that could not start in time.", OnMissed),
        default=OnMissed.SKIP,
        needs_state=True,
    ),
    JobKey(
        "onPaused",
        InId.NEVER,
        _choice(
            "With `repair`, the times that a pause skips are to repair after it. Needs `run-all`.", ["skip", "repair"]
        ),
        default="skip",
        overridable=True,
    ),
    JobKey(
        "startingDeadlineSeconds",
        InId.NEVER,
        _define(
            ["integer", "null"],
            "How late a run may start. It also limits a retry, and a child's wait for its parents.",
            600,
            format=SECONDS_FORMAT,
            exclusiveMinimum=0,
        ),
    ),
    JobKey(
        "catchupJitterSeconds",
        InId.NEVER,
        _integer("Spread late starts over this time.", 30, format=SECONDS_FORMAT, minimum=0),
        default=0,
    ),
    JobKey(
        "onlyIfLastSucceeded",
        InId.ALWAYS,
        _flag("After a run that did not succeed, skip the job until a success or a `dismiss` without a time."),
        default=False,
    ),
    JobKey(
        "onLeaseLost",
        InId.UNLESS_DEFAULT,
        _choice("What to do with a run if its node may have lost leadership.", OnLeaseLost),
        default=OnLeaseLost.CONTINUE,
    ),
    JobKey(
        "onUnfinishedClaim",
        InId.UNLESS_DEFAULT,
        _choice("What to do with an interrupted run. `rerun` repeats it.", ["skip", "rerun"]),
        default="skip",
    ),
)

_MONITORING: Final = (
    JobKey("onFailure", InId.SPECIAL),
    JobKey("onPermanentFailure", InId.SPECIAL),
    JobKey("onSuccess", InId.SPECIAL),
    JobKey(
        "outputAsMessage",
        InId.NEVER,
        _flag("If true, `onSuccess` sends only stdout, with its first line as the subject. No output sends nothing."),
        default=False,
        overridable=True,
    ),
    JobKey("onLate", InId.NEVER),
    JobKey("sla", InId.NEVER),
    JobKey("alert", InId.NEVER, overridable=True),
    JobKey("statsd", InId.ALWAYS),
    JobKey("monitor", InId.NEVER),
    JobKey("monitorResources", InId.NEVER, default=False),
    JobKey("memoryLimit", InId.UNLESS_DEFAULT, overridable=True),
    JobKey("onNodes", InId.UNLESS_DEFAULT, overridable=True),
)

JOB_KEYS: Final[Mapping[str, JobKey]] = MappingProxyType(
    {key.name: key for key in (*_IDENTITY, *_BASICS, *_OUTPUT, *_RUNS, *_MONITORING)}
)
"""Every built-in key of a job, by name. The schema lists the keys in this order."""
