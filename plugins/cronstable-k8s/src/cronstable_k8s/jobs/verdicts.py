"""Decides from a Job and its pods whether a run has ended or is stuck, and says why in plain words."""

import re
from collections.abc import Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from cronstable_k8s.jobs.objects import Condition, Container, Job, Pod, parse_time

CANCELLED: Final = "the Job was cancelled"
PAST_DEADLINE: Final = "the Job took longer than its activeDeadlineSeconds (DeadlineExceeded)"
TIMED_OUT: Final = -100
"""The exit code that the host records for a timeout."""

_GONE: Final = "the pod was evicted or deleted"
_EXIT_CODE: Final = re.compile(r"failed with exit code (\d+) matching")
_NORMAL_WAITS: Final = ("", "ContainerCreating", "PodInitializing", "CrashLoopBackOff")
_PERMANENT_WAITS: Final = ("InvalidImageName", "ErrImageNeverPull")
_POD_SECURITY: Final = "is forbidden: violates PodSecurity"
_RESTRICTED: Final = {
    "allowPrivilegeEscalation": "false",
    "capabilities": "{drop: [ALL]}",
    "runAsNonRoot": "true",
    "seccompProfile": "{type: RuntimeDefault}",
}
"""The settings that the ``restricted`` Pod Security Standard demands of a container."""
_BAD_RESOURCES: Final = re.compile(r"failed quota: \S+ must specify|imum \S+ usage per (Container|Pod) is")
"""Matches the refusals by a quota that demands limits, and by a LimitRange."""


class Verdict(Struct, frozen=True):
    """An end or an obstacle. ``text`` is None if the exit code says everything.

    ``quote`` is a message from Kubernetes and may hold secrets. ``see_events`` names the object whose events have it.
    """

    text: str | None
    quote: str = ""
    exit_code: int = 1
    see_events: str = ""
    permanent: bool = False
    interrupted: bool = False


def has_ended(job: Job | None, pods: Sequence[Pod]) -> bool:
    """Return True if nothing of a run is active or can start. ``job`` is None if it was deleted."""
    if not all(pod.finished for pod in pods):
        return False
    if job is None or job.finished:
        return True
    return bool(job.metadata.annotations.stopped) and not job.status.active + job.status.terminating


def has_unseen_end(job: Job, pods: Sequence[Pod]) -> bool:
    """Return True if the Job counts a pod whose end is not among ``pods``."""
    return sum(pod.finished for pod in pods) < job.status.succeeded + job.status.failed


def judge_end(job: Job | None, pods: Sequence[Pod], stopped_pods: int) -> Verdict:
    """Describe the end of a run. ``pods`` includes deleted ones, oldest first.

    ``stopped_pods`` is the number that the events show as stopped at work. It is needed only for an unseen end.
    """
    if job is None:
        return Verdict("the Job was deleted before its result was read")
    if job.status.find("Complete"):
        return _judge_completion(job, pods, stopped_pods)
    failed, annotations = job.status.find("Failed"), job.metadata.annotations
    if failed is None or annotations.stopped:
        return Verdict(annotations.stopped)
    if failed.reason == "DeadlineExceeded" and annotations.timeout:
        return Verdict(f"executionTimeout of {annotations.timeout} s expired; Kubernetes ended the Job", "", TIMED_OUT)
    if failed.reason == "DeadlineExceeded":
        return Verdict(PAST_DEADLINE)
    return _judge_failure(failed, pods, stopped_pods)


def _judge_completion(job: Job, pods: Sequence[Pod], stopped_pods: int) -> Verdict:
    """Kubernetes also counts a pod as a success that has answered its eviction with exit code 0."""
    disruptions = (_find_disruption(pod) for pod in pods if pod.status.phase != "Failed")
    causes = [cause for cause in disruptions if cause]
    stop_reason = job.metadata.annotations.stopped
    if stopped_pods > job.status.failed or stop_reason:
        causes.append(Verdict(_GONE))
    undisturbed = sum(pod.status.phase == "Succeeded" and not _find_disruption(pod) for pod in pods)
    # A success policy completes a Job by deleting its other pods.
    is_early = any(condition.reason == "SuccessPolicy" for condition in job.status.conditions)
    if not causes or is_early or undisturbed >= job.status.succeeded:
        return Verdict(None, exit_code=0)
    return Verdict(stop_reason) if stop_reason else _interrupt(causes[0])


def _judge_failure(failed: Condition, pods: Sequence[Pod], stopped_pods: int) -> Verdict:
    code = int(match[1]) if (match := _EXIT_CODE.search(failed.message)) else None
    # When one pod fails the Job, the controller deletes the others. Their exit codes are not the cause.
    kept_last = sorted(pods, key=lambda pod: pod.metadata.deletion_timestamp is None)
    for pod in reversed(kept_last):
        if verdict := _judge_pod(pod):
            return verdict if pod.finished or code is None else replace(verdict, exit_code=code)
    if any(pod.status.phase == "Failed" for pod in pods):
        return Verdict("the pod failed without an exit code")
    if stopped_pods:
        return Verdict(_GONE, "", code) if code else Verdict(f"{_GONE}, and its exit code is unknown", interrupted=True)
    return Verdict(
        f"the Job failed ({failed.reason}), and its pod is gone or cannot be read", failed.message, code or 1
    )


def _interrupt(cause: Verdict) -> Verdict:
    return Verdict(f"{cause.text}, so its exit code 0 does not prove a success", cause.quote, 0, interrupted=True)


def _find_disruption(pod: Pod) -> Verdict | None:
    """Return what has ended a pod from outside."""
    status = pod.status
    if status.reason == "Evicted":
        return Verdict("the pod was evicted from its node (Evicted)", status.message)
    if disruption := status.find("DisruptionTarget"):
        return Verdict(f"the pod was evicted from its node ({disruption.reason})", disruption.message)
    if status.reason:
        return Verdict(f"the node ended or rejected the pod ({status.reason})", status.message)
    # With restartPolicy OnFailure, the controller itself deletes a pod that has failed too often.
    has_failed_before = status.phase != "Succeeded" and any(one.last_state.terminated for one in pod.containers)
    return Verdict("the pod was deleted") if pod.metadata.deletion_timestamp and not has_failed_before else None


def _has_exited_with_zero(pod: Pod) -> bool:
    ends = [container.state.terminated for container in pod.status.container_statuses]
    return bool(ends) and all(end is not None and not end.exit_code for end in ends)


def _judge_pod(pod: Pod) -> Verdict | None:
    status = pod.status
    ends = [
        (container, end)
        # A sidecar is an init container that is killed when the others have ended, so it comes last.
        for container in (*status.container_statuses, *reversed(status.init_container_statuses))
        for end in (container.last_state.terminated, container.state.terminated)
        if end is not None and end.exit_code
    ]
    code = ends[0][1].exit_code if ends else 1
    if cause := _find_disruption(pod):
        is_in_doubt = _has_exited_with_zero(pod) and status.reason != "DeadlineExceeded"
        return _interrupt(cause) if is_in_doubt else replace(cause, exit_code=code)
    if status.phase == "Succeeded":
        return None
    for container, end in ends:
        if end.reason == "OOMKilled":
            return Verdict(f"container {container.name} ran out of memory (OOMKilled)", "", end.exit_code)
        if end.reason in ("StartError", "ContainerCannotRun"):
            return Verdict(f"container {container.name} could not start ({end.reason})", end.message, end.exit_code)
    if ends and ends[0][0] in status.init_container_statuses:
        return Verdict(f"init container {ends[0][0].name} exited with code {code}", "", code)
    return Verdict(None, "", code) if ends else None


def measure_duration(job: Job, pods: Sequence[Pod]) -> float | None:
    """Return the whole seconds from a Job's creation to the end of its last container, if they are known."""
    ends = (container.state.terminated for pod in pods for container in pod.containers)
    end_times = (parse_time(end.finished_at) for end in ends if end)
    last = max(filter(None, end_times), default=None)
    created = parse_time(job.metadata.creation_timestamp)
    return None if last is None or created is None else max(0.0, last - created)


def find_obstacle(job: Job | None, pods: Sequence[Pod]) -> Verdict | None:
    """Return what keeps all active pods from starting, or None if the run makes progress or waits on purpose."""
    if obstacles := [_find_pod_obstacle(pod) for pod in pods if not pod.finished]:
        return obstacles[0] if all(obstacles) else None
    if job is None or pods or job.status.find("Suspended"):
        return None
    if job.status.active + job.status.succeeded + job.status.failed:
        return None
    return Verdict("no pod was created", see_events=job.metadata.name)


def _find_pod_obstacle(pod: Pod) -> Verdict | None:
    for container in pod.containers:
        wait = container.state.waiting
        if wait is not None and wait.reason not in _NORMAL_WAITS:
            text = f"container {container.name} cannot be created"
            if "Image" in wait.reason:
                text = f"the image {container.image} cannot be pulled"
            return Verdict(f"{text} ({wait.reason})", wait.message, permanent=wait.reason in _PERMANENT_WAITS)
    sidecars = pod.sidecars
    other_containers = (one for one in pod.containers if one not in sidecars)
    if pod.status.phase != "Pending" or any(_is_working(one) for one in other_containers):
        return None
    for sidecar in sidecars:
        end = sidecar.state.terminated or sidecar.last_state.terminated
        if end and not sidecar.started:
            return Verdict(f"sidecar {sidecar.name} keeps crashing ({end.reason or 'Error'}, code {end.exit_code})")
        if sidecar.started is False and sidecar.state.running:
            return Verdict(f"sidecar {sidecar.name} has not passed its startup probe", see_events=pod.metadata.name)
    if unscheduled := pod.status.find("PodScheduled", "False"):
        text = f"no node can take the pod ({unscheduled.reason})"
        return None if unscheduled.reason == "SchedulingGated" else Verdict(text, unscheduled.message)
    return Verdict("the pod has not started", see_events=pod.metadata.name)


def _is_working(container: Container) -> bool:
    """Return True if a container runs, or awaits a restart that counts against the Job's ``backoffLimit``."""
    if (end := container.state.terminated) is not None and not end.exit_code:
        return False
    return bool(container.state.running or container.last_state.terminated)


def is_refused_for_good(message: str) -> bool:
    """Return True if a message says that a pod breaks a rule of its namespace, so that waiting cannot help."""
    return _POD_SECURITY in message or _BAD_RESOURCES.search(message) is not None


def add_cause(text: str, message: str) -> str:
    """Add the cause of a refused creation, which Kubernetes names only in its message."""
    if _POD_SECURITY in message:
        text += ", because Pod Security refuses it"
        if settings := [f"{key}: {value}" for key, value in _RESTRICTED.items() if f"securityContext.{key}" in message]:
            text += f"; give each container in the pod template `securityContext: {{{', '.join(settings)}}}`"
        return text
    if _BAD_RESOURCES.search(message):
        return f"{text}, because the namespace needs other `resources`"
    if "exceeded quota" in message:
        return f"{text}, because the namespace's quota is full"
    if "error looking up service account" in message:
        return f"{text}, because the service account does not exist"
    return text
