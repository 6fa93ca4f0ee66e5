"""Follows one Job to its end: copies its logs, and stops it if its pod cannot start."""

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final

import anyio
from anyio.abc import TaskGroup

from cronstable.api import Host, RunEnd, Seconds, WriteOutput
from cronstable_k8s.jobs.log_gaps import NO_POD
from cronstable_k8s.jobs.logs import ContainerLog
from cronstable_k8s.jobs.mirror import POLL_INTERVAL
from cronstable_k8s.jobs.namespace import Namespace
from cronstable_k8s.jobs.objects import Job, Pod
from cronstable_k8s.jobs.verdicts import (
    CANCELLED,
    PAST_DEADLINE,
    TIMED_OUT,
    Verdict,
    find_obstacle,
    has_ended,
    has_unseen_end,
    is_refused_for_good,
    judge_end,
    measure_duration,
)

CHECK_INTERVAL: Final[Seconds] = 10.0
WARN_AFTER: Final[Seconds] = 30.0
POD_DELAY: Final[Seconds] = 1.0
"""How long a Job may have no pod before its events are read."""


class Follower:
    """One call of ``follow``. It waits through outages, because a rotated log cannot be read again from its start."""

    def __init__(
        self, namespace: Namespace, name: str, start_timeout: Seconds | None, write: WriteOutput, host: Host
    ) -> None:
        self._namespace, self._name, self._write, self._host = namespace, name, write, host
        self._start_timeout = start_timeout or float("inf")
        self._changed = anyio.Event()
        self._job: Job | None = None
        self._read_at = host.clock.now().boot + CHECK_INTERVAL
        self._seen_pods: dict[str, Pod] = {}
        self._logs: dict[tuple[str, str], ContainerLog] = {}
        self._obstacle: Verdict | None = None
        self._stuck_since: float | None = None
        self._warned = False

    async def follow(self, job: Job | None) -> RunEnd:
        """Return the run's end. ``job`` is its latest known state, or None if it was deleted."""
        namespace, self._job = self._namespace, job
        async with anyio.create_task_group() as copying:
            with namespace.jobs.subscribe(self._name, self._on_job), namespace.pods.subscribe(self._name, self._on_pod):
                end = await self._wait_for_end(copying)
            for log in self._logs.values():
                log.end()
        gaps = (log.gap for log in self._logs.values() if log.gap)
        return replace(end, missing_output=next(gaps, end.missing_output))

    def _on_job(self, job: Job) -> None:
        if job.metadata.name == self._name:
            self._job, self._read_at = job, float("-inf")
            self._changed.set()

    def _on_pod(self, pod: Pod) -> None:
        self._remember(pod)
        self._changed.set()

    def _remember(self, pod: Pod) -> None:
        """Keep the state in which a pod has ended. A drain also evicts finished pods, which changes no result."""
        if (known := self._seen_pods.get(pod.metadata.name)) is None or not known.finished:
            self._seen_pods[pod.metadata.name] = pod

    async def _wait_for_end(self, copying: TaskGroup) -> RunEnd:
        while True:
            self._changed = anyio.Event()
            pause = CHECK_INTERVAL
            try:
                if end := await self._check(copying):
                    return end
            except OSError as error:
                self._namespace.warn(f"cannot check or stop a Job: {error}")
            if self._stuck_since is not None:
                waited = self._host.clock.now().boot - self._stuck_since
                left = self._start_timeout - waited
                # No watch reports a refused pod, so the first checks come quickly.
                pause = min(pause, max(POD_DELAY, waited), left if left > 0 else POLL_INTERVAL)
            with anyio.move_on_after(pause):
                await self._changed.wait()

    async def _check(self, copying: TaskGroup) -> RunEnd | None:
        job, pods = await self._get_job(), self._namespace.pods.get(self._name)
        if has_ended(job, pods) and not (
            job and job.finished and len(pods) >= job.status.succeeded + job.status.failed > 0
        ):
            # The watch of the pods may be behind that of the Jobs.
            pods = await self._namespace.read_pods(self._name)
        for pod in pods:
            self._remember(pod)
        self._copy_logs(pods, copying)
        if has_ended(job, pods):
            return await self._conclude(job)
        return await self._check_progress(job, pods)

    async def _get_job(self) -> Job | None:
        mirror, now = self._namespace.jobs, self._host.clock.now().boot
        if self._job is None or self._job.finished:
            return self._job
        if found := [job for job in mirror.get(self._name) if job.metadata.name == self._name]:
            self._job = found[0]
        elif now >= self._read_at and mirror.current:
            # Only the apiserver can tell a deleted Job from one that the watch has not delivered yet.
            self._job = await self._namespace.read_job(self._name)
            self._read_at = now + POLL_INTERVAL
        return self._job

    def _copy_logs(self, pods: Sequence[Pod], copying: TaskGroup) -> None:
        names = {pod.metadata.name for pod in pods}
        for pod in _sort_by_age(self._seen_pods.values()):
            is_gone = pod.metadata.name not in names and pod.metadata.deletion_timestamp is not None
            for container in pod.containers:
                key = (pod.metadata.name, container.name)
                if key not in self._logs and container.has_started:
                    log = self._logs[key] = ContainerLog(self._namespace, pod, container, self._write, self._host.clock)
                    copying.start_soon(log.copy, [earlier for earlier in self._logs.values() if earlier.ended])
                if key not in self._logs:
                    continue
                self._logs[key].container = container
                # A container that has failed may be restarted.
                end = container.state.terminated
                has_succeeded = end is not None and not end.exit_code
                if is_gone or pod.finished or has_succeeded:
                    self._logs[key].end()

    async def _conclude(self, job: Job | None) -> RunEnd:
        pods = _sort_by_age(self._seen_pods.values())
        is_unseen = job is not None and not job.metadata.annotations.stopped and has_unseen_end(job, pods)
        verdict = judge_end(job, pods, await self._namespace.count_stopped_pods(self._name) if is_unseen else 0)
        end = RunEnd(verdict.exit_code, missing_output=NO_POD if is_unseen else None, interrupted=verdict.interrupted)
        if verdict.text is None:
            return replace(end, duration=None if job is None else measure_duration(job, pods))
        failure = await self._namespace.explain(self._name, verdict)
        if self._obstacle is not None and (failure in (CANCELLED, PAST_DEADLINE) or end.exit_code == TIMED_OUT):
            # The report of a timeout would otherwise hide that nothing ran.
            await self._write("stderr", f"{await self._namespace.explain(self._name, self._obstacle)}\n".encode())
        return replace(end, failure=failure)

    async def _check_progress(self, job: Job | None, pods: Sequence[Pod]) -> RunEnd | None:
        namespace, now = self._namespace, self._host.clock.now().boot
        obstacle = find_obstacle(job, pods)
        if obstacle is None:
            self._stuck_since = None
            # A pod that was stopped has not overcome its obstacle.
            if not self._seen_pods or any(not pod.finished for pod in pods):
                self._obstacle = None
            return None
        if self._stuck_since is None:
            self._stuck_since = now
        if pods or not self._seen_pods:
            self._obstacle = obstacle
        waited = now - self._stuck_since
        if not namespace.jobs.current:
            return None
        if waited >= self._start_timeout or await self._is_permanent(obstacle):
            return await self._give_up()
        if waited >= WARN_AFTER and not self._warned:
            reason, self._warned = await namespace.explain(self._name, obstacle), True
            self._host.log.warning("kubernetesJob: %s/%s is waiting: %s", namespace.name, self._name, reason)
        return None

    async def _is_permanent(self, obstacle: Verdict) -> bool:
        """Return True if waiting cannot help. Only the Job's events say why its pod was refused."""
        if obstacle.see_events != self._name or self._stuck_since is None:
            return obstacle.permanent
        if self._host.clock.now().boot < self._stuck_since + min(POD_DELAY, self._start_timeout):
            return False
        return is_refused_for_good(await self._namespace.find_warning(self._name))

    async def _give_up(self) -> RunEnd | None:
        """Stop a stuck Job before it is reported, so that it cannot start later. Only a fresh state counts."""
        namespace, name = self._namespace, self._name
        job, pods = await namespace.read_job(name), await namespace.read_pods(name)
        obstacle = find_obstacle(job, pods)
        if obstacle is None or has_ended(job, pods):
            return None
        is_permanent = await self._is_permanent(obstacle)
        reason = await namespace.explain(name, obstacle)
        if not is_permanent:
            reason = f"not started within {self._start_timeout:g} s: {reason}"
        if job is not None:
            await namespace.stop_job(name, reason)
        await namespace.stop_pods(name, 0)
        if not pods:
            await self._stop_late_pods()
        return RunEnd(1, reason)

    async def _stop_late_pods(self) -> None:
        """Delete a pod that the controller was creating during the stop. A busy controller would be slow to do so."""
        with anyio.move_on_after(CHECK_INTERVAL):
            while self._job is not None and not self._job.finished:
                self._changed = anyio.Event()
                if any(not pod.metadata.deletion_timestamp for pod in self._namespace.pods.get(self._name)):
                    await self._namespace.stop_pods(self._name, 0)
                await self._changed.wait()


def _sort_by_age(pods: Iterable[Pod]) -> list[Pod]:
    return sorted(pods, key=lambda pod: pod.metadata.creation_timestamp or "")
