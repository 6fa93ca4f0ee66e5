"""Provides the schema of jobs and of the top-level keys that need no other plugin, such as ``include``.

Job keys are declared in ``model/job_keys.py``. This module adds the schemas of ``params``, ``sla`` and ``alert``.
"""

from collections.abc import Iterable
from typing import Final

from cronstable.api import ConfigFragment, JobOptions, JsonSchema, hookimpl
from cronstable.builtin.sections import define, flag, mapping, seconds, string

_ID: Final = "https://cronstable.dev/schema/jobs"


_MONITORING: Final[dict[str, JsonSchema]] = {
    "sla": mapping(
        "Thresholds at which a job counts as late.",
        {"lateAfterSeconds": 900},
        maxTimeSinceSuccessSeconds=seconds("Maximum time since the last success.", 86400, exclusiveMinimum=0),
        lateAfterSeconds=seconds("Maximum delay after the scheduled time.", 900, exclusiveMinimum=0),
        maxRuntimeSeconds=seconds("Maximum time that a run should take.", 3600, exclusiveMinimum=0),
        minRuntimeSeconds=seconds("Minimum time that a successful run should take.", 60, exclusiveMinimum=0),
    ),
    "alert": mapping(
        "Send one message when the job fails, then reminders, and one when it recovers.",
        {"repeatAfter": 86400},
        enabled=flag("If false, the job sends no alerts.", True),
        afterFailures=define(
            "integer", "Alert only after so many failed occurrences in a row.", 3, minimum=1, default=1
        ),
        onMissed=flag("If true, a missed or stuck run counts as a failure.", True),
        repeatAfter=seconds("Seconds between reminders. 0 means no reminders.", 3600, minimum=0, default=86400),
        groupInterval=seconds(
            "After a failure, collect the alerts for the same destination for so long, and send them as one message. "
            "0 sends each at once. Without this key, only misses and stuck runs are collected, for 10 minutes.",
            600,
            minimum=0,
            maximum=86400,
        ),
    ),
}

_PARAM_KEYS: Final = {
    "default": string("The value of scheduled runs, and of manual runs that give none. Required.", "eu"),
    "choices": define("array", "The allowed values.", ["eu", "us"], items={"type": "string"}, minItems=1),
    "description": string("What the parameter means.", "The region to export."),
    "secret": define(
        "boolean",
        "If true, the value is never shown or stored, and `default` is optional. A parameter without `choices` is "
        "secret by default if it looks like a password, a token or an API key, and its runner allows secrets.",
        True,
    ),
}
_PARAMS: Final = define(
    "object",
    "Values that a manual start may set, by name. A command gets them as environment variables.",
    {"REGION": {"default": "eu", "choices": ["eu", "us"]}},
    additionalProperties=define(
        "object", "One parameter.", {"default": "eu"}, properties=_PARAM_KEYS, additionalProperties=False
    ),
)
_ON_NODES: Final[JsonSchema] = {
    "type": ["array", "null"],
    "description": "The nodes that run an EveryNode job: names, or patterns with * and ?.",
    "items": {"type": "string", "minLength": 1},
    "minItems": 1,
    "examples": [["store-1", "db-*"]],
}
_KEYS: Final = JobOptions.build_schemas() | {"params": _PARAMS, "onNodes": _ON_NODES} | _MONITORING

_WINDOW: Final = mapping(
    "One window.",
    {"name": "database", "schedule": "0 6 * * sun", "for": 7200, "jobs": ["*"]},
    ("name", "schedule", "for"),
    name=string("The window's name, which is unique among all files.", "database", minLength=1, maxLength=100),
    schedule={
        **_KEYS["schedule"],
        "description": "When the window begins, in any form that a job's schedule has.",
        "examples": ["0 6 * * sun", {"at": "2027-03-01T10:00"}],
    },
    timezone=string("The time zone of `schedule`. By default, that of the file's jobs.", "Europe/Berlin"),
    **{"for": seconds("How long the window lasts, in elapsed time.", 7200, minimum=1, maximum=90 * 86400)},
    jobs=define(
        "array",
        "The jobs that it covers: names, or patterns with * and ?. Without `jobs` and `tags`, the jobs of this file.",
        ["*"],
        items={"type": "string", "minLength": 1},
        minItems=1,
    ),
    tags=define(
        "array",
        "The window also covers the jobs with any of these tags.",
        ["billing"],
        items={"type": "string", "minLength": 1},
        minItems=1,
    ),
    pause=flag("If false, the jobs run as usual, and are only muted.", True),
)

_JOB: Final = ConfigFragment(
    id=_ID,
    schemas={f"jobs[].{key}": schema for key, schema in _KEYS.items()},
    not_in_defaults=frozenset({"jobs[].name", "jobs[].command", "jobs[].schedule", "jobs[].params"}),
)

_WORKING_DAY: Final = {
    "workingDay": define(
        "integer",
        "The calendar has this working day of each month: 1 is the first, and -1 the last.",
        1,
        minimum=-31,
        maximum=31,
    ),
    "within": string("The days of the month among which `workingDay` counts.", "1..25"),
    "weekdays": {
        "type": ["array", "string"],
        "description": "The weekdays that `workingDay` counts. Without this key, they are Monday to Friday.",
        "items": {"type": "string"},
        "examples": [["sun-thu"]],
    },
    "except": define(
        "array",
        "The calendars whose days `workingDay` does not count.",
        ["bank"],
        items={"type": "string"},
        maxItems=100,
    ),
}

_FILES: Final = ConfigFragment(
    id="https://cronstable.dev/schema/files",
    schemas={
        "include": {
            "type": "array",
            "items": {"type": "string"},
            "description": "Other files to read first, relative to this one.",
            "examples": [["common.yaml"]],
        },
        # The host adds the keys of `defaults`, because plugins provide some of them.
        "sharedDefaults": {
            "type": "object",
            "description": "Default values for the jobs of all files. A file's `defaults` override them.",
            "additionalProperties": False,
            "examples": [{}],
        },
        "requiredPlugins": {
            "type": "array",
            "items": {"type": "string"},
            "description": "The distributions of plugins that must be installed and work, with optional versions.",
            "examples": [["cronstable>=3.0,<4"]],
        },
        "calendars": {
            "type": "object",
            "description": "Named sets of days and times, for a job's `except` and `onlyOn`.",
            "additionalProperties": {
                "type": "object",
                "description": "One calendar.",
                "properties": _WORKING_DAY,
                "additionalProperties": False,
            },
            "examples": [{}],
        },
        "maintenance": {
            "type": "array",
            "description": "Windows in which jobs are postponed and muted. Each file may have this section.",
            "items": _WINDOW,
            "maxItems": 100,
            "examples": [_WINDOW["examples"]],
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


@hookimpl
def cronstable_config_fragments() -> Iterable[ConfigFragment]:
    """Provide the job keys, and the top-level keys that need no other plugin."""
    yield _JOB
    yield _FILES
