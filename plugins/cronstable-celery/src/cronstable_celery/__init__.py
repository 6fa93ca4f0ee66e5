"""The hooks of the ``celery`` runner. Every command imports this module, so it does not import Celery."""

from collections.abc import Iterable, Mapping
from typing import Any, Final

from cronstable.api import (
    CliCommand,
    Json,
    JsonSchema,
    Problem,
    RunnerBackend,
    Severity,
    build_secret_schema,
    build_tls_schema,
    hookimpl,
)
from cronstable_celery.settings import parse

_TEXT: Final = {"type": "string", "minLength": 1}
_MAPPING: Final = {"type": "object", "additionalProperties": {"description": "Any JSON value."}}
_URL: Final = {**build_secret_schema(""), "type": ["string", "object", "null"]}

SCHEMA: Final[JsonSchema] = {
    "$id": "https://cronstable.dev/schema/2.1/jobs.celery.json",
    "title": "jobs[].celery",
    "description": "Publishes a Celery task instead of running a command.",
    "type": "object",
    "additionalProperties": False,
    "required": ["task"],
    "properties": {
        "task": {**_TEXT, "description": "The name under which the workers have registered the task."},
        "args": {"type": "array", "description": "The task's positional arguments."},
        "kwargs": {**_MAPPING, "description": "The task's keyword arguments."},
        "queue": {**_TEXT, "description": "The queue; the default follows the app's routes."},
        "options": {**_MAPPING, "description": "Options of apply_async, such as expires or priority."},
        "app": {**_TEXT, "description": "The import path of a Celery app or settings module; excludes broker."},
        "broker": {**_URL, "description": "The broker's URL, as text or as a secret; excludes app."},
        "resultBackend": {**_URL, "description": "The URL of the workers' result backend; needs broker."},
        "tls": build_tls_schema("Certificates for broker and resultBackend; the default trusts the system's CAs."),
        "lostAfter": {
            "description": "Seconds after which a task without a result fails its run, unless a worker has it.",
            "type": "number",
            "format": "seconds",
            "minimum": 1,
            "default": 3600,
        },
    },
    "examples": [
        {"task": "shop.tasks.remind", "app": "shop", "args": [30], "kwargs": {"dry_run": False}, "lostAfter": 600},
        {
            "task": "shop.tasks.remind",
            "queue": "mail",
            "options": {"expires": 300},
            "broker": "amqps://rabbit.internal",
            "resultBackend": "rediss://redis.internal/1",
            "tls": {"ca": "/etc/shop/ca.pem"},
        },
    ],
}


@hookimpl
def cronstable_runners() -> Iterable[RunnerBackend]:
    """Register the job key ``celery``."""
    yield RunnerBackend(
        name="celery",
        factory="cronstable_celery.runner:CeleryRunner",
        lifespan="cronstable_celery.engines:open_engines",
        schema=SCHEMA,
        parse=parse,
        describe=lambda settings: f"Celery task {settings.task}",
        check=lambda settings, options: settings.check_job(options),
        ignored_keys=dict.fromkeys(
            ("successExitCodes", "failsWhen.nonzeroReturn"), "remove it, and catch the exception in the task"
        ),
    )


@hookimpl
def cronstable_check_config(config: Mapping[str, Json]) -> Iterable[Problem]:
    """Report the first variable of a file that only Celery jobs have. The others may come from ``defaults``."""
    jobs: Any = config.get("jobs", ())
    unsent: dict[str, int] = {}
    used: set[str] = set()
    for i, job in enumerate(jobs):
        for entry in job.get("environment", ()):
            if "celery" in job:
                unsent.setdefault(entry["key"], i)
            else:
                used.add(entry["key"])
    only_in_celery_jobs = [name for name in unsent if name not in used]
    if only_in_celery_jobs:
        name = only_in_celery_jobs[0]
        message, hint = f"the variable {name} does not reach a Celery task", "pass the value in `celery.kwargs`"
        yield Problem(("jobs", unsent[name], "environment"), message, Severity.ADVISORY, hint=hint)


@hookimpl
def cronstable_cli_commands() -> Iterable[CliCommand]:
    """Register ``cronstable import celery-beat``."""
    yield CliCommand(
        name="import celery-beat",
        help="Print the beat schedule of a Celery app as YAML.",
        target="cronstable_celery.beat.command:import_beat",
    )
