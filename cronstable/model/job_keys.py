"""The table of a job's built-in keys.

To add a key, add a row to ``JOB_KEYS`` and a property to ``JobOptions``. The schema, the job-set ID and the job's
definition follow from the row.
"""

from collections.abc import Iterable, Mapping
from enum import Enum, StrEnum, auto
from functools import partial
from types import MappingProxyType
from typing import Any, Final

from msgspec import Struct

from cronstable.cron.forms import MAX_ITEMS
from cronstable.cron.lengths import SECONDS_FORMAT
from cronstable.cron.schema import SCHEDULE_ITEM
from cronstable.model.policies import ClusterPolicy, ConcurrencyPolicy, FailsWhen, OnLeaseLost, OnMissed

type _Schema = Mapping[str, Any]


class InId(Enum):
    """A key's part in the job-set ID."""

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
    value. Without one, the value is in ``raw``. ``needs_state``: only the default works without a state store.
    """

    name: str
    in_id: InId
    schema: _Schema | None = None
    default: Any = None
    field: str | None = None
    needs_state: bool = False

    def build_schema(self) -> _Schema:
        """Return the key's schema. If the schema has the entry ``default``, it gets the key's default."""
        schema = dict(self.schema or {})
        if "default" in schema:
            schema["default"] = str(self.default) if isinstance(self.default, StrEnum) else self.default
        return schema


def _define(kind: str | list[str], description: str, example: object, **rules: object) -> _Schema:
    return {"type": kind, "description": description, "examples": [example], **rules}


def _flag(description: str, default: bool | None = None) -> _Schema:
    return {"type": "boolean", "description": description, "default": default}


def _choice(description: str, values: Iterable[str]) -> _Schema:
    return {"type": "string", "enum": [str(value) for value in values], "default": None, "description": description}


def _unset_choice(description: str, values: Iterable[str]) -> _Schema:
    """Return the schema of a choice whose absence equals none of its values in all cases."""
    return {"type": "string", "enum": list(values), "description": description}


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
    ("producesStdout", "produces_stdout", "Fail if the run writes to stdout."),
    (
        "producesStderr",
        "produces_stderr",
        "Fail if output was captured on stderr. Such a failure is retried only if you set this key to `true` yourself.",
    ),
    ("nonzeroReturn", "nonzero_return", "Fail unless the exit code is 0, in `successExitCodes` or in `skipExitCodes`."),
    ("always", "always", "Fail whenever the command exits."),
)
FAILS_WHEN_FIELDS: Final[Mapping[str, str]] = MappingProxyType({key: name for key, name, _ in _FAILS_WHEN})
"""The field of ``FailsWhen`` for each flag below ``failsWhen``."""

_TAG: Final = {
    "type": "string",
    "maxLength": 100,
    # Python's `$` also matches before a final line break.
    "pattern": r"^(?!\s)[^,\x00-\x1f\x7f-\x9f]+(?<!\s)$(?!\n)",
    "description": "A tag has no comma, no control character, and no space at either end.",
}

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
            "The calendars in whose days and times the job is not due. They add to those of `defaults`; "
            "`[]` means none.",
            ["bank"],
            items={"type": "string"},
            maxItems=MAX_ITEMS,
        ),
    ),
    JobKey(
        "onlyOn",
        InId.SPECIAL,
        _define(
            "array",
            "The job is due only in the days and times of these calendars. The list replaces the one in `defaults`.",
            ["first"],
            items={"type": "string"},
            maxItems=MAX_ITEMS,
        ),
    ),
    JobKey(
        "atEachStart",
        InId.NEVER,
        _flag("Run `@reboot` at each start of the daemon. With `state`, the default is once per boot."),
        default=False,
    ),
    JobKey("http", InId.SPECIAL),
    JobKey("params", InId.SPECIAL),
    JobKey(
        "description",
        InId.NEVER,
        _text("What the job is for, as plain text. The dashboard shows it.", "Copies the database to the vault."),
        "",
    ),
    JobKey(
        "tags",
        InId.NEVER,
        _define(
            "array",
            "Labels by which the dashboard and `--tag` select jobs. They add to those of `defaults`; `[]` means none.",
            ["billing", "nightly"],
            items=_TAG,
        ),
    ),
    JobKey(
        "importedFrom",
        InId.NEVER,
        _mapping(
            "The line of a crontab that the job replaces. `import crontab --into` writes it, and `switch` reads it.",
            {"host": "web1", "crontab": "/etc/cron.d/shop"},
            # An empty name would tie the job to no server, so that every node would run it.
            host={**_text("The name of the server that has the crontab.", "web1"), "minLength": 1},
            crontab=_text("The path of the crontab.", "/etc/cron.d/shop"),
            crontabChecksum=_text("Shows whether the crontab has changed since the import.", "5d41402abc4b2a76"),
            lineChecksum=_text("Identifies the job's line in the crontab.", "7c211433f0207159"),
        ),
    ),
)

_BASICS: Final = (
    JobKey(
        "enabled",
        InId.ALWAYS,
        _flag("If false, the job never starts, and a missing user, file or secret is only a warning."),
        default=True,
        field="enabled",
    ),
    JobKey(
        "shell",
        InId.ALWAYS,
        _text("The shell that runs a string command. Empty means the system's shell.", "/bin/bash"),
        default="/bin/sh",
        field="shell",
    ),
    JobKey(
        "utc",
        InId.SPECIAL,
        _flag("Use UTC for a schedule without `timezone`. If false, use the host's local time."),
        default=True,
        field="utc",
    ),
    JobKey(
        "timezone",
        InId.SPECIAL,
        _optional_text("The IANA time zone of the schedule. Overrides `utc`.", "Europe/Berlin"),
        field="timezone",
    ),
    JobKey(
        "environment",
        InId.SPECIAL,
        {
            "type": ["object", "array"],
            "description": "Environment variables. They override those of the daemon and of `env_file`.",
            "additionalProperties": {
                "type": ["string", "object", "null"],
                "description": "A text, or a secret with one source. A secret is masked in the job's output.",
                "properties": {
                    "value": {"type": "string", "writeOnly": True},
                    "fromFile": {"type": "string"},
                    "fromEnvVar": {"type": "string", "pattern": "^[A-Za-z_][A-Za-z0-9_]*$"},
                },
                "minProperties": 1,
                "maxProperties": 1,
                "additionalProperties": False,
            },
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
            "examples": [{"LANG": "C.UTF-8"}, [{"key": "LANG", "value": "C.UTF-8"}]],
        },
        default=(),
        field="environment",
    ),
    JobKey(
        "env_file",
        InId.SPECIAL,
        _optional_text("A file of KEY=VALUE lines, relative to this file. Read at each start.", "backup.env"),
        field="env_file",
    ),
    JobKey(
        "inheritEnvironment",
        InId.UNLESS_DEFAULT,
        {
            "type": "boolean",
            "description": "Pass the daemon's variables to the job. If false, the job gets only the locale and a fixed "
            "`PATH`. Without this key, a job of another `user` gets the locale, that `PATH`, `TZ`, and the variables "
            "that its command names, except secrets.",
        },
        default=True,
    ),
    JobKey(
        "workingDirectory",
        InId.NEVER,
        _optional_text(
            "The directory to run in. `~` is the home of the job's user, and `~NAME` that of another. "
            "Not checked until a run starts.",
            "/srv/app",
        ),
        field="working_directory",
    ),
    JobKey(
        "user",
        InId.ALWAYS,
        _define(["string", "integer"], "The user name or ID to run as. Switching needs root.", "www-data"),
        field="user",
    ),
    JobKey(
        "group",
        InId.ALWAYS,
        _define(["string", "integer"], "The group name or ID to run as. Switching needs root.", "www-data"),
        field="group",
    ),
    JobKey(
        "priority",
        InId.UNLESS_DEFAULT,
        _choice(
            "The CPU scheduling priority of the process. Raising it needs root.",
            ["idle", "below-normal", "normal", "above-normal", "high"],
        ),
        default="normal",
        field="priority",
    ),
)

_OUTPUT: Final = (
    JobKey(
        "captureStdout",
        InId.ALWAYS,
        {
            "type": "boolean",
            "description": "With true, stdout also gets a prefix, and goes into reports and the archive. With false, "
            "the daemon does not read stdout, as for binary output. A `logs` section makes true the default.",
        },
        default=False,
        field="capture_stdout",
    ),
    JobKey(
        "captureStderr",
        InId.ALWAYS,
        _flag("Keep standard error for reports and the run's record."),
        default=True,
        field="capture_stderr",
    ),
    JobKey(
        "saveLimit",
        InId.ALWAYS,
        _integer("Lines to keep per stream, half from the start and half from the end.", 4096, minimum=0),
        default=4096,
        field="save_limit",
    ),
    JobKey(
        "maxLineLength",
        InId.ALWAYS,
        _integer("Maximum bytes per output line. A longer line keeps its end.", 16777216, exclusiveMinimum=0),
        default=16 * 1024 * 1024,
        field="max_line_length",
    ),
    JobKey(
        "streamPrefix",
        InId.ALWAYS,
        _text("The prefix of each forwarded output line. May be empty.", "[{job_name} {stream_name}] "),
        default="[{job_name} {stream_name}] ",
        field="stream_prefix",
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
    JobKey(
        "concurrencyPolicy",
        InId.ALWAYS,
        _choice("What to do if the job is due while it still runs.", ConcurrencyPolicy),
        default=ConcurrencyPolicy.ALLOW,
        field="concurrency_policy",
    ),
    JobKey(
        "concurrencyScope",
        InId.UNLESS_DEFAULT,
        _unset_choice(
            "`cluster` takes a lock for `concurrencyPolicy`. `node` allows a manual start beside another node's run.",
            ["node", "cluster"],
        ),
        default="node",
    ),
    JobKey(
        "clusterPolicy",
        InId.ALWAYS,
        _choice("Which nodes run the job when leader election is on.", ClusterPolicy),
        default=ClusterPolicy.LEADER,
        field="cluster_policy",
    ),
    JobKey(
        "executionTimeout",
        InId.ALWAYS,
        _define(
            ["number", "null"],
            "Maximum duration of a run. A longer run is ended, and fails with exit code -100.",
            3600,
            format=SECONDS_FORMAT,
            exclusiveMinimum=0,
        ),
        field="execution_timeout",
    ),
    JobKey(
        "killTimeout",
        InId.ALWAYS,
        _seconds("Time between SIGTERM and SIGKILL.", 30, minimum=0),
        default=30.0,
        field="kill_timeout",
    ),
    JobKey(
        "failsWhen",
        InId.SPECIAL,
        _mapping(
            "The conditions under which a run counts as failed. The first that holds is the reason, in the order "
            "`always`, `nonzeroReturn`, `outputContains`, `producesStdout`, `producesStderr`.",
            {"producesStderr": False},
            **{key: _flag(text, default=getattr(FailsWhen(), name)) for key, name, text in _FAILS_WHEN},
            outputContains=_define(
                "array",
                "Fail if a captured line has one of these plain texts. The first such line is the error line.",
                ["ERROR"],
                items={"type": "string"},
                maxItems=100,
            ),
        ),
        default=FailsWhen(),
        field="fails_when",
    ),
    JobKey(
        "successExitCodes",
        InId.UNLESS_DEFAULT,
        _exit_codes("Exit codes that count like 0. The other conditions of `failsWhen` still apply.", [24]),
        default=[],
    ),
    JobKey(
        "skipExitCodes",
        InId.UNLESS_DEFAULT,
        _exit_codes("Exit codes with which a run says that it had nothing to do. It counts as skipped.", [99]),
        default=[],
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
            maximumDelay=_seconds(
                "The longest delay. By default, 5m or a longer `initialDelay`.", 300, exclusiveMinimum=0
            ),
            backoffMultiplier=_number("Each delay is this many times the last. By default, 2.", 2, exclusiveMinimum=0),
            jitter=_number("Shorten each delay at random by up to this fraction.", 0.2, minimum=0, maximum=1),
            exceptExitCodes=_exit_codes("A failure with one of these exit codes is not retried.", [2]),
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
        _unset_choice(
            "With `repair`, the occurrences that a pause skips are listed as to repair when the pause ends. "
            "`repair` needs `onMissed: run-all`, and is then the default.",
            ["skip", "repair"],
        ),
        default="skip",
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
    ),
    JobKey("onLate", InId.NEVER),
    JobKey("sla", InId.NEVER),
    JobKey("alert", InId.NEVER),
    JobKey("statsd", InId.ALWAYS),
    JobKey("monitor", InId.NEVER),
    JobKey("monitorResources", InId.NEVER, default=False),
    JobKey("memoryLimit", InId.UNLESS_DEFAULT),
    JobKey("onNodes", InId.UNLESS_DEFAULT),
)

JOB_KEYS: Final[Mapping[str, JobKey]] = MappingProxyType(
    {key.name: key for key in (*_IDENTITY, *_BASICS, *_OUTPUT, *_RUNS, *_MONITORING)}
)
"""Every built-in key of a job, by name. The schema lists the keys in this order."""
