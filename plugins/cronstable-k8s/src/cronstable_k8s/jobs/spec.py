"""Names and builds the Job of one attempt."""

import hashlib
import json
import math
import re
from datetime import UTC, datetime
from typing import Final

from cronstable.api import JobOptions, Occurrence, StartRequest, make_entrypoint
from cronstable_k8s.jobs.log_gaps import FIRST_LINE
from cronstable_k8s.jobs.manifests import Object, list_containers
from cronstable_k8s.jobs.objects import DIGEST, JOB, MARKED, RUN, TIMEOUT
from cronstable_k8s.jobs.settings import escape_references

MIN_SECRET_LENGTH: Final = 6
MAX_QUOTE_LENGTH: Final = 1000
DEADLINE_MARGIN: Final = 10
"""The seconds by which a Job's deadline follows ``executionTimeout``. The daemon comes first, with ``killTimeout``."""
_PROGRAM: Final = re.compile(r'exec: \\?"([\w./+-]+)\\?": ')
_PER_RUN: Final = ("CRONSTABLE_", "TRACEPARENT", "TRACESTATE")


def name_job(occurrence: Occurrence, deployment: str) -> str:
    """Return a DNS label such as ``backup-20270115-080000-3f2a9c41d07b-0``, with room for a pod's index.

    Every version must derive the same name, or two leaders could create two Jobs during an upgrade.
    """
    at = occurrence.scheduled_at
    when = "manual" if at is None else f"{datetime.fromtimestamp(at, UTC):%Y%m%d-%H%M%S}"
    return f"{_to_label(occurrence.job, 24)}-{when}-{_hash(deployment, occurrence.id)}-{occurrence.attempt}"


def build_job(template: str, name: str, request: StartRequest, *, is_script: bool = False) -> Object:
    """Return the Job to create. Every container gets the run's variables, unless it sets them itself.

    A parameter replaces the container's own value, because the caller's choice must not be ignored.
    The digest covers only the template, so that the daemons of all versions accept the same Job.
    """
    job: Object = {"apiVersion": "batch/v1", "kind": "Job", **json.loads(template)}
    for container in list_containers(job):
        own = [variable for variable in container.get("env", ()) if variable["name"] not in request.params]
        names = {variable["name"] for variable in own}
        # They come first, so that the container's own values can refer to them.
        container["env"] = [
            {"name": key, "value": escape_references(value)}
            for key, value in request.variables.items()
            if key not in names
        ] + own
    metadata = job["metadata"]
    for target in (metadata, job["spec"]["template"].setdefault("metadata", {})):
        target.setdefault("labels", {}).update({RUN: name, JOB: _to_label(request.occurrence.job, 63)})
    environment = sorted(pair for pair in request.variables.items() if not pair[0].startswith(_PER_RUN))
    metadata.setdefault("annotations", {}).update({JOB: request.occurrence.job, DIGEST: _hash(template, environment)})
    metadata["name"] = name
    _add_deadline(job, request.options.execution_timeout)
    _add_failure_policy(job["spec"])
    if is_script:
        _wrap_script(job["spec"]["template"], request.options)
    return job


def _add_deadline(job: Object, timeout: float | None) -> None:
    if timeout is not None and timeout < 2**30 and "activeDeadlineSeconds" not in job["spec"]:
        job["spec"]["activeDeadlineSeconds"] = math.ceil(timeout) + DEADLINE_MARGIN
        job["metadata"]["annotations"][TIMEOUT] = f"{timeout:g}"


def _add_failure_policy(spec: Object) -> None:
    """Have the controller wait for the exit code of an evicted pod, and keep it in the Job, which outlasts the pod."""
    if not (spec.get("backoffLimit") or spec.keys() & {"backoffLimitPerIndex", "podReplacementPolicy"}):
        rule = {"action": "FailJob", "onExitCodes": {"operator": "NotIn", "values": [0]}}
        spec.setdefault("podFailurePolicy", {"rules": [rule]})


def _wrap_script(pod: Object, options: JobOptions) -> None:
    # Where output fails a run, a mark that is taken for output would fail it too.
    container, is_marked = pod["spec"]["containers"][0], not options.fails_when.produces_stdout
    shell, _, script = container["command"]
    entrypoint = make_entrypoint(shell, f"echo '{FIRST_LINE.decode()}'" if is_marked else "")
    container["command"] = [*map(escape_references, entrypoint), script]
    if is_marked:
        pod["metadata"].setdefault("annotations", {})[MARKED] = container["name"]


def quote_safely(message: str, job: Object) -> str:
    """Shorten a message from Kubernetes to one line, and mask the Job's variables and arguments in it.

    The name of a program that cannot be executed stays, if it is one plain word.
    """
    values = set()
    for container in list_containers(job):
        values |= {one.get("value", "") for one in container.get("env", ()) if not one["name"].startswith(_PER_RUN)}
        values |= {*container.get("command", ()), *container.get("args", ())}
    values |= {json.dumps(value, ensure_ascii=False)[1:-1] for value in values}
    programs = set(_PROGRAM.findall(message))
    texts = sorted(programs | {value for value in values if len(value) >= MIN_SECRET_LENGTH}, key=len, reverse=True)
    if found := [re.escape(text) for text in texts if text in message]:
        message = re.sub("|".join(found), lambda match: match[0] if match[0] in programs else "[redacted]", message)
    return " ".join(message.split())[:MAX_QUOTE_LENGTH]


def _to_label(text: str, length: int) -> str:
    return re.sub("[^a-z0-9]+", "-", text.lower()).strip("-")[:length].rstrip("-") or "job"


def _hash(*parts: object) -> str:
    return hashlib.sha256(json.dumps(parts).encode()).hexdigest()[:12]
