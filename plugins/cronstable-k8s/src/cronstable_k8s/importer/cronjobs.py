"""Converts one CronJob into a job."""

import re
from collections.abc import Callable
from datetime import UTC
from itertools import pairwise
from typing import Final, Literal
from zoneinfo import ZoneInfo

from cronstable.api import Schedule, parse_schedule
from cronstable_k8s.importer.schedules import split_zone, translate_schedule
from cronstable_k8s.job_schema import MIN_TTL
from cronstable_k8s.jobs.manifests import Count, Name, Object, Shape, check_shape, drop_nulls, extract_job, refuse
from cronstable_k8s.jobs.settings import parse

_BACKOFF_LIMIT: Final = 6
_BACKOFF: Final = {"initialDelay": 10, "backoffMultiplier": 2, "maximumDelay": 360}
_SAMPLED_FROM: Final = 1_767_225_599
"""A fixed time, the end of 2025, so that the output does not depend on the day of the import."""
_SAMPLED_TIMES: Final = 64
_HISTORY_LIMITS: Final = {"successfulJobsHistoryLimit": 3, "failedJobsHistoryLimit": 1}
_JOB_DEFAULTS: Final = {"completions": 1, "parallelism": 1, "completionMode": "NonIndexed", "suspend": False}
_POD_DEFAULTS: Final = {
    "dnsPolicy": "ClusterFirst",
    "schedulerName": "default-scheduler",
    "securityContext": {},
    "terminationGracePeriodSeconds": 30,
}
_CONTAINER_DEFAULTS: Final = {
    "resources": {},
    "terminationMessagePath": "/dev/termination-log",
    "terminationMessagePolicy": "File",
}


class _Metadata(Shape):
    name: Name


class _Spec(Shape, forbid_unknown_fields=True):
    schedule: str
    job_template: Object
    time_zone: str = ""
    suspend: bool = False
    concurrency_policy: Literal["Allow", "Forbid", "Replace"] = "Allow"
    starting_deadline_seconds: Count = 0
    successful_jobs_history_limit: Count = 0
    failed_jobs_history_limit: Count = 0


class _CronJob(Shape):
    metadata: _Metadata
    spec: _Spec


def convert_cronjob(cronjob: Object, note: Callable[[str], None]) -> Object:
    """Return the job, or raise ``InvalidSettings``. ``note`` receives each difference in behaviour."""
    cronjob = drop_nulls(cronjob)
    if isinstance(metadata := cronjob.get("metadata"), dict) and "generateName" in metadata:
        metadata.setdefault("name", str(metadata["generateName"]).rstrip("-"))
    check_shape(cronjob, _CronJob, ())
    spec, name = cronjob["spec"], cronjob["metadata"]["name"]
    if not name.isprintable() or " " in name:
        refuse(("metadata", "name"), "is not a valid name")
    job = {"name": name, **_convert_schedule(spec, _find_last_start(cronjob), note)}
    schedule = parse_schedule(job["schedule"], job_name=name, zone=UTC)
    # A job whose schedule never fires needs no switch, and can still be started by hand.
    if spec.get("suspend") and not schedule.never_fires:
        job["enabled"] = False
        note(
            "suspend becomes `enabled: false`, which also refuses starts by hand; "
            'to allow only those, remove `enabled` and set `schedule: "@manual"`'
        )
    if spec.get("concurrencyPolicy", "Allow") != "Allow":
        job["concurrencyPolicy"] = spec["concurrencyPolicy"]
    if spec.get("concurrencyPolicy") == "Forbid":
        note("Forbid skips an overlapping run, which Kubernetes may start late; `Queue` does that")
    if "startingDeadlineSeconds" in spec:
        job["startingDeadlineSeconds"] = max(1, spec["startingDeadlineSeconds"])
    for key, default in _HISTORY_LIMITS.items():
        if spec.get(key, default) != default:
            note(f"{key} is dropped; Jobs are deleted after `ttlSecondsAfterFinished`")
    job |= _convert_template(extract_job(cronjob), schedule, note)
    parse(job["kubernetesJob"])
    return job


def _find_last_start(cronjob: Object) -> str | None:
    """Return the time from which Kubernetes counts `@every`, if the CronJob was exported from a cluster."""
    status = cronjob.get("status")
    last = status.get("lastScheduleTime") if isinstance(status, dict) else None
    text = str(last or cronjob["metadata"].get("creationTimestamp"))
    return text if re.fullmatch(r"20\d\d-\d\d-\d\dT\d\d:\d\d:\d\dZ", text) else None


def _convert_schedule(spec: Object, since: str | None, note: Callable[[str], None]) -> Object:
    zone, text = split_zone(spec["schedule"])
    try:
        keys: Object = {"schedule": translate_schedule(text, since)}
    except ValueError as error:
        refuse(("spec", "schedule"), str(error))
    if text.startswith("@every") and isinstance(keys["schedule"], str):
        note(f"`{text}` now counts from midnight, not from the CronJob's creation")
    elif text.startswith("@every") and since is None:
        note(f"`{text}` now counts from the Unix epoch, not from the CronJob's creation; `from` sets another start")
    if zone := zone or spec.get("timeZone"):
        try:
            keys["timezone"] = ZoneInfo(zone).key
        except KeyError, ValueError, OSError:
            refuse(("spec", "timeZone"), f"unknown time zone {zone!r}")
    return keys


def _convert_template(template: Object, schedule: Schedule, note: Callable[[str], None]) -> Object:
    metadata, spec = template.get("metadata", {}), template["spec"]
    section = {"namespace": metadata.pop("namespace")} if "namespace" in metadata else {}
    if (ttl := spec.pop("ttlSecondsAfterFinished", None)) is not None:
        section["ttlSecondsAfterFinished"] = max(ttl, MIN_TTL)
        if ttl < MIN_TTL:
            note(f"ttlSecondsAfterFinished is raised to {MIN_TTL}, so that the next leader finds the Job")
    # Kubernetes waits for a pod without a limit.
    section["startTimeout"] = None
    keys = _move_limits(spec, schedule, note)
    pod = spec["template"]["spec"]
    _drop_defaults(pod, _POD_DEFAULTS)
    for container in (*pod["containers"], *pod.get("initContainers", ())):
        _drop_defaults(container, _CONTAINER_DEFAULTS)
    if "terminationGracePeriodSeconds" in pod:
        keys["killTimeout"] = pod["terminationGracePeriodSeconds"]
    if metadata or spec.keys() != {"template"}:
        section["manifest"] = {"kind": "Job", **({"metadata": metadata} if metadata else {}), "spec": spec}
    else:
        section["podTemplate"] = spec["template"]
    return keys | {"kubernetesJob": section}


def _move_limits(spec: Object, schedule: Schedule, note: Callable[[str], None]) -> Object:
    """Turn the Job's retries and deadline into job keys, unless only Kubernetes can give them their meaning."""
    retries, deadline = spec.get("backoffLimit", _BACKOFF_LIMIT), spec.get("activeDeadlineSeconds")
    special = {key for key, value in spec.items() if value != _JOB_DEFAULTS.get(key)} - {"template", "backoffLimit"}
    if deadline and not retries:
        # With retries, the deadline covers all of them, while executionTimeout covers one.
        special.remove("activeDeadlineSeconds")
    if special or _outlasts_interval(retries, schedule):
        if "backoffLimitPerIndex" not in spec:
            spec["backoffLimit"] = retries
        cause = f"of {', '.join(sorted(special))}" if special else "the next occurrence would cut the retries short"
        note(f"because {cause}, Kubernetes does the retries, and they count as one run")
        return {}
    for key in spec.keys() - {"template"}:
        del spec[key]
    if spec["template"]["spec"].pop("restartPolicy", None) == "OnFailure" and retries:
        note("restartPolicy OnFailure becomes `onFailure.retry`, so each retry gets a new pod")
    if retries:
        return {"onFailure": {"retry": {"maximumRetries": retries, **_BACKOFF}}}
    return {"executionTimeout": deadline} if deadline else {}


def _outlasts_interval(retries: int, schedule: Schedule) -> bool:
    """Return True if the next occurrence can be due before the last retry. In Kubernetes it does not end them."""
    growing = [_BACKOFF["initialDelay"] * _BACKOFF["backoffMultiplier"] ** n for n in range(min(int(retries), 10))]
    longest = _BACKOFF["maximumDelay"]
    total = sum(min(delay, longest) for delay in growing) + (retries - len(growing)) * longest
    times = schedule.fires(_SAMPLED_FROM, 2 * _SAMPLED_FROM, _SAMPLED_TIMES)
    return any(later - earlier <= total for earlier, later in pairwise(times))


def _drop_defaults(section: Object, defaults: Object) -> None:
    for key, value in defaults.items():
        if section.get(key) == value:
            del section[key]
