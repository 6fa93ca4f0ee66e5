"""The schema of the job keys and of the top-level keys ``include`` and ``logging``."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Final

from cronstable.api import (
    ClusterPolicy,
    ConcurrencyPolicy,
    ConfigFragment,
    JsonSchema,
    RunnerBackend,
    Section,
    build_tls_schema,
    hookimpl,
)
from cronstable.builtin.sections import secret

_ID: Final = "https://cronstable.dev/schema/jobs"


def _define(kind: str | list[str], description: str, example: object, **rules: object) -> JsonSchema:
    return {"type": kind, "description": description, "examples": [example], **rules}


def _flag(description: str, default: bool) -> JsonSchema:
    return {"type": "boolean", "description": description, "default": default}


def _check_in(description: str) -> JsonSchema:
    return _define(
        ["boolean", "string"], f"{description} A string is a template for the URL.", "?run={{ run_id }}", default=True
    )


def _choice(description: str, *values: str) -> JsonSchema:
    """Return the schema of an enumeration whose first value is the default."""
    return {"type": "string", "enum": list(values), "default": values[0], "description": description}


def _mapping(description: str, example: object, required: Iterable[str] = (), **keys: JsonSchema) -> JsonSchema:
    rules = {"required": list(required)} if required else {}
    return _define("object", description, example, properties=keys, additionalProperties=False, **rules)


_text = partial(_define, "string")
_optional_text = partial(_define, ["string", "null"])
_number = partial(_define, "number")
_integer = partial(_define, "integer")


_IDENTITY: Final[JsonSchema] = {
    "name": _text("The name of the job, unique in the whole configuration.", "nightly-backup"),
    "command": {
        "type": ["string", "array"],
        "items": {"type": "string"},
        "minItems": 1,
        "description": "The command to run. A string runs in the shell. A list runs without a shell.",
        "examples": ["backup --all", ["/usr/bin/backup", "--all"]],
    },
    "schedule": {
        "type": ["string", "object"],
        "description": "A cron expression of 5 to 7 columns, a nickname such as @daily, or its columns by name.",
        "properties": {
            column: {"type": "string", "description": f"The column `{column}`.", "examples": ["*"]}
            for column in ("second", "minute", "hour", "dayOfMonth", "month", "year", "dayOfWeek")
        }
        | {
            "dayMatch": {
                "type": "string",
                "enum": ["any", "all"],
                "default": "any",
                "description": "If both day columns are restricted, `any` needs one to match and `all` needs both.",
            }
        },
        "additionalProperties": False,
        "examples": ["30 2 * * *", {"minute": "30", "hour": "2"}],
    },
}

_BASICS: Final[JsonSchema] = {
    "enabled": _flag("If false, the job never starts, and a missing user, file or secret is only a warning.", True),
    "shell": _text("The shell that runs a string command. Empty means the system's shell.", "/bin/bash"),
    "utc": _flag("Use UTC for a schedule without `timezone`. If false, use the host's local time.", True),
    "timezone": _optional_text("The IANA time zone of the schedule. Overrides `utc`.", "Europe/Berlin"),
    "environment": {
        "type": "array",
        "description": "Environment variables. They override those of the daemon and of `env_file`.",
        "items": {
            "type": "object",
            "properties": {
                "key": {"type": "string", "pattern": "^[^=\\u0000]+$", "description": "A non-empty name without `=`."},
                "value": {"type": "string"},
            },
            "required": ["key", "value"],
            "additionalProperties": False,
        },
        "examples": [[{"key": "LANG", "value": "C.UTF-8"}]],
    },
    "env_file": _optional_text("A file of KEY=VALUE lines, relative to this file. Read at each start.", "backup.env"),
    "workingDirectory": _optional_text("The directory to run in. Not checked until a run starts.", "/srv/app"),
    "user": _define(["string", "integer"], "The user name or ID to run as. Switching needs root.", "www-data"),
    "group": _define(["string", "integer"], "The group name or ID to run as. Switching needs root.", "www-data"),
    "priority": {
        "type": "string",
        "enum": ["idle", "below-normal", "normal", "above-normal", "high"],
        "default": "normal",
        "description": "The CPU scheduling priority of the process.",
    },
}

_OUTPUT: Final[JsonSchema] = {
    "captureStdout": _flag("Keep standard output for reports and the run's record.", False),
    "captureStderr": _flag("Keep standard error for reports and the run's record.", True),
    "saveLimit": _integer("Lines to keep per stream, half from the start and half from the end.", 4096, minimum=0),
    "maxLineLength": _integer("Maximum bytes per output line. Longer lines are dropped.", 16777216, exclusiveMinimum=0),
    "streamPrefix": _text("The prefix of each forwarded output line. May be empty.", "[{job_name} {stream_name}] "),
    "archiveOutput": _flag("Keep the output in the state store.", False),
    "redactArchivedSecrets": _flag("Redact known secrets in archived output.", True),
}

_RUNS: Final[JsonSchema] = {
    "concurrencyPolicy": _choice("What to do if the job is due while it still runs.", *map(str, ConcurrencyPolicy)),
    "concurrencyScope": _choice("Apply `concurrencyPolicy` per node or across the cluster.", "node", "cluster"),
    "clusterPolicy": _choice("Which nodes run the job when leader election is on.", *map(str, ClusterPolicy)),
    "executionTimeout": _define(["number", "null"], "Maximum duration of a run in seconds.", 3600, exclusiveMinimum=0),
    "killTimeout": _number("Seconds between SIGTERM and SIGKILL.", 30, minimum=0),
    "failsWhen": _mapping(
        "The conditions under which a run counts as failed.",
        {"producesStderr": False},
        producesStdout=_flag("Fail if output was captured on stdout.", False),
        producesStderr=_flag("Fail if output was captured on stderr.", True),
        nonzeroReturn=_flag("Fail if the exit status is not 0.", True),
        always=_flag("Fail whenever the command exits.", False),
    ),
    "onFailure.retry": _mapping(
        "Retry a failed run with exponential backoff.",
        {"maximumRetries": 3, "initialDelay": 1, "maximumDelay": 300, "backoffMultiplier": 2},
        required=["maximumRetries", "initialDelay", "maximumDelay", "backoffMultiplier"],
        maximumRetries=_integer("Maximum number of retries. -1 means no limit.", 3, minimum=-1),
        initialDelay=_number("Seconds before the first retry.", 1, minimum=0),
        maximumDelay=_number("Maximum seconds between two attempts.", 300, exclusiveMinimum=0),
        backoffMultiplier=_number("The factor by which the delay grows with each retry.", 2, exclusiveMinimum=0),
        jitter=_number("Shorten each delay at random by up to this fraction.", 0.2, minimum=0, maximum=1),
    ),
    "onMissed": _choice("What to do with occurrences missed while no daemon ran.", "skip", "run-once", "run-all"),
    "startingDeadlineSeconds": _define(
        ["integer", "null"], "Maximum seconds by which a run may start late.", 600, exclusiveMinimum=0
    ),
    "catchupJitterSeconds": _integer("Spread late starts over this many seconds.", 30, minimum=0),
    "onlyIfLastSucceeded": _flag("Skip the job if its last run failed.", False),
    "onLeaseLost": _choice("What to do with a run if its node may have lost leadership.", "continue", "term", "kill"),
    "onUnfinishedClaim": _choice("What to do if a node dies and a run that it claimed has no result.", "skip", "rerun"),
}

_MONITORING: Final[JsonSchema] = {
    "sla": _mapping(
        "Thresholds at which a job counts as late.",
        {"lateAfterSeconds": 900},
        maxTimeSinceSuccessSeconds=_number("Maximum time since the last success.", 86400, exclusiveMinimum=0),
        lateAfterSeconds=_number("Maximum delay after the scheduled time.", 900, exclusiveMinimum=0),
        maxRuntimeSeconds=_number("Maximum time that a run should take.", 3600, exclusiveMinimum=0),
        minRuntimeSeconds=_number("Minimum time that a successful run should take.", 60, exclusiveMinimum=0),
    ),
    "alert": _mapping(
        "Send one message when the job starts failing, then reminders, and one when it recovers.",
        {"repeatAfter": 86400},
        enabled=_flag("If false, the job sends no alerts.", True),
        repeatAfter=_number("Seconds between reminders. 0 means no reminders.", 3600, minimum=0, default=86400),
    ),
    "statsd": _mapping(
        "Send the metrics of each run to a statsd server over UDP.",
        {"prefix": "cron.backup", "host": "127.0.0.1", "port": 8125},
        required=["prefix", "host", "port"],
        prefix={"type": "string", "pattern": "^[^\\r\\n:|]*$", "description": "The metric prefix, without `:` or `|`."},
        host={"type": "string"},
        port=_integer("The port of the statsd server.", 8125, minimum=1, maximum=65535),
    ),
    "monitor": _mapping(
        "Check in with a monitoring service such as healthchecks. Only the node that runs the job checks in.",
        {"url": {"fromEnvVar": "BACKUP_CHECK_URL"}},
        url=secret("The URL to call after a success. Other check-ins append /start, /fail or /log"),
        start=_check_in("Check in when a run starts."),
        success=_check_in("Check in when a run succeeds."),
        fail=_check_in("Check in when a run fails, with the reason and the end of the output."),
        method=_choice("The HTTP method. GET sends no body.", "POST", "GET"),
        log=_flag("Send the end of the output of every run.", False),
    ),
    "monitorResources": {
        "type": ["boolean", "object"],
        "description": "Sample the processor and memory use of runs.",
        "properties": {
            "enabled": _flag("Turn sampling on or off.", True),
            "interval": _number("Seconds between samples.", 5, minimum=0.1, default=1),
            "history": _integer("Number of samples to keep.", 600, minimum=0, maximum=2000, default=120),
        },
        "additionalProperties": False,
        "default": False,
        "examples": [True, {"interval": 5}],
    },
}

_JOB: Final = ConfigFragment(
    id=_ID,
    schemas={
        f"jobs[].{key}": schema
        for part in (_IDENTITY, _BASICS, _OUTPUT, _RUNS, _MONITORING)
        for key, schema in part.items()
    },
    not_in_defaults=frozenset(f"jobs[].{key}" for key in _IDENTITY),
)

_FILES: Final = ConfigFragment(
    id="https://cronstable.dev/schema/files",
    schemas={
        "include": {
            "type": "array",
            "items": {"type": "string"},
            "description": "Other files to read first, relative to this one.",
            "examples": [["common.yaml"]],
        },
        "logging": {
            "type": "object",
            "description": "Passed unchanged to Python's logging.config.dictConfig.",
            "properties": {"version": {"type": "integer", "const": 1}},
            "required": ["version"],
            "additionalProperties": {"description": "See the logging.config module."},
            "examples": [{"version": 1, "root": {"level": "INFO"}}],
        },
    },
)

_STATUS: Final[JsonSchema] = {"type": "integer", "minimum": 200, "maximum": 599}
_TEXT_OR_SECRET: Final[JsonSchema] = {**secret("Text or a secret"), "type": ["string", "object"]}

_HTTP: Final = _mapping(
    "Send an HTTP request instead of running a command.",
    {"url": "https://app.example.org/tasks/cleanup"},
    required=["url"],
    url={**_TEXT_OR_SECRET, "description": "The URL, as text or as a secret."},
    method=_choice("The HTTP method.", "POST", "GET", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"),
    headers=_define(
        "object",
        "Headers, each as text or as a secret.",
        {"Accept": "text/plain"},
        additionalProperties=_TEXT_OR_SECRET,
    ),
    body=_text("The body, as a Jinja2 template.", '{"due": "{{ scheduled_at }}"}'),
    contentType=_text("The media type of the body.", "text/plain", default="application/json"),
    secrets=_define(
        "object",
        "Secrets for the body, by name.",
        {"key": {"fromEnvVar": "KEY"}},
        additionalProperties=secret("A secret"),
    ),
    tls=build_tls_schema("A private CA or a client certificate."),
    timeout=_number("Seconds until the answer must be complete.", 300, exclusiveMinimum=0, default=60),
    keepAlive=_flag("Reuse connections while runs wait for the same server.", False),
    expectedStatus={
        **_STATUS,
        **_define(["integer", "array"], "The statuses that mean success. By default, any 2xx.", [200, 409]),
        "items": _STATUS,
        "minItems": 1,
    },
)


def _parse_http(section: Section) -> object:
    from cronstable.builtin.http.settings import parse

    return parse(section)


@hookimpl
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Provide the job key ``http``."""
    yield RunnerBackend(
        name="http",
        factory="cronstable.builtin.http.runner:HttpRunner",
        schema={"$id": "https://cronstable.dev/schema/http", **_HTTP},
        parse=_parse_http,
        describe=str,
        durable=False,
        lifespan="cronstable.builtin.http.connections:share_connections",
    )


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the job keys, ``include`` and ``logging``."""
    yield _JOB
    yield _FILES
